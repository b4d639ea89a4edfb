package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// AddDoubt records an open or provisional doubt, before the messages that are appended
// after it. A time of 0 means now. A loss lies at the head, so it needs no range. An open
// loss ends with a packet that has arrived after its time and shows the head.
func (r *Recording) AddDoubt(d moldcast.Doubt) {
	if d.Time == 0 {
		d.Time = r.writer.now()
	}
	r.update(func(l *ledger.Ledger) bool {
		if !d.IsDiscontinuity() {
			d.Range = l.AtHighWaterMark()
			r.mayHaveLoss = true
		}
		isExplained := d.Reason == moldcast.Dropped && (l.Ended() || r.headSeenAt > d.Time)
		return !isExplained && l.SetDoubts(l.Doubts.With(d))
	})
}

// EndDoubt removes what AddDoubt has recorded for d, because the receiver has proved it
// or decided. It does nothing if that discontinuity was merged with others.
func (r *Recording) EndDoubt(d moldcast.Doubt) {
	isSame := func(o moldcast.Doubt) bool { return o.State == d.State && ledger.IsAlike(o, d) }
	r.update(func(l *ledger.Ledger) bool { return l.SetDoubts(l.Doubts.Without(isSame)) })
}

// noteHeadSeen notes that a packet has named the head at a time of the host. What was lost before is a
// hole now. The times of a batch job prove nothing, because a file may have none.
func (r *Recording) noteHeadSeen(l *ledger.Ledger, at moldcast.Stamp) {
	r.headSeenAt = at
	if !r.mayHaveLoss || r.writer.opts.Batch {
		return
	}
	if l.SetDoubts(l.Doubts.Without(func(d moldcast.Doubt) bool { return d.IsOpenLoss() && d.Time < at })) {
		r.reviseFacts(l)
	}
	r.mayHaveLoss = slices.ContainsFunc(l.Doubts, moldcast.Doubt.IsOpenLoss)
}

// SettleDoubt records that a repair has proved or accepted a doubt. The state of d says which.
func (r *Recording) SettleDoubt(d moldcast.Doubt) {
	r.update(func(l *ledger.Ledger) bool { return l.SetDoubts(l.Doubts.Settle(d)) })
}
