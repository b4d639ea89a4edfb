package store

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// AddDoubt records an open doubt, before the messages that are appended after it. A time
// of 0 means now. A loss lies at the head, so it needs no range. It ends with the next
// packet that has arrived after its time and shows the head.
func (r *Recording) AddDoubt(d moldcast.Doubt) {
	d.Time = cmp.Or(d.Time, r.view.archive.now())
	r.update(func(l *ledger.Ledger) bool {
		if !d.IsJoin() {
			head := max(l.Limit(), 1)
			d.Range = moldcast.Range{First: head, Next: head + 1}
		}
		return setDoubts(l, l.Doubts.With(d))
	})
}

// EndDoubt removes the open join that has the reason and the range of d, because the
// receiver has proved it. It does nothing if that join was merged with others.
func (r *Recording) EndDoubt(d moldcast.Doubt) {
	isSame := func(o moldcast.Doubt) bool { return o.Reason == d.Reason && o.Range == d.Range }
	r.update(func(l *ledger.Ledger) bool { return setDoubts(l, l.Doubts.Without(isSame)) })
}

// SettleDoubt records that a repair has proved or accepted a doubt. The state of d says which.
func (r *Recording) SettleDoubt(d moldcast.Doubt) {
	r.update(func(l *ledger.Ledger) bool { return setDoubts(l, l.Doubts.Settle(d)) })
}

// setDoubts reports whether the doubts have changed.
func setDoubts(l *ledger.Ledger, doubts ledger.Doubts) bool {
	changed := !slices.Equal(l.Doubts, doubts)
	l.Doubts = doubts
	return changed
}
