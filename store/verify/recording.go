package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
	"github.com/moldtape/moldtape/store/snapshot"
)

// A recordingCheck reads all files of one recording, and collects their faults. Loading the View has already compared the audit
// log, the manifest and the list of files. This check adds what only the content shows: damaged blocks, changed files and
// descriptions, nodes of a bucket that disagree, and differences from the signed statements.
//
// A capture appends to a journal, which is later sealed into a segment. A segment contains its own description, the seal, and
// the recording's manifest has a copy of that and the file's hash. Files may be sealed or pruned during the check. That is no
// fault, so a file that has become stale is skipped.
//
// The embedded verifier is the verification of the whole archive, and its report gets the result. A fault is settled if a
// repair has ended it or a person has accepted it. It then has its ID in sealed.Settled, and appears only as a note.
type recordingCheck struct {
	*verifier
	view   *store.View
	sealed *store.Sealed // the state of the segments when their check began
	faults []store.Fault
}

// checkRecording verifies one recording, and adds it to the report. Damage is a result, so it fails only if a file cannot be
// reached.
func (c *verifier) checkRecording(ctx context.Context, v *store.View) error {
	k := &recordingCheck{verifier: c, view: v}
	if err := k.checkFiles(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	// The faults of shared files are found again by each command, and belong to no manifest.
	isShared := func(f store.Fault) bool { return f.Session == "" }
	own := slices.DeleteFunc(slices.Clone(k.sealed.Differences), isShared)
	v.SetFindings(slices.Concat(own, k.faults))
	if c.storesFindings { // The manifest gets the faults, so that later commands know them.
		v.StoreFindings()
	}
	summary := v.Summary()
	// Union keeps the first of equal faults. The summary comes last, because its faults lack their remedies.
	summary.Faults = verdict.Union(k.sealed.Differences, k.faults, summary.Faults)
	c.report.Recordings = append(c.report.Recordings, Recording{view: v, Summary: summary, Outages: v.Explain(summary.HoleList, summary.Doubts)})
	return nil
}

func (k *recordingCheck) checkFiles(ctx context.Context) error {
	// The journals come first, because one may become a segment meanwhile.
	for f := range k.view.Files() {
		if f.State != store.InJournal {
			continue
		}
		if _, _, err := k.read(ctx, f); err != nil {
			return err
		}
	}
	k.checkManifest()
	k.sealed = k.view.Sealed()
	// A repair is in a later segment than the damage, so it is checked first.
	segments := slices.DeleteFunc(k.view.Segments(), func(f store.File) bool { return f.State == store.Pruned })
	for _, f := range slices.Backward(segments) {
		if err := k.checkSegment(ctx, f); err != nil {
			return err
		}
	}
	k.faults = append(k.faults, k.view.JournalFaults()...)
	if err := k.checkNodes(ctx); err != nil {
		return err
	}
	k.checkSnapshots(ctx)
	return k.checkListed(ctx)
}

// checkManifest reports the breaks in the manifest's hash chain. A repair may end them without a proof, because the audit log
// shows each segment and hold that a break has lost.
func (k *recordingCheck) checkManifest() {
	name := k.view.Ref().File(disk.ManifestFile)
	breaks, err := k.view.ManifestBreaks()
	if err != nil {
		k.faults = append(k.faults, k.fault(name, err.Error()))
	}
	for _, b := range breaks {
		f := k.fault(name, b.String())
		f.Remedy = verdict.Harmless
		f.ID = b.ID
		k.add(f, b.Acknowledged)
	}
}

// read decodes a file, and reports its damaged unsequenced packets. The result is not ok
// if the file cannot be read, which is a fault, or if it was sealed or pruned meanwhile.
func (k *recordingCheck) read(ctx context.Context, f store.File) (found store.Checked, ok bool, err error) {
	before := k.meter.Done
	found, err = f.Check(ctx, &k.meter)
	k.report.Bytes += k.meter.Done - before
	k.report.Blocks += found.Blocks
	switch {
	case errors.Is(err, store.ErrUnavailable): // A bucket that does not answer says nothing about the file.
		return found, false, err
	case err == store.ErrStale: // It was sealed or pruned meanwhile.
	case err != nil:
		k.faults = append(k.faults, k.fault(f.Name, err.Error()))
	case found.DamagedControls > 0:
		problem := fmt.Sprintf("%d unsequenced packets are damaged; only a copy of this file can replace them", found.DamagedControls)
		k.faults = append(k.faults, k.fault(f.Name, problem))
	}
	return found, err == nil, nil
}

// checkSegment decodes a segment, and compares it with its hash, its name and its description.
func (k *recordingCheck) checkSegment(ctx context.Context, f store.File) error {
	found, ok, err := k.read(ctx, f)
	if !ok {
		return err
	}
	k.report.Segments++
	want := f.Hash // as it was stored when the segment was sealed; empty if that is not known
	if found.SHA256 != want {
		k.report.segments[f.Name] = f.Bounds.Seqs() // A repair must compare these messages with a source.
	}
	problem := describeDifference(f, found, want)
	for _, lost := range found.Damaged {
		fault := store.Unreadable(f, lost, "they are damaged, and "+problem)
		// The messages of a missing file are not marked, so that they can be read as soon as the file is back.
		fault.Unreadable = !disk.NotExist(found.Lost)
		k.faults = append(k.faults, fault)
	}
	isUnrecorded := f.Unlisted && want == "" // Neither the manifest nor the audit log has the file.
	// Rank 0 marks a file that this directory has recorded. A recording that nodes have uploaded may rightly have another name
	// than in its segments.
	isRenamed := f.Rank == 0 && f.Recording != k.view.Ref().String()
	switch {
	case len(found.Damaged) > 0 || found.DamagedControls > 0: // The damage is reported above.
	case isRenamed:
		k.faults = append(k.faults, k.fault(f.Name, fmt.Sprintf("the segment was recorded as %s; give the directory that name again", f.Recording)))
	case isUnrecorded: // Loading the View has already reported that.
	case found.SHA256 != want || f.IsLost(): // The file has changed, or its seal is lost.
		problem += "; every message has a copy that passes its checksum"
		fault := inventory.WithRemedyFor(f.Info, k.fault(f.Name, problem))
		fault.ID = inventory.ChangeID(want, found.SHA256)
		k.add(fault, k.sealed.Settled.Has(fault.ID))
	default:
		return k.checkDescription(f)
	}
	return nil
}

// checkDescription compares what the manifest or the bucket says about an unchanged segment with the seal inside it.
// The hash of the segment covers only that seal, so an edited description could hide a doubt.
// In a bucket, the seal comes from the cache, because the end of the object has just been read.
func (k *recordingCheck) checkDescription(f store.File) error {
	sealed, err := segment.ReadSummary(f.Open)
	if errors.Is(err, store.ErrUnavailable) {
		return err
	}
	if err != nil || f.IsCopyOf(&sealed) { // After an error, the segment was pruned meanwhile, or its damage was accepted.
		return nil
	}
	fault := k.fault(f.Name, "its description was changed, and differs from the seal inside it")
	fault.Remedy = verdict.AcceptOnly
	fault.ID = history.HashOf(slices.Concat(f.Encode(), sealed.Encode()))
	k.add(fault, k.sealed.Settled.Has(fault.ID))
	return nil
}

// checkNodes compares all common messages of the nodes that have uploaded the recording to a bucket. The bucket has joined
// their copies after comparing only some messages, so others may still differ.
func (k *recordingCheck) checkNodes(ctx context.Context) error {
	parts := k.view.Parts()
	for i, x := range parts {
		for _, y := range parts[:i] {
			switch result, err := compare.Views(ctx, x.View, y.View, ledger.Onward(0)); { // That range has all numbers.
			case errors.Is(err, store.ErrUnavailable):
				return err
			case err != nil:
				k.faults = append(k.faults, k.fault(x.Dir, err.Error()))
			case result.Different > 0:
				problem := fmt.Sprintf("it differs from %s; read one node alone, as in --archive %s", y.Dir, y.URL)
				k.faults = append(k.faults, k.fault(x.Dir, problem).At(moldcast.Range{First: result.At, Next: result.At + 1}))
			}
		}
	}
	return nil
}

// describeDifference says why a segment may not be what it should be.
func describeDifference(f store.File, found store.Checked, want string) string {
	switch {
	case disk.NotExist(found.Lost):
		return "the file is missing"
	case found.Lost != nil:
		return found.Lost.Error()
	case want == "":
		return "its seal object is damaged"
	case f.IsLost():
		return "its seal is lost"
	}
	return "the file differs from its SHA-256 in the manifest"
}

func (k *recordingCheck) checkSnapshots(ctx context.Context) {
	for _, info := range snapshot.List(k.view) {
		if ctx.Err() != nil {
			return
		}
		k.report.Snapshots++
		if err := snapshot.Check(k.view, info.Seq); err != nil {
			k.faults = append(k.faults, k.fault(k.view.Ref().File(disk.SnapshotName(info.Seq)), err.Error()))
		}
	}
}

func (k *recordingCheck) fault(file, problem string) store.Fault {
	return store.NewFault(k.view.Ref(), file, moldcast.Range{}, problem)
}

// add records a fault. One that was already proved harmless or accepted becomes a note.
func (k *recordingCheck) add(f store.Fault, isSettled bool) {
	if isSettled {
		k.report.Notes = append(k.report.Notes, f)
	} else {
		k.faults = append(k.faults, f)
	}
}
