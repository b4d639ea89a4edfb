package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// An Outage is a time in which no capture was running. It lasts from the last thing that one process has stored until the
// start of the next one. A whole session may begin and end in such a time without leaving a hole, so the verdict of a date
// must know the outages, and reports use them to explain holes.
//
// A verdict also uses this type for any other time that it cannot prove, such as one with silent lines. Cause then says
// which.
type Outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	Node string    `json:"node"` // the machine of the next process

	// IsOpen says that no next process is known. There may have been one, because a process that receives nothing leaves no
	// trace.
	IsOpen bool `json:"-"`

	// IsUntimed says that the clock was set back, so the length of the outage is unknown. From and To are then a second apart.
	IsUntimed bool `json:"untimed,omitempty"`

	Cause judge.Cause `json:"cause,omitempty"`
}

// Down is the Cause of a time in which no capture is known to have run. Package judge lists the others.
const Down = judge.Down

// IsBrief reports whether the outage is too short to hide a session.
func (o Outage) IsBrief() bool { return o.To.Sub(o.From) < time.Duration(uptime.Brief) }

const outageLayout = time.DateTime + " MST"

// Describe returns a sentence with the times in a zone.
func (o Outage) Describe(zone *time.Location) string {
	switch {
	case o.Cause == judge.Silent && o.IsOpen:
		return "the lines were silent since " + o.From.In(zone).Format(outageLayout)
	case o.Cause == judge.Silent:
		return "the lines were silent " + o.When(zone)
	case o.Cause == judge.DiskFull:
		return "the disk was full " + o.When(zone)
	case o.Cause == judge.NoFile:
		return "no imported file has a packet " + o.When(zone)
	case o.Cause == judge.ClockOffset:
		return "only a clock that differs from ours shows packets " + o.When(zone)
	case o.Cause == judge.ClockSetBack:
		return fmt.Sprintf("the clock was set back from %s to %s across a restart", o.To.In(zone).Format(outageLayout), o.From.In(zone).Format(outageLayout))
	case o.IsOpen:
		return "the capture was down or received nothing " + o.When(zone)
	}
	return "the capture was down " + o.When(zone)
}

// When returns only the times, as in "from 2026-12-23 09:30:00 EST to 2026-12-23 09:31:10 EST".
func (o Outage) When(zone *time.Location) string {
	if o.IsUntimed {
		return "for an unknown time at " + o.To.In(zone).Format(outageLayout)
	}
	if o.IsBrief() {
		return "for less than a second at " + o.From.In(zone).Format(outageLayout)
	}
	return fmt.Sprintf("from %s to %s", o.From.In(zone).Format(outageLayout), o.To.In(zone).Format(outageLayout))
}

// Outages is a list of outages in the order of time.
type Outages []Outage

// OutagesOf returns the outages between the captures that some recordings of one channel show. It does no I/O.
func OutagesOf(views ...*View) Outages {
	all := DowntimeOf(views...)
	return all[1:max(1, len(all)-1)] // Drop the two open ends. Without any capture, they are one element.
}

// DowntimeOf is like OutagesOf, but adds the two open ends: the time from 1970 to the first capture, and the time from the
// last sign of a capture to Forever. In a bucket of several nodes, it returns the times in which all of them were down.
func DowntimeOf(views ...*View) (outages Outages) {
	for _, o := range uptime.Outages(ProcessesOf(views...)) {
		outages = append(outages, Outage{From: o.From.Time(), To: o.To.Time(), Node: o.Host, IsOpen: o.To == Forever, IsUntimed: o.IsUntimed})
	}
	return outages
}

// Between returns the outages that have a part between two times. A time of 0 is no limit.
func (all Outages) Between(from, to moldcast.Stamp) Outages {
	return slices.DeleteFunc(slices.Clone(all), func(o Outage) bool { return !o.overlaps(from, to) })
}

func (o Outage) overlaps(from, to moldcast.Stamp) bool {
	beginsInTime := to == 0 || moldcast.StampOf(o.From) < to
	return beginsInTime && moldcast.StampOf(o.To) > from
}

// Explain returns the outages that may have caused some holes or doubts of the recording. It also sets Before and After in
// each hole to the times of the neighbouring messages, and may read the disk for that.
func (v *View) Explain(holes []moldcast.Hole, doubts []moldcast.Doubt) Outages {
	ledger.SetNeighbourTimes(&moldcast.Held{Holes: holes}, v.Coverage(), v.timeOf)
	return slices.DeleteFunc(OutagesOf(v), func(o Outage) bool {
		// Damage to a file is never caused by an outage.
		hasHole := slices.ContainsFunc(holes, func(h moldcast.Hole) bool {
			return h.Reason != moldcast.Damaged && o.overlaps(h.Before, h.After)
		})
		// Skipped is the doubt that the numbers jump after a pause, in which the sender may have restarted.
		hasDiscontinuity := slices.ContainsFunc(doubts, func(d moldcast.Doubt) bool {
			return d.Reason == moldcast.Skipped && o.overlaps(v.timeOf(d.Range.First), v.timeOf(d.Range.Next-1))
		})
		return !hasHole && !hasDiscontinuity
	})
}
