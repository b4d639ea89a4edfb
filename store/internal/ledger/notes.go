package ledger

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Notes are all that a run or segment stores besides packets.
type Notes struct {
	Facts    *Facts        `json:"facts,omitempty"`
	Holes    []HoleNote    `json:"holes,omitempty"`
	Fills    []Fill        `json:"fills,omitempty"`
	Imports  []Fill        `json:"imports,omitempty"` // a later one with the same source and time replaces one
	Captures []CaptureInfo `json:"captures,omitempty"`

	ControlImports []ControlImport `json:"control_imports,omitempty"`
	Witnesses      []Witness       `json:"witnesses,omitempty"`

	// LostControls counts the unsequenced packets that were refused, or damaged in the journal.
	LostControls uint64 `json:"lost_marks,omitempty"`

	// Clock is the worst state of the host's clock while the messages were captured. It is
	// zero for those of an import or a repair.
	Clock Clock `json:"clock,omitzero"`

	// Timestamps is empty if the times are the unchanged ones of the host, or of an imported file.
	Timestamps Timings `json:"timestamps,omitempty"`

	// LineSeconds is a traffic.LineSeconds. Only a record of a journal has it. Merge leaves it out,
	// because merged notes stay in memory. A run and a seal keep it with their counts.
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

// addFill joins f with the last fill if it continues it, because a repair notes each batch.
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

// Facts describe a whole recording. Every run stores them, and the copy with
// the highest revision counts.
type Facts struct {
	Revision      uint64        `json:"revision"`
	WantedFrom    moldcast.Seq  `json:"start,omitempty"` // the first message that is wanted
	AnnouncedNext moldcast.Seq  `json:"known,omitempty"` // one past the highest lost, refused or expected message
	End           moldcast.Seq  `json:"end,omitempty"`   // from the End of Session
	SupersededBy  string        `json:"superseded_by,omitempty"`
	Groups        []string      `json:"groups,omitempty"`
	Feed          moldcast.Feed `json:"feed,omitzero"`
	NotCurrent    bool          `json:"not_current,omitempty"` // another take answers for the session name
	Refused       moldcast.Seq  `json:"refused,omitempty"`     // one past the highest message that the disk could not take
	Doubts        Doubts        `json:"doubts,omitempty"`

	RefusedTime moldcast.Stamp `json:"refused_time,omitempty"` // of the last message that the disk could not take, or of a packet that has announced one

	// CopyOf is set if a repair has created the recording. It names the original, also in a copy of a copy.
	CopyOf string `json:"copy_of,omitempty"`

	// Skew is the time of the highest captured message minus the host's time of its arrival.
	Skew moldcast.Stamp `json:"skew_ns,omitempty"`

	// Quiet is the key quiet of Feed.Spec. It may change within a take, so it is no part of Feed.
	Quiet time.Duration `json:"quiet_ns,omitempty"`

	Senders        []netip.Addr             `json:"senders,omitempty"`   // see AddSender
	StaleSenders   []moldcast.StaleSender   `json:"old_sites,omitempty"` // see AddStaleSender
	SeqRegressions []moldcast.SeqRegression `json:"denials,omitempty"`   // see AddSeqRegression
	Provenance     moldcast.Provenance      `json:"provenance,omitzero"`
}

const maxSenders = 16

// AddSender adds an address that has sent messages, and reports whether it is new.
// Only the first 16 are kept.
func (f *Facts) AddSender(addr netip.Addr) bool {
	return addr.IsValid() && addBounded(&f.Senders, addr)
}

// AddStaleSender adds a stale sender, and reports whether it is new. Only the first 16 are kept.
func (f *Facts) AddStaleSender(site moldcast.StaleSender) bool {
	return addBounded(&f.StaleSenders, site)
}

// AddSeqRegression adds a sequence regression, and reports whether it is new. It removes those of a lower head,
// because later messages have settled them.
func (f *Facts) AddSeqRegression(d moldcast.SeqRegression) bool {
	if slices.Contains(f.SeqRegressions, d) { // A repeated heartbeat must not allocate.
		return false
	}
	isSettled := func(o moldcast.SeqRegression) bool { return o.Head < d.Head }
	f.SeqRegressions = slices.DeleteFunc(slices.Clone(f.SeqRegressions), isSettled) // A copy of the facts may share the list.
	return addBounded(&f.SeqRegressions, d)
}

func addEach[T any](list []T, add func(T) bool) {
	for _, v := range list {
		add(v)
	}
}

func addBounded[T comparable](list *[]T, v T) bool {
	isNew := len(*list) < maxSenders && !slices.Contains(*list, v)
	if isNew {
		*list = append(slices.Clip(*list), v) // A copy of the facts may share the list.
	}
	return isNew
}

// Merge adds what another copy knows about the same take. It never narrows the bounds.
func (f *Facts) Merge(o Facts) {
	f.WantedFrom = moldcast.MinNonZero(f.WantedFrom, o.WantedFrom)
	f.AnnouncedNext = max(f.AnnouncedNext, o.AnnouncedNext)
	f.End = max(f.End, o.End)
	f.Refused = max(f.Refused, o.Refused)
	f.RefusedTime = max(f.RefusedTime, o.RefusedTime)
	f.Doubts = f.Doubts.Merge(o.Doubts)
	f.SupersededBy = cmp.Or(f.SupersededBy, o.SupersededBy)
	f.CopyOf = cmp.Or(f.CopyOf, o.CopyOf)
	f.Feed = cmp.Or(f.Feed, o.Feed)
	f.Quiet = max(f.Quiet, o.Quiet)
	f.Skew = cmp.Or(f.Skew, o.Skew)
	f.Provenance = cmp.Or(f.Provenance, o.Provenance)
	f.NotCurrent = f.NotCurrent || o.NotCurrent
	addEach(o.Senders, f.AddSender)
	addEach(o.StaleSenders, f.AddStaleSender)
	addEach(o.SeqRegressions, f.AddSeqRegression)
	if f.Groups == nil {
		f.Groups = o.Groups
	}
}

// Update applies another copy of the facts. Copies of one revision differ if a slot
// has restored what a damaged record held. Neither of them may erase the other.
func (f *Facts) Update(o Facts) {
	switch {
	case o.Revision > f.Revision:
		*f = o
	case o.Revision == f.Revision:
		f.Merge(o)
	}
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
	By       string       `json:"by,omitempty"`
	Source   string       `json:"source"` // an address, an archive and a recording, or a file

	// Imported counts the messages of the range that a file has added. A repair has added all.
	Imported uint64 `json:"imported,omitempty"`

	// Untimed says that the file lacks times, so the import has invented some or all.
	Untimed bool `json:"untimed,omitempty"`

	// Unfinished says that the import still runs or was killed. The numbers then describe only its first packet.
	Unfinished bool `json:"unfinished,omitempty"`

	// Lines has the groups in the configuration of an import, as in "239.1.1.1:26400 239.1.1.2:26400,standby".
	// It is set only for a feed with units, where a line without packets may be a missing unit.
	Lines string `json:"lines,omitempty"`

	// FileBegan is the time of the first datagram in an imported capture file. It distinguishes
	// files with one name, such as those from standard input. Version 1.2 has not stored it.
	FileBegan time.Time `json:"file_began,omitzero"`
}

// A ControlImport says that a file has added control packets, such as heartbeats, to the recording of a capture.
// One without Packets precedes them, so that not even a killed import lets them pass for packets of the lines.
type ControlImport struct {
	Source    string    `json:"source"`
	Time      time.Time `json:"time"`                // of the import
	FileBegan time.Time `json:"file_began,omitzero"` // as in Fill

	// Packets are the times of the first and the last one. They are zero if the file lacks times.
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

// Seqs returns the filled range.
func (f Fill) Seqs() moldcast.Range { return moldcast.Range{First: f.FirstSeq, Next: f.LastSeq + 1} }
