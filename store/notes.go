package store

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// notes are all that a run or segment stores besides packets.
type notes struct {
	Facts    *facts        `json:"facts,omitempty"`
	Holes    []holeNote    `json:"holes,omitempty"`
	Fills    []Fill        `json:"fills,omitempty"`
	Captures []CaptureInfo `json:"captures,omitempty"`

	// LostMarks counts the unsequenced packets that were refused, or damaged in the journal.
	LostMarks uint64 `json:"lost_marks,omitempty"`
}

// merge adds newer notes to n.
func (n *notes) merge(newer notes) {
	n.Facts = cmp.Or(newer.Facts, n.Facts)
	n.LostMarks += newer.LostMarks
	n.Holes = append(n.Holes, newer.Holes...)
	n.Fills = append(n.Fills, newer.Fills...)
	for _, c := range newer.Captures {
		others := slices.DeleteFunc(slices.Clone(n.Captures), func(o CaptureInfo) bool { return o.Began.Equal(c.Began) })
		n.Captures = append(others, c)
	}
}

// facts describe a whole recording. Every run stores them, and the copy with
// the highest revision counts.
type facts struct {
	Revision     uint64        `json:"revision"`
	Start        moldcast.Seq  `json:"start,omitempty"` // the first message that is wanted
	Known        moldcast.Seq  `json:"known,omitempty"` // one past the highest lost, refused or expected message
	End          moldcast.Seq  `json:"end,omitempty"`   // from the End of Session
	SupersededBy string        `json:"superseded_by,omitempty"`
	Groups       []string      `json:"groups,omitempty"`
	Feed         moldcast.Feed `json:"feed,omitzero"`
	NotCurrent   bool          `json:"not_current,omitempty"` // see Recording.SetCurrent
}

// holeNote gives the reason why a half-open range is missing.
type holeNote struct {
	First  moldcast.Seq        `json:"first"`
	Next   moldcast.Seq        `json:"next"`
	Reason moldcast.HoleReason `json:"reason"`
	Time   moldcast.Stamp      `json:"time"`
}

func (h holeNote) seqs() moldcast.Range { return moldcast.Range{First: h.First, Next: h.Next} }

// Fill records where a repair obtained a range. Both ends are inclusive.
type Fill struct {
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Time     time.Time    `json:"time"`
	Node     string       `json:"node"`
	Source   string       `json:"source"` // an address, or an archive and a recording
}

// CaptureInfo holds the counters of one capture process for a recording.
type CaptureInfo struct {
	Began time.Time       `json:"began"`
	Until time.Time       `json:"until"`
	Node  string          `json:"node"`
	Stats json.RawMessage `json:"stats"`
}

// notesRecord encodes notes with at most one hole, which becomes the range of
// the record.
func notesRecord(n notes) record {
	r := record{kind: kindNotes}
	r.body, _ = json.Marshal(n) // Recording accepts only values that can be encoded.
	if len(n.Holes) > 0 {
		r.First, r.Next = n.Holes[0].First, n.Holes[0].Next
	}
	return r
}

func (v *View) factsRecord() record {
	v.mu.Lock()
	current := v.ledger.facts
	v.mu.Unlock()
	return notesRecord(notes{Facts: &current})
}

// join adds what another node knows about the same take.
func (f *facts) join(o facts) {
	f.Start = min(cmp.Or(f.Start, o.Start), cmp.Or(o.Start, f.Start))
	f.Known, f.End = max(f.Known, o.Known), max(f.End, o.End)
	f.SupersededBy, f.Feed = cmp.Or(f.SupersededBy, o.SupersededBy), cmp.Or(f.Feed, o.Feed)
	f.NotCurrent = f.NotCurrent || o.NotCurrent
	if f.Groups == nil {
		f.Groups = o.Groups
	}
}

// update applies another copy of the facts. Copies of one revision differ if a slot
// has restored what a damaged record held. Neither of them may erase the other.
func (f *facts) update(o facts) {
	switch {
	case o.Revision > f.Revision:
		*f = o
	case o.Revision == f.Revision:
		f.join(o)
	}
}
