package ledger

import (
	"cmp"

	"github.com/moldtape/moldtape/moldcast"
)

// Times are the earliest and the latest of some times. Both are 0 if there is none.
type Times struct {
	From moldcast.Stamp `json:"from"`
	To   moldcast.Stamp `json:"to"`
}

// Add includes more times. It ignores 0.
func (t *Times) Add(times ...moldcast.Stamp) {
	for _, at := range times {
		if at != 0 {
			t.From = min(cmp.Or(t.From, at), at)
			t.To = max(t.To, at)
		}
	}
}

// An Announcement is the first packet without messages that has shown the highest head.
// The messages below Next were sent before its time.
type Announcement struct {
	Next moldcast.Seq   `json:"next"`
	Time moldcast.Stamp `json:"time"`
}

// Include keeps the higher of two announcements, or else the earlier one.
func (a *Announcement) Include(o Announcement) {
	isEarlier := o.Next == a.Next && o.Time < a.Time
	if o.Next > a.Next || isEarlier {
		*a = o
	}
}

// LastLoss returns the time of the last loss that no stored message follows, or 0.
func (l *Ledger) LastLoss(announced Announcement) (at moldcast.Stamp) {
	if min(announced.Next, l.Limit()) > l.Head() {
		at = announced.Time
	}
	if l.Refused > l.Head() {
		at = max(at, l.RefusedTime)
	}
	for _, d := range l.Remaining(true) {
		if d.IsOpenLoss() {
			at = max(at, d.Time)
		}
	}
	return at
}
