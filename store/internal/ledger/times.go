package ledger

import (
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// Forever is the end of a period that has none.
const Forever = moldcast.Stamp(math.MaxInt64)

// Times are the earliest and the latest of some times. Both are 0 if there is none.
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

// An Announcement sums up heartbeats and Ends of Session. The messages that they show were
// sent between its two times.
type Announcement struct {
	Since moldcast.Stamp `json:"since"` // the time of the first packet
	Next  moldcast.Seq   `json:"next"`  // the highest head
	Time  moldcast.Stamp `json:"time"`  // of the first packet with that head
}

// Include adds another announcement.
func (a *Announcement) Include(o Announcement) {
	var since Times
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

// LossTimes returns the times of the losses before the first stored message and after the last.
func (l *Ledger) LossTimes(announced Announcement) (t Times) {
	if l.LacksBeginning() {
		t.Add(announced.Since)
	}
	if min(announced.Next, l.HighWaterMark()) > l.Head() {
		t.Add(announced.Time)
	}
	if l.Refused > l.Head() || l.Bounds.Next == 0 { // Without a message, a refused heartbeat or end may have shown the loss.
		t.Add(l.RefusedTime)
	}
	for _, d := range l.Remaining(true) {
		if d.IsOpenLoss() {
			t.Add(d.Time)
		}
	}
	return t
}
