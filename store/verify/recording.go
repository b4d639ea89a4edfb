package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/snapshot"
)

// checkRecording fails only if a file cannot be reached.
func (c *verifier) checkRecording(ctx context.Context, v *store.View) error {
	// The journals come first, because one may become a segment meanwhile.
	for f := range v.Files() {
		if f.State != store.InJournal {
			continue
		}
		if _, _, err := c.read(ctx, f); err != nil {
			return err
		}
	}
	backend := c.archive.Backend()
	inventory := backend.Inventory(v)
	if inventory.Audited {
		c.audited = append(c.audited, v.Ref())
	}
	c.checkChain(fileFault(v.Ref(), inventory.Name, ""), inventory.Breaks, inventory.Err)
	// A repair is in a later segment than the damage, so it is checked first.
	for _, f := range slices.Backward(inventory.Segments) {
		if err := c.checkSegment(ctx, f, inventory); err != nil {
			return err
		}
	}
	faults, err := backend.Check(ctx, v)
	if err != nil {
		return err
	}
	r := &c.report
	r.Faults = append(r.Faults, faults...)
	c.checkSnapshots(ctx, v)

	verdict := v.Verdict()
	r.Recordings = append(r.Recordings, verdict)
	r.Sessions++
	r.Messages += verdict.Messages
	r.Missing += verdict.Missing
	return nil
}

// read decodes a file, and reports its damaged unsequenced packets. The result is not ok
// if the file cannot be read, which is a fault, or if it was sealed or pruned meanwhile.
func (c *verifier) read(ctx context.Context, f store.File) (found store.Checked, ok bool, err error) {
	ref := f.View.Ref()
	found, err = f.View.Check(ctx, f, &c.meter)
	c.report.Blocks += found.Blocks
	switch {
	case errors.Is(err, store.ErrUnavailable):
		return found, false, err
	case err == store.ErrStale:
	case err != nil:
		c.addFault(fileFault(ref, f.Name, err.Error()))
	case found.DamagedMarks > 0:
		problem := fmt.Sprintf("%d unsequenced packets are damaged; only a copy of this file can replace them", found.DamagedMarks)
		c.addFault(fileFault(ref, f.Name, problem))
	}
	return found, err == nil, nil
}

func (c *verifier) checkSegment(ctx context.Context, f store.File, inventory store.Inventory) error {
	found, ok, err := c.read(ctx, f)
	if !ok {
		return err
	}
	c.report.Segments++
	ref := f.View.Ref()
	want, isListed := inventory.Hashes[f.Name]
	problem := describeDifference(found, isListed && want == "")
	for _, lost := range found.Damaged {
		c.addFault(store.NewFault(ref, f.Name, lost, "they are damaged, and "+problem))
	}
	switch {
	case len(found.Damaged) > 0 || found.DamagedMarks > 0:
	case f.Recording != ref.String():
		c.addFault(fileFault(ref, f.Name, fmt.Sprintf("the segment was recorded as %s; give the directory that name again", f.Recording)))
	case !isListed:
		line := history.Entry{Sealed: &segment.Info{Summary: f.Summary, Size: found.Size, SHA256: found.SHA256}}
		c.addHarmless(fileFault(ref, f.Name, "the file is not in the manifest"), line, false)
	case found.SHA256 != want:
		id := history.HashOf([]byte(want + found.SHA256))
		fault := fileFault(ref, f.Name, problem+"; every message has a copy that passes its checksum")
		c.addHarmless(fault, history.Entry{Acknowledged: id}, slices.Contains(inventory.Acknowledged, id))
	}
	return nil
}

// describeDifference says why a segment may not be what it should be.
func describeDifference(found store.Checked, hashIsLost bool) string {
	switch {
	case disk.NotExist(found.Lost):
		return "the file is missing"
	case found.Lost != nil:
		return found.Lost.Error()
	case hashIsLost:
		return "its seal object is damaged"
	}
	return "the file differs from its SHA-256 in the manifest"
}

func (c *verifier) checkSnapshots(ctx context.Context, v *store.View) {
	for _, info := range snapshot.List(v) {
		if ctx.Err() != nil {
			return
		}
		c.report.Snapshots++
		if err := snapshot.Check(v, info.Seq); err != nil {
			c.addFault(fileFault(v.Ref(), v.Ref().File(disk.SnapshotName(info.Seq)), err.Error()))
		}
	}
}
