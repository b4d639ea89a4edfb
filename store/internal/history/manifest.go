package history

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file has the manifest of a recording: the log in its folder that lists its segments, with their uploads and removals,
// and its holds and snapshots. A reader learns all about a recording from it without opening a segment.
//
// A segment is an immutable file of messages, and a hold forbids deleting the recording. Each line has the hash of the line
// before. Follow reads the new lines, and its Chain keeps the offset and the breaks: the places where a line is damaged or missing.

// Entry is one line of a manifest. Exactly one member besides Time is set.
type Entry struct {
	Time            time.Time     `json:"time"`
	Sealed          *segment.Info `json:"sealed,omitempty"`
	Removed         *segment.Info `json:"removed,omitempty"`
	Hold            *Hold         `json:"hold,omitempty"`
	HoldEnded       *Hold         `json:"hold_ended,omitempty"` // one of several
	Released        bool          `json:"released,omitempty"`   // no hold is left
	Snapshot        *Snapshot     `json:"snapshot,omitempty"`
	SnapshotRemoved moldcast.Seq  `json:"snapshot_removed,omitempty"`
	Acknowledged    string        `json:"acknowledged,omitempty"` // the Break.ID of a line that a repair has dealt with
	Uploaded        *Upload       `json:"uploaded,omitempty"`
	Found           *Found        `json:"found,omitempty"`
}

// MaxFound bounds the faults in one Found.
const MaxFound = 1000

// Found lists the faults that were found by reading a recording. A later Found replaces an earlier one.
type Found struct {
	Faults []verdict.Fault `json:"faults"`
}

// Upload says where a copy of a segment lies. A later Upload of the segment replaces an earlier one.
type Upload struct {
	Number  uint64 `json:"number"`
	URL     string `json:"bucket"`
	Key     string `json:"key"` // below the URL
	Size    int64  `json:"bytes"`
	ETag    string `json:"etag,omitempty"`
	Version string `json:"version,omitempty"`
	Held    bool   `json:"held,omitempty"`  // the legal hold of the copy is set
	Moved   bool   `json:"moved,omitempty"` // there is no local file

	// Stored is when the store received this version, by its own clock. Only a listing sets it.
	Stored moldcast.Stamp `json:"-"`
}

// SnapshotInfo describes a snapshot: the state of an application after all
// messages below Seq.
type SnapshotInfo struct {
	Seq   moldcast.Seq `json:"seq"`
	Bytes uint64       `json:"bytes"`
	Sum   string       `json:"sha256"` // hexadecimal
	Time  time.Time    `json:"time"`   // when it was stored
}

// Snapshot is the line of a snapshot in the manifest.
type Snapshot struct {
	SnapshotInfo
	Magic record.Magic `json:"magic"` // of the records in its file
}

// ManifestBreaks reads a whole manifest, and returns the breaks of its chain.
func ManifestBreaks(d disk.Dir, name string) ([]Break, error) {
	var c Chain
	err := Follow(d, name, &c, func(e Entry) { c.Acknowledge(e.Acknowledged) })
	if c.lacksNewline {
		c.addBreak(nil, "has a damaged newline")
	}
	return c.Breaks, err
}

// A Manifest is the state that results from the lines of a manifest file. It is never changed, so readers share it without a
// lock, and Continue returns a new one. The zero value has no lines.
type Manifest struct {
	Segments  map[uint64]*segment.Info // by number, also the removed ones; a new line replaces the pointer
	Removed   map[uint64]bool
	Uploads   map[uint64]*Upload         // also of segments whose line is lost
	Snapshots map[moldcast.Seq]*Snapshot // the value is nil for a removed snapshot
	Holds     Holds
	Found     []verdict.Fault
	FoundAt   time.Time

	chain Chain
}

// Continue returns the manifest with the lines that were appended to the file, or m itself if
// there are none. After an error, the result has the lines before it.
func (m *Manifest) Continue(d disk.Dir, name string) (*Manifest, error) {
	if size, err := d.Size(name); err != nil || size == m.chain.Offset {
		return m, err
	}
	next := *m
	next.Segments = copyOf(m.Segments)
	next.Removed = copyOf(m.Removed)
	next.Uploads = copyOf(m.Uploads)
	next.Snapshots = copyOf(m.Snapshots)
	// A lossy feed has huge lists of holes. They are cut out of each line, and decoded afterwards as far as they are needed.
	// A hole is a range of missing messages. Shorten runs just before the visit of the same line, and passes its list in cut.
	var cut []byte
	holes := map[*segment.Info][]byte{}
	next.chain.Shorten = func(line []byte) (rest []byte) {
		rest, cut = cutHoles(line)
		return rest
	}
	err := Follow(d, name, &next.chain, func(e Entry) {
		next.apply(e)
		holes[cmp.Or(e.Sealed, e.Removed)] = cut
	})
	next.chain.Shorten = nil
	next.decodeHoles(holes)
	return &next, err
}

// copyOf is like maps.Clone, but never returns nil.
func copyOf[K comparable, V any](m map[K]V) map[K]V { return maps.Collect(maps.All(m)) }

// apply changes m by one line. Continue calls it before it shares m.
func (m *Manifest) apply(e Entry) {
	switch {
	case e.Sealed != nil:
		m.Segments[e.Sealed.Number] = e.Sealed
	case e.Removed != nil:
		if m.Segments[e.Removed.Number] == nil { // The line of its seal is lost, but this line describes the segment too.
			m.Segments[e.Removed.Number] = e.Removed
		}
		m.Removed[e.Removed.Number] = true
	case e.Uploaded != nil:
		m.Uploads[e.Uploaded.Number] = e.Uploaded
	case e.Hold != nil:
		m.Holds = m.Holds.With(*e.Hold)
	case e.HoldEnded != nil:
		m.Holds = m.Holds.Without(*e.HoldEnded)
	case e.Released:
		m.Holds = nil
	case e.Snapshot != nil:
		m.Snapshots[e.Snapshot.Seq] = e.Snapshot
	case e.SnapshotRemoved != 0:
		m.Snapshots[e.SnapshotRemoved] = nil
	case e.Found != nil:
		m.Found = e.Found.Faults
		m.FoundAt = e.Time
	default:
		m.chain.Acknowledge(e.Acknowledged)
	}
}

// manyHoles is the size in bytes from which a list of holes is decoded only as far as it is needed.
const manyHoles = 64 << 10

// cutHoles takes a long list of holes out of a line. It returns the list without its opening bracket, or nil for a short one.
func cutHoles(line []byte) (rest, list []byte) {
	before, after, _ := bytes.Cut(line, []byte(`,"holes":[`))
	end := bytes.IndexByte(after, ']') + 1
	if end < manyHoles {
		return line, nil
	}
	return slices.Concat(before, after[end:]), slices.Clone(after[:end])
}

// decodeHoles adds the lists from cutHoles to the segments that are new. A wholly pruned
// recording has holes only after its last message, so it needs only the end of each list.
func (m *Manifest) decodeHoles(lists map[*segment.Info][]byte) {
	for _, s := range m.Segments {
		list := lists[s]
		if list == nil {
			continue
		}
		if isWhollyPruned := len(m.Removed) == len(m.Segments); isWhollyPruned {
			// Keep the last manyHoles bytes, from the beginning of a hole on.
			list = list[max(0, bytes.LastIndex(list[:len(list)-manyHoles], []byte(`{"first":`))):]
		}
		_ = json.Unmarshal(append([]byte{'['}, list...), &s.Holes) // After an error, Chain has decoded the whole line.
	}
}

// Size returns the bytes of the lines that were read.
func (m *Manifest) Size() int64 { return m.chain.Offset }

// IsBroken reports whether a line is damaged or missing, and no repair has dealt with that.
func (m *Manifest) IsBroken() bool {
	return slices.ContainsFunc(m.chain.Breaks, func(b Break) bool { return !b.Acknowledged })
}

// IsMended reports whether the file has damaged lines, and repairs have dealt with all of them.
func (m *Manifest) IsMended() bool { return len(m.chain.Breaks) > 0 && !m.IsBroken() }

// MayHaveLostLines reports whether the file has gained a break, or has become shorter, since an earlier state.
func (m *Manifest) MayHaveLostLines(earlier *Manifest) bool {
	return len(m.chain.Breaks) != len(earlier.chain.Breaks) || m.chain.Offset < earlier.chain.Offset
}

// ChangesTo returns the lines that a restore appends to m to give it the state of another manifest. They clear the found
// faults. No line can undo the removal of a segment.
func (m *Manifest) ChangesTo(wanted *Manifest) (lines []Entry) {
	for _, number := range slices.Sorted(maps.Keys(wanted.Segments)) {
		s, upload := wanted.Segments[number], wanted.Uploads[number]
		if old := m.Segments[number]; old == nil || old.Magic != s.Magic { // Magic is random, so it identifies the file.
			lines = append(lines, Entry{Sealed: s})
		}
		if upload != nil && !reflect.DeepEqual(upload, m.Uploads[number]) {
			lines = append(lines, Entry{Uploaded: upload})
		}
		if wanted.Removed[number] && !m.Removed[number] {
			lines = append(lines, Entry{Removed: s})
		}
	}
	snapshots := copyOf(m.Snapshots)
	maps.Copy(snapshots, wanted.Snapshots)
	for _, seq := range slices.Sorted(maps.Keys(snapshots)) {
		switch s := wanted.Snapshots[seq]; {
		case reflect.DeepEqual(s, m.Snapshots[seq]): // Both agree.
		case s == nil:
			lines = append(lines, Entry{SnapshotRemoved: seq})
		default:
			lines = append(lines, Entry{Snapshot: s})
		}
	}
	lines = append(lines, holdChanges(m.Holds, wanted.Holds)...)
	if len(m.Found) > 0 {
		lines = append(lines, Entry{Found: &Found{}})
	}
	return lines
}

// holdChanges returns the lines that turn some holds into the wanted ones.
func holdChanges(holds, wanted Holds) (lines []Entry) {
	if len(wanted) == 0 && len(holds) > 0 {
		return []Entry{{Released: true}}
	}
	for _, h := range wanted {
		if !holds.Has(h) {
			lines = append(lines, Entry{Hold: &h})
		}
	}
	for _, h := range holds {
		if !wanted.Has(h) {
			lines = append(lines, Entry{HoldEnded: &h})
		}
	}
	return lines
}
