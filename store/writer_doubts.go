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
//
// A Recording is the handle of a writer. Its ledger tracks the sequence numbers, and has the list of doubts. r.update changes
// the ledger under the mutex. If the function returns true, or after reviseFacts, the write loop stores the facts again in the
// background. r.headSeenAt is when a packet has last shown the sender's highest number. r.mayHaveLoss is false while no loss
// of unknown size is open, which saves each packet a search of the doubts.

// AddDoubt records a doubt. It is open, or provisional while the receiver is still deciding it. It is stored before the
// messages that are appended after it. A time of 0 means now. A loss of unknown size lies after the last known message, so it
// needs no range. If it is open, it ends with a packet that has arrived after its time and shows the sender's highest number.
// No packet ends a doubt about strays.
func (r *Recording) AddDoubt(d moldcast.Doubt) {
	if d.Time == 0 {
		d.Time = r.writer.now()
	}
	r.update(func(l *ledger.Ledger) bool {
		if !d.IsDiscontinuity() && !d.ConcernsStrays() {
			d.Range = l.AtHighWaterMark()
			r.mayHaveLoss = true
		}
		// Packets that this host has dropped leave no doubt if the session has ended, or a later packet has shown the highest
		// number: whatever they held is a hole already.
		isExplained := d.Reason == moldcast.Dropped && (l.Ended() || r.headSeenAt > d.Time)
		return !isExplained && l.SetDoubts(l.Doubts.With(d)) // True makes update store the facts again.
	})
}

// EndDoubt removes what AddDoubt has recorded for d, because the receiver has found out what happened. It does nothing if d is
// a discontinuity that was merged with others.
func (r *Recording) EndDoubt(d moldcast.Doubt) {
	isSame := func(o moldcast.Doubt) bool { return o.State == d.State && ledger.IsAlike(o, d) }
	r.update(func(l *ledger.Ledger) bool { return l.SetDoubts(l.Doubts.Without(isSame)) })
}

// noteHeadSeen notes that a packet has shown the sender's highest number, at a time of the host. Whatever was lost before
// that time is a hole now, so the earlier losses of unknown size end. The times of a batch job (Options.Batch) prove nothing,
// because an imported file may have none.
func (r *Recording) noteHeadSeen(l *ledger.Ledger, at moldcast.Stamp) {
	r.headSeenAt = at
	if !r.mayHaveLoss || r.writer.opts.Batch {
		return
	}
	if l.SetDoubts(l.Doubts.Without(func(d moldcast.Doubt) bool { return d.IsOpenLossAtHead() && d.Time < at })) {
		r.reviseFacts(l)
	}
	r.mayHaveLoss = slices.ContainsFunc(l.Doubts, moldcast.Doubt.IsOpenLossAtHead)
}

// SettleDoubt records the outcome of a doubt, which the state of d has: a repair has proved the recording right, or the doubt
// was accepted as it is.
func (r *Recording) SettleDoubt(d moldcast.Doubt) {
	r.update(func(l *ledger.Ledger) bool { return l.SetDoubts(l.Doubts.Settle(d)) })
}
