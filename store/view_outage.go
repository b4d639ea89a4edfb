package store

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// An Outage is a time in which no capture was running. It lasts from the last thing that one
// process has stored until the start of the next one.
type Outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	Node string    `json:"node"` // of the next process
}

// Describe returns a sentence with the times in a zone.
func (o Outage) Describe(zone *time.Location) string {
	const layout = time.DateTime + " MST"
	return fmt.Sprintf("the capture was down from %s to %s", o.From.In(zone).Format(layout), o.To.In(zone).Format(layout))
}

// Outages are in the order of time.
type Outages []Outage

// OutagesOf returns the outages that some recordings of one channel show. It does no I/O.
func OutagesOf(views ...*View) (outages Outages) {
	var files []File
	for _, v := range views {
		files = slices.AppendSeq(files, v.Files())
	}
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(a.Number, b.Number)) })
	var alive moldcast.Stamp
	var previous *View
	for _, f := range files {
		var skew moldcast.Stamp // The dates of a capture are the host's.
		if f.Facts != nil {
			skew = f.Facts.Skew
		}
		for _, c := range f.Captures {
			started := c.Started
			if f.View == previous {
				started = cmp.Or(started, c.Began) // Version 1.0 has not stored the start of its process.
			}
			started = started.Add(time.Duration(skew))
			if previous != nil && started.After(alive.Time()) {
				outages = append(outages, Outage{alive.Time(), started, c.Node})
			}
			alive = max(alive, moldcast.StampOf(c.Until)+skew)
			previous = f.View
		}
		if f.IsCaptured() { // A killed process has stored packets after its last counters.
			alive = max(alive, f.Bounds.To, f.Controls.To)
		}
	}
	return outages
}

// IsCaptured reports whether a capture has written the file.
func (f File) IsCaptured() bool { return len(f.Captures) > 0 || f.Clock != ledger.Clock{} }

// Between returns the outages that have a part between two times. A time of 0 is no limit.
func (all Outages) Between(from, to moldcast.Stamp) Outages {
	return slices.DeleteFunc(slices.Clone(all), func(o Outage) bool { return !o.overlaps(from, to) })
}

func (o Outage) overlaps(from, to moldcast.Stamp) bool {
	beginsInTime := to == 0 || moldcast.StampOf(o.From) < to
	return beginsInTime && moldcast.StampOf(o.To) > from
}

// Explain gives some holes the times of their neighbours. It returns the outages across which
// one of these holes or doubts lies.
func (v *View) Explain(holes []moldcast.Hole, doubts []moldcast.Doubt) Outages {
	ledger.AddTimes(&moldcast.Held{Holes: holes}, v.Coverage(), v.timeOf)
	return slices.DeleteFunc(OutagesOf(v), func(o Outage) bool {
		hasHole := slices.ContainsFunc(holes, func(h moldcast.Hole) bool {
			return h.Reason != moldcast.Damaged && o.overlaps(h.Before, h.After)
		})
		hasDiscontinuity := slices.ContainsFunc(doubts, func(d moldcast.Doubt) bool {
			return d.Reason == moldcast.Skipped && o.overlaps(v.timeOf(d.Range.First), v.timeOf(d.Range.Next-1))
		})
		return !hasHole && !hasDiscontinuity
	})
}
