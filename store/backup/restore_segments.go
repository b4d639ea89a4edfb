package backup

import (
	"context"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A restoredRecording is the state of one recording during a restore. For each of its segments, addSegment collects the copies
// of all sources, and chooses among four outcomes: the best copy is restored, the segment stays in the bucket, it stays
// pruned, or it is reported as a fault. The hash in the audit log says which copy is intact.
//
// The embedded restoration is the whole restore. Its sources are backups or bucket folders of one archive, the newest first.
// r.to is the new archive, whose files wait in a folder called the stage until all are restored. An error ends the restore,
// while addFault only reports a file that cannot be restored. The manifest, which lists a recording's files, is only collected
// in r.manifest here, and a later step writes it.
type restoredRecording struct {
	*restoration
	ref      store.Ref
	recorded inventory.Recorded // what the restored audit log says of it
	manifest history.Manifest   // what its manifest must say
	secured  []moldcast.Range   // the messages that need no further copy
	deleted  []moldcast.Range   // the messages of its segments that stay pruned
	returned []moldcast.Range   // the messages of its pruned files that are restored
	isListed bool               // the stage has a manifest with all those files
}

func (r *restoration) recording(ref store.Ref) *restoredRecording {
	if r.recordings[ref] == nil {
		wanted := history.Manifest{
			Segments: map[uint64]*segment.Info{}, Removed: map[uint64]bool{},
			Uploads: map[uint64]*history.Upload{}, Snapshots: map[moldcast.Seq]*history.Snapshot{},
		}
		r.recordings[ref] = &restoredRecording{restoration: r, ref: ref, recorded: r.log.Of(ref.String()), manifest: wanted}
	}
	return r.recordings[ref]
}

func rangesOf(s *segment.Info) (ranges []moldcast.Range) {
	for _, r := range s.Ranges {
		ranges = append(ranges, r.Seqs())
	}
	return ranges
}

// addFiles restores the segments and snapshots. That includes the segments of an ancestor that the audit log lacks, because
// the last upload of the log may have failed.
func (r *restoredRecording) addFiles(ctx context.Context) error {
	r.manifest.Holds = r.holds()
	known := map[uint64]*segment.Info{}
	// The ancestors are the sources whose audit logs the restored one continues. The newest comes last here, and wins.
	for _, s := range slices.Backward(r.ancestors()) {
		for number, copies := range s.copies[r.ref] {
			if !r.blocksItsJournal(ctx, copies[0]) { // A bad segment is left out if its journal can be sealed again.
				known[number] = copies[0].Info
			}
		}
	}
	for number, sealed := range r.recorded.Segments {
		// The hash in the audit log overrides the sources. This description is minimal, and find replaces it with a full one.
		known[number] = sealed.Lost(number, sealed.Time)
	}
	for _, number := range slices.Sorted(maps.Keys(known)) {
		r.lastJournal = max(r.lastJournal, number)
		if err := r.addSegment(ctx, r.find(known[number])); err != nil {
			return err
		}
	}
	return r.addSnapshots(ctx)
}

// A foundSegment is what all sources together have of one segment.
type foundSegment struct {
	name   string
	info   *segment.Info
	files  []segmentCopy  // the files that may be this segment; those of directories come first
	upload history.Upload // zero if the node has yet to upload it

	isInBucket       bool // a source has the object of upload
	isPrunedInBucket bool
	wasMoved         bool // the setting keep_local has removed its local file after the upload
}

// find collects what the sources have of a segment, from the oldest source to the newest.
func (r *restoredRecording) find(known *segment.Info) foundSegment {
	x := foundSegment{name: r.ref.File(disk.SegmentName(known.Number)), info: known}
	for _, s := range slices.Backward(r.sources) {
		for _, c := range s.copies[r.ref][known.Number] {
			if c.Info.SHA256 == known.SHA256 {
				x.describe(c, r.recorded.IsUploaded(known.Number, s.name))
			} else if c.Info.SHA256 != "" {
				continue // This is another segment with the same number. A file with an unknown hash may still be ours.
			}
			switch {
			case c.Open == nil:
				// The source describes the segment, but lacks its file.
			case s.isBucket():
				x.files = append(x.files, c)
			default:
				x.files = slices.Insert(x.files, 0, c)
			}
		}
	}
	return x
}

// describe updates x from a copy in a newer source. isConfirmed says that the audit log has the upload to that source. An
// upload that the log lacks is left out, because the restored node confirms it later without sending the file again.
func (x *foundSegment) describe(c segmentCopy, isConfirmed bool) {
	if hasFullDescription := !c.Info.IsLost(); hasFullDescription {
		x.info = c.Info
	}
	switch {
	case isConfirmed:
		c.Upload.Held = x.upload.Held // Only a manifest says whether the object's legal hold is set.
		x.upload = c.Upload
		x.isInBucket = c.Open != nil && c.Upload.Size == c.Info.Size
		x.isPrunedInBucket = c.IsPruned
	case !c.source.isBucket() && !x.isInBucket:
		// No bucket among the sources has the object, so the backup's manifest says where it is.
		x.upload = c.Upload
	}
	x.wasMoved = x.wasMoved || c.Upload.Moved
}

// isOnlyForBucket reports whether keep_local would remove the local file at once.
func (r *restoredRecording) isOnlyForBucket(x foundSegment) bool {
	return r.KeepLocal != 0 && r.now.Sub(x.info.Sealed) >= r.KeepLocal && len(r.manifest.Holds) == 0
}

func (r *restoredRecording) addSegment(ctx context.Context, x foundSegment) error {
	isPruned := r.recorded.Pruned[x.info.Number]
	// isRemote says that the segment would have no local file after the restore.
	isRemote := x.wasMoved || r.isOnlyForBucket(x) || len(x.files) == 0
	// A prune of the bucket leaves a local file alone, so it counts only if isRemote. If the user wants pruned segments
	// back (r.Pruned), it always counts. Then unprune logs the return of the file, and wasUnpruned finds that line in a later
	// restore.
	isDeletedByBucket := x.isPrunedInBucket && (isRemote || r.Pruned) && !r.wasUnpruned(x)
	isDeleted := isPruned || isDeletedByBucket
	switch {
	case isDeleted && r.Pruned: // The user wants pruned segments back.
		return r.unprune(ctx, x)
	case isDeleted:
		r.leavePruned(x)
		return nil
	case x.isInBucket && r.isOnlyForBucket(x):
		x.upload.Moved = true
		r.report.InBucket++
	case len(x.files) == 0 && x.upload.Moved:
		r.report.InBucket++
		r.addFault(r.ref, x.name, x.info.Bounds.Seqs(), "only "+x.upload.URL+" has this segment, and that is not among the copies")
	default:
		return r.copySegment(ctx, x)
	}
	r.secured = append(r.secured, rangesOf(x.info)...)
	r.list(x)
	return nil
}

// list adds a segment to the manifest.
func (r *restoredRecording) list(x foundSegment) {
	r.manifest.Segments[x.info.Number] = x.info
	if x.upload.URL != "" {
		r.manifest.Uploads[x.info.Number] = &x.upload
	}
}

// copySegment copies the best file. If none is intact, it copies a damaged one, because most of its blocks can be read.
func (r *restoredRecording) copySegment(ctx context.Context, x foundSegment) error {
	best, sum, err := x.bestFile(ctx)
	if err != nil {
		return err
	}
	if best != nil {
		if err := r.to.add(ctx, x.name, contentOf(best)); err != nil {
			return err
		}
	}
	switch {
	case sum == x.info.SHA256:
		seal, err := segment.ReadSeal(r.to.stage().Opener(x.name))
		if err == nil { // Otherwise a person has accepted the file with that damage.
			x.info = &segment.Info{Summary: seal.Summary, Size: r.to.stage().Status(x.name).Size, SHA256: sum}
		}
		r.secured = append(r.secured, rangesOf(x.info)...)
	case r.log.Settled.Has(inventory.ChangeID(x.info.SHA256, sum)):
		// The audit log has settled exactly this damage: a repair has stored the messages again.
	default:
		r.addFault(r.ref, x.name, x.info.Bounds.Seqs(), "no copy of this segment is intact")
		r.damaged[x.name] = r.ref
	}
	x.upload.Moved = false // Readers are to use the local file.
	r.list(x)
	return nil
}

// bestFile returns the first intact file, or else the longest one, or nil. A file without a known hash from a diverged source
// does not count as a damaged copy, because it may be another segment.
func (x foundSegment) bestFile(ctx context.Context) (best disk.Opener, bestSum string, _ error) {
	var bestSize int64
	for _, c := range x.files {
		switch sum, size, err := disk.HashFile(ctx, c.Open); {
		case disk.LostForGood(err):
			// This file is missing or unreadable, so the next one is tried.
		case err != nil:
			return nil, "", err
		case sum == x.info.SHA256:
			return c.Open, sum, nil
		case size > bestSize && (c.Info.SHA256 != "" || !c.source.hasDiverged):
			best = c.Open
			bestSum = sum
			bestSize = size
		}
	}
	return best, bestSum, nil
}
