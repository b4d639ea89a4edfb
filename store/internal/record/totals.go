package record

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Totals count the messages and marks of a run or segment.
type Totals struct {
	Bounds   ledger.TimedRange `json:"bounds"`
	Messages uint64            `json:"messages"`
	Raw      uint64            `json:"bytes_raw"`
	Marks    MarkTotals        `json:"marks,omitzero"`
}

// Count adds messages that take raw bytes with their length fields.
func (t *Totals) Count(r ledger.TimedRange, raw uint64) {
	t.Bounds.Include(r)
	t.Messages += r.Seqs().Len()
	t.Raw += raw
}

// MarkTotals describe the marks of a run or segment.
type MarkTotals struct {
	Unsequenced uint64 `json:"unsequenced,omitempty"`

	ledger.Times // of the marks with a datagram

	// These say to which days a recording belongs although it has no message on them.
	UnsequencedTimes ledger.Times        `json:"unsequenced_times,omitzero"`
	Announced        ledger.Announcement `json:"announced,omitzero"`
}

// Count adds one mark.
func (t *MarkTotals) Count(m moldcast.Mark) {
	if m.Kind == moldcast.Unsequenced {
		t.Unsequenced++
		t.UnsequencedTimes.Add(m.Stamp)
	} else if !m.Unnumbered {
		t.Announced.Include(ledger.Announcement{Since: m.Stamp, Next: m.Next, Time: m.Stamp})
	}
	if len(m.Datagram) > 0 {
		t.Times.Add(m.Stamp)
	}
}

// Include adds other totals.
func (t *MarkTotals) Include(o MarkTotals) {
	t.Unsequenced += o.Unsequenced
	t.UnsequencedTimes.Include(o.UnsequencedTimes)
	t.Announced.Include(o.Announced)
	t.Times.Include(o.Times)
}

// MarkTotals counts the marks of a record of KindMarks. Other records have none.
func (r Record) MarkTotals() (t MarkTotals) {
	if r.Kind != KindMarks {
		return t
	}
	for m := range ParseMarks(r.Body) {
		t.Count(m)
	}
	return t
}
