package repair

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// This file is the last step of a Job, the repair of one recording. It ends faults, which are damaged, replaced or missing
// files, once the repair has proved that no message is lost or changed. With --accept, it also records that a person accepts
// the other faults, and the doubts (possible restarts or losses) that no source could rule out. The audit log names that
// person and Job.Accept, which is the reason.
//
// A recording in a bucket is repaired in a patch: a local archive that collects the changes until they are uploaded.
//
// Job.withResult uploads any patch, verifies the repaired recording, and passes the findings to a function. The Report lists the
// faults that a proof has ended as Acknowledged, and what the person has accepted as Accepted.

// settle ends the faults that proof covers, and what the user accepts. It adds the resulting state to the report. The argument
// before is the verification that preceded the fill.
func (j *Job) settle(ctx context.Context, repaired *store.View, before verify.Report, proof verify.Proof, r *Report) error {
	a := repaired.Archive()
	wantsAccept := j.Accept != ""

	// Without a fault, no second verification is needed, because the seal has checked what was added. A patch always needs
	// one, because only the bucket shows all faults.
	if len(before.Faults) == 0 && !wantsAccept && !j.isPatch(a) {
		r.Doubts = openDoubts(repaired.Info())
		return nil
	}
	err := j.withResult(ctx, a, func(v *store.View, found verify.Report) error {
		r.noteRemaining(found)
		proved, unproved := found.Classify(v, proof)
		const noReason = "" // Faults that are settled without a reason count as proved.
		if err := verify.Settle(ctx, v, proved, j.By, noReason); err != nil {
			return err
		}
		r.Acknowledged = proved
		if !wantsAccept {
			r.acceptable = len(unproved) > 0
			return nil
		}
		if err := j.accept(ctx, repaired, len(unproved) > 0, r); err != nil {
			return err
		}
		// The faults end last. So a crash before this step leaves them open, and the recording cannot appear complete.
		return j.acceptFaults(ctx, v, unproved, r)
	})
	if err != nil || len(r.Acknowledged)+len(r.Accepted) == 0 {
		return err
	}
	// Some faults or doubts have ended, so the report needs a new verification.
	return j.withResult(ctx, a, func(_ *store.View, found verify.Report) error {
		r.noteRemaining(found)
		return nil
	})
}

// accept records that the user accepts the open doubts. If faults are accepted too, it adds an accepted doubt over the whole
// recording, so that its verdict is never complete.
func (j *Job) accept(ctx context.Context, v *store.View, hasFaults bool, r *Report) error {
	a := v.Archive()
	err := withWriter(ctx, remote.DialerOf(a), v, func(_ context.Context, w writer) error {
		err := j.acceptDoubts(w, r)
		if err == nil && hasFaults {
			all := moldcast.Range{First: 1, Next: max(w.View().Extent().Next, 2)} // not empty, even without a message
			w.SettleDoubt(moldcast.Doubt{Reason: moldcast.Unexplained, Range: all, Time: moldcast.StampOf(w.View().Archive().Now()), State: moldcast.Accepted})
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := j.seal(j.Hurry, a); err != nil {
		return err
	}
	return j.uploadPatch(a)
}

func (j *Job) acceptFaults(ctx context.Context, v *store.View, faults []store.Fault, r *Report) error {
	if err := verify.Settle(ctx, v, faults, j.By, j.Accept); err != nil {
		return err
	}
	for _, f := range faults {
		r.Accepted = append(r.Accepted, f.String())
	}
	return nil
}

func (j *Job) acceptDoubts(w writer, r *Report) error {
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
