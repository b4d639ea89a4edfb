package retention

import (
	"context"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/store"
)

// A Deletion removes one whole recording, such as a wrong import. Call Check, Mark and Delete in this order. After an
// interruption, the same calls finish it.
//
// The mark distinguishes a deleted recording from one that retention has pruned. A pruned recording still belongs to its
// day, and an import treats its messages as duplicates. A deleted one counts for no day.
type Deletion struct {
	Ref        store.Ref
	Reason, By string // for the audit log
}

// Check is a dry run. It fails if something keeps the recording: a hold (an order to delete nothing), a running capture, or a
// lock of the storage.
func (d Deletion) Check(ctx context.Context, a *store.Archive) (Report, error) {
	v, err := a.LoadOne(d.Ref, store.WholeLog)
	if err != nil {
		return Report{}, err
	}
	const dryRun = true
	r, err := Prune(ctx, a, d.rulesFor(v), dryRun, d.By)
	if err != nil {
		return r, err
	}
	if err := v.CheckHolds(); err != nil {
		return r, err
	}
	switch {
	case v.Activity().Writing:
		return r, fmt.Errorf("%v is being recorded, so nothing is deleted; repeat the command after its end", d.Ref)
	case len(r.Locked) > 0:
		return r, fmt.Errorf("%v is kept, so nothing is deleted: %s", d.Ref, r.Locked[0].Reason)
	}
	// A prune never deletes from a journal. But after Mark, the caller seals that part into a segment, so it is deleted too.
	r.BytesAfter -= r.BytesJournal
	r.BytesJournal = 0
	return r, nil
}

// Mark writes the mark into a, which is opened for writing. The caller then seals and uploads a.
func (d Deletion) Mark(a *store.Archive) error {
	w, err := a.Record(d.Ref)
	if err != nil {
		return err
	}
	w.MarkDeleted()
	return w.Close()
}

// Delete removes all segments and snapshots. It fails if a file is left.
func (d Deletion) Delete(ctx context.Context, a *store.Archive) (Report, error) {
	v, err := a.LoadOne(d.Ref, store.WholeLog)
	if err != nil {
		return Report{}, err
	}
	const dryRun = false
	r, err := Prune(ctx, a, d.rulesFor(v), dryRun, d.By)
	if !v.Activity().Deleted && err == nil {
		err = fmt.Errorf("%v is not deleted completely; repeat the command when nothing keeps the rest", d.Ref)
	}
	return r, err
}

// rulesFor returns rules that select everything of one recording, and nothing else.
func (d Deletion) rulesFor(v *store.View) Rules {
	const anyAge, noLimit = 0, -1
	return Rules{Keep: anyAge, MaxBytes: noLimit, only: v, snapshotsBelow: math.MaxUint64, reason: d.Reason}
}
