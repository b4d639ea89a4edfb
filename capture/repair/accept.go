package repair

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// settle ends the faults that are proved to cost nothing, and what the user accepts. It
// adds the state afterwards to the report. The argument before is the last verification.
func (j *Job) settle(ctx context.Context, a *store.Archive, before verify.Report, proof verify.Proof, r *Report) error {
	v := a.Loaded(j.ours.Ref())
	if len(before.Faults) == 0 && j.Accept == "" { // The seal has checked what was added.
		r.Doubts = openDoubts(v.Info())
		return nil
	}
	found, err := j.verify(ctx, a)
	if err != nil {
		return err
	}
	proved, unproved := found.Sort(v, proof)
	if err := verify.Settle(ctx, v, proved, j.By, ""); err != nil {
		return err
	}
	r.Acknowledged = proved
	r.acceptable = len(unproved) > 0 && j.Accept == ""
	if j.Accept != "" {
		if err := j.accept(ctx, a, unproved, r); err != nil {
			return err
		}
	}
	if len(proved)+len(r.Accepted) > 0 {
		found, err = j.verify(ctx, a)
		if err != nil {
			return err
		}
	}
	r.noteRemaining(found)
	return nil
}

// accept records that the user accepts the open doubts and some faults. The recording keeps
// an accepted doubt for them, so it is never complete.
func (j *Job) accept(ctx context.Context, a *store.Archive, faults []store.Fault, r *Report) error {
	w, err := j.record(a)
	if err != nil {
		return err
	}
	acceptErr := j.acceptDoubts(w, r)
	if acceptErr == nil && len(faults) > 0 {
		all := moldcast.Range{First: 1, Next: max(w.View().Extent().Next, 2)}
		w.SettleDoubt(moldcast.Doubt{Reason: moldcast.Unexplained, Range: all, Time: moldcast.StampOf(time.Now()), State: moldcast.Accepted})
	}
	closeErr := w.Close()
	if err := cmp.Or(acceptErr, closeErr); err != nil {
		return err
	}
	if err := j.seal(j.Hurry, a); err != nil {
		return err
	}
	// The faults end last. After a crash in between, the recording is still incomplete.
	if err := verify.Settle(ctx, w.View(), faults, j.By, j.Accept); err != nil {
		return err
	}
	for _, f := range faults {
		r.Accepted = append(r.Accepted, f.String())
	}
	return nil
}

func (j *Job) acceptDoubts(w *store.Recording, r *Report) error {
	for _, d := range openDoubts(w.View().Info()) {
		entry := store.AuditEntry{
			Event: store.AuditAccepted, Session: r.Session, By: j.By, FirstSeq: d.Range.First, LastSeq: d.Range.Next - 1,
			Reason: fmt.Sprintf("%s (%s)", j.Accept, d.Describe()),
		}
		if err := w.View().Archive().Audit(entry); err != nil {
			return err
		}
		d.State = moldcast.Accepted
		w.SettleDoubt(d)
		r.Accepted = append(r.Accepted, d.Describe())
	}
	return nil
}
