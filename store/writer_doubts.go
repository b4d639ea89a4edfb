package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file stores the doubts of a recording. A doubt says that the recording may be wrong although no hole shows it. There
// are two kinds:
//
//   - A discontinuity is a range in which the sender may have restarted unseen.
//   - A loss of unknown size means that packets after the last known message may be lost, for example because the kernel has
//     dropped some. The next packet that shows the sender's position ends this doubt, because what is missing is then a hole.
//
// Doubts are part of the stored facts, so they outlast the process and count in the verdict.

// AddDoubt records an open or provisional doubt. It is stored before the messages that are appended after it. A time of 0
// means now. A loss of unknown size lies at the head, so it needs no range. If it is open, it ends with a packet that has
// arrived after its time and shows the head.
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

// noteHeadSeen notes that a packet has shown the sender's highest number, at a time of the host. Whatever was lost before
// that time is a hole now, so the earlier losses of unknown size end. The times of a batch job prove nothing, because an
// imported file may have none.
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
