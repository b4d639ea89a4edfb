package ledger

import (
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has periods and sets of them, and finds out when a recording has lost messages. A lost message has no time of its
// own, but its loss must count against the right date.
//
// Ledger.Bounds encloses the stored messages of a recording, and Head is one past the highest of them. The Origin and the
// HighWaterMark enclose the messages that are known to exist, whether stored or not.
// The Ledger, which tracks the messages of one recording, also notes how far a full disk has refused messages (Refused), and
// when (RefusedTime).

// Forever is the end of a period that has none.
const Forever = moldcast.Stamp(math.MaxInt64)

// Times is a period, often the earliest and the latest time of some packets. Both are 0 if there is none.
type Times struct {
	From moldcast.Stamp `json:"from"`
	To   moldcast.Stamp `json:"to"`
}

// Add includes more times. It ignores 0.
func (t *Times) Add(times ...moldcast.Stamp) {
	for _, at := range times {
		t.From = moldcast.MinNonZero(t.From, at)
		t.To = max(t.To, at)
	}
}

// Include adds other times.
func (t *Times) Include(o Times) { t.Add(o.From, o.To) }

// Overlap returns how long two periods run at the same time. If it is negative, they are that far apart.
func (t Times) Overlap(o Times) moldcast.Stamp { return min(t.To, o.To) - max(t.From, o.From) }

// A TimeSet is a set of instants from 1970 on. Each Times excludes its To. The zero value is empty.
type TimeSet struct{ set moldcast.Set }

// TimeSetOf returns the union of some periods.
func TimeSetOf(periods []Times) *TimeSet {
	s := new(TimeSet)
	s.Add(periods...)
	return s
}

// asRange lets a TimeSet reuse moldcast.Set, by treating nanoseconds as sequences.
func (t Times) asRange() moldcast.Range {
	return moldcast.Range{First: moldcast.Seq(max(t.From, 0)), Next: moldcast.Seq(max(t.To, 0))}
}

// Add adds periods.
func (s *TimeSet) Add(periods ...Times) {
	for _, t := range periods {
		s.set.Add(t.asRange())
	}
}

// Remove removes periods.
func (s *TimeSet) Remove(periods ...Times) {
	for _, t := range periods {
		s.set.Remove(t.asRange())
	}
}

// Lacks reports whether a part of a period is not in s.
func (s *TimeSet) Lacks(t Times) bool { return len(s.Missing(t)) > 0 }

// Within returns the parts of a period that are in s, in order.
func (s *TimeSet) Within(t Times) []Times { return s.parts(t, true) }

// Missing returns the parts of a period that are not in s, in order.
func (s *TimeSet) Missing(t Times) []Times { return s.parts(t, false) }

func (s *TimeSet) parts(t Times, held bool) (parts []Times) {
	for r := range s.set.Parts(t.asRange(), held) {
		parts = append(parts, Times{moldcast.Stamp(r.First), moldcast.Stamp(r.Next)})
	}
	return parts
}

// An Announcement sums up the numbered heartbeats and Ends of Session of a recording. Each of them announces the next
// sequence, so their times date a loss at the edge of the recording, where no stored message does.
type Announcement struct {
	Since moldcast.Stamp `json:"since"` // the time of the first packet
	Next  moldcast.Seq   `json:"next"`  // the highest announced sequence
	Time  moldcast.Stamp `json:"time"`  // the time of the first packet that has announced Next
}

// Include adds another announcement.
func (a *Announcement) Include(o Announcement) {
	var since Times // Its From becomes the earlier Since, unless that is 0.
	since.Add(a.Since, o.Since)
	isEarlier := o.Next == a.Next && o.Time < a.Time
	if o.Next > a.Next || isEarlier {
		*a = o
	}
	a.Since = since.From
}

// LacksBeginning reports whether a hole precedes the first stored message.
func (l *Ledger) LacksBeginning() bool {
	return l.Origin() < moldcast.MinNonZero(l.Bounds.First, l.HighWaterMark())
}

// LossTimes returns the times of the losses before the first stored message and after the last. The recording concerns the
// dates of these times too, although it may have no message on them.
func (l *Ledger) LossTimes(announced Announcement) (t Times) {
	if l.LacksBeginning() {
		t.Add(announced.Since)
	}
	if lacksAnnounced := min(announced.Next, l.HighWaterMark()) > l.Head(); lacksAnnounced {
		t.Add(announced.Time)
	}
	t.Add(l.RefusedTime)   // It still counts after a repair, whose estimated times may lie on a later date.
	const hasWriter = true // So a provisional doubt, which its writer may still withdraw, does not count.
	for _, d := range l.RemainingDoubts(hasWriter) {
		if d.State == moldcast.Open && !d.IsDiscontinuity() { // A loss of unknown size or a stray may follow the last message.
			t.Add(d.Time)
		}
	}
	return t
}
