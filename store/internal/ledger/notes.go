package ledger

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Notes are all that is stored about a recording besides its packets: why messages are missing, where they came from, and how
// far their times can be trusted.
//
// A writer appends each note to the journal as a small JSON record. When the journal is rewritten as segments, the notes of
// a recording are merged into one value, which is stored with its segment. The JSON is frozen;
// cmd/manual/15-format.md describes it under "Notes".
type Notes struct {
	Facts    *Facts        `json:"facts,omitempty"`
	Holes    []HoleNote    `json:"holes,omitempty"`
	Fills    []Fill        `json:"fills,omitempty"`    // what repairs have added
	Imports  []Fill        `json:"imports,omitempty"`  // what files have added; replaces an entry with the same source and time
	Captures []CaptureInfo `json:"captures,omitempty"` // the counters of each capture; replaces an entry with the same Began

	ControlImports []ControlImport `json:"control_imports,omitempty"`
	Witnesses      []Witness       `json:"witnesses,omitempty"` // what other sites have observed, as a repair has copied it

	// LostControls counts the unsequenced packets (data without sequence numbers) that could not be stored, or were damaged in
	// the journal. Their loss leaves no hole, so only this count shows it.
	LostControls uint64 `json:"lost_marks,omitempty"`

	// Clock is the worst state of the host's clock while the messages were captured. It is
	// zero for those of an import or a repair.
	Clock Clock `json:"clock,omitzero"`

	// Timestamps names the devices that have stamped the packets. It is empty if the times are the unchanged ones of the host,
	// or of an imported file.
	Timestamps Timings `json:"timestamps,omitempty"`

	// LineSeconds is an encoded traffic.LineSeconds, the quality of the lines in each second. Only the notes of a single
	// journal record have it. Merge leaves it out, because merged notes stay in memory. It is kept with the traffic counts
	// instead.
	LineSeconds []byte `json:"line_seconds,omitempty"`
}

// Merge adds newer notes to n.
func (n *Notes) Merge(newer Notes) {
	if newer.Facts != nil {
		n.Facts = newer.Facts
	}
	n.LostControls += newer.LostControls
	n.Clock.Include(newer.Clock)
	n.Timestamps = n.Timestamps.With(newer.Timestamps...)
	n.Holes = append(n.Holes, newer.Holes...)
	n.ControlImports = append(n.ControlImports, newer.ControlImports...)
	n.Witnesses = append(n.Witnesses, newer.Witnesses...)
	for _, f := range newer.Fills {
		n.addFill(f)
	}
	for _, f := range newer.Imports {
		others := slices.DeleteFunc(slices.Clone(n.Imports), func(o Fill) bool { return o.Source == f.Source && o.Time.Equal(f.Time) })
		n.Imports = append(others, f)
	}
	for _, c := range newer.Captures {
		others := slices.DeleteFunc(slices.Clone(n.Captures), func(o CaptureInfo) bool { return o.Began.Equal(c.Began) })
		n.Captures = append(others, c)
	}
}

// addFill appends f, or joins it with the last fill if their ranges adjoin. A repair notes each batch, so the list would
// otherwise grow long.
func (n *Notes) addFill(f Fill) {
	if len(n.Fills) > 0 {
		last := n.Fills[len(n.Fills)-1]
		isSameRepair := last.Source == f.Source && last.By == f.By
		adjoins := last.LastSeq+1 == f.FirstSeq || f.LastSeq+1 == last.FirstSeq
		if isSameRepair && adjoins {
			f.FirstSeq = min(f.FirstSeq, last.FirstSeq)
			f.LastSeq = max(f.LastSeq, last.LastSeq)
			n.Fills = slices.Clip(n.Fills[:len(n.Fills)-1]) // A copy of n may share the list.
		}
	}
	n.Fills = append(n.Fills, f)
}

// HoleNote gives the reason why a half-open range is missing.
type HoleNote struct {
	First  moldcast.Seq        `json:"first"`
	Next   moldcast.Seq        `json:"next"`
	Reason moldcast.HoleReason `json:"reason"`
	Time   moldcast.Stamp      `json:"time"`
}

// Seqs returns the missing range.
func (h HoleNote) Seqs() moldcast.Range { return moldcast.Range{First: h.First, Next: h.Next} }

// Fill records from where a repair or an import obtained messages. Both ends are inclusive.
type Fill struct {
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Time     time.Time    `json:"time,omitzero"` // the report of the repair itself has no time, node and user
	Node     string       `json:"node,omitzero"`
	By       string       `json:"by,omitempty"` // the user
	Source   string       `json:"source"`       // an address, an archive and a recording, or a file

	// Imported counts the messages of the range that a file has added. It is 0 for a repair, which has added the whole range.
	Imported uint64 `json:"imported,omitempty"`

	// Untimed says that the file lacks times, so the import has invented some or all.
	Untimed bool `json:"untimed,omitempty"`

	// Unfinished says that the import still runs or was killed. The numbers then describe only its first packet.
	Unfinished bool `json:"unfinished,omitempty"`

	// Lines has the groups in the configuration of an import, as in "239.1.1.1:26400 239.1.1.2:26400,standby". It is set only
	// for a feed that is divided into units, where a line without packets may mean that a unit is missing.
	Lines string `json:"lines,omitempty"`

	// FileBegan is the time of the first datagram in an imported capture file. It distinguishes
	// files with one name, such as those from standard input. Version 1.2 has not stored it.
	FileBegan time.Time `json:"file_began,omitzero"`
}

// Seqs returns the filled range.
func (f Fill) Seqs() moldcast.Range { return moldcast.Range{First: f.FirstSeq, Next: f.LastSeq + 1} }

// A ControlImport records that a file has added control packets, such as heartbeats, to the recording of a capture. Those
// packets have the clock of the file, and must not pass for packets of our own lines. So the import stores a note without
// Packets before it adds any, which remains even if the import is killed.
type ControlImport struct {
	Source    string    `json:"source"`
	Time      time.Time `json:"time"`                // of the import
	FileBegan time.Time `json:"file_began,omitzero"` // as in Fill

	// Packets has the times of the first and the last added packet. They are zero if the file lacks times.
	Packets Times `json:"packets,omitzero"`
}

// CaptureInfo holds the counters of one capture process for a recording.
type CaptureInfo struct {
	Began time.Time       `json:"began"`
	Until time.Time       `json:"until"`
	Node  string          `json:"node"`
	Stats json.RawMessage `json:"stats"`

	Started time.Time `json:"started,omitzero"` // of the process; Began is when it opened the recording

	// IsRunning says that the process will store later counters. If there are none, it was killed.
	IsRunning bool `json:"running,omitempty"`
}
