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

// A rebuilt is one recording of a restoration.
type rebuilt struct {
	*restoration
	ref      store.Ref
	recorded inventory.Recorded
	wanted   history.Manifest // what its manifest must say
	secured  []moldcast.Range // the messages that need no further copy
	deleted  []moldcast.Range // the messages of its segments that stay pruned
	returned []moldcast.Range // the messages of its pruned files that are restored
	isListed bool             // the stage has a manifest with all those files
}

func (r *restoration) recording(ref store.Ref) *rebuilt {
	if r.recordings[ref] == nil {
		wanted := history.Manifest{
			Segments: map[uint64]*segment.Info{}, Removed: map[uint64]bool{},
			Uploads: map[uint64]*history.Upload{}, Snapshots: map[moldcast.Seq]*history.Snapshot{},
		}
		r.recordings[ref] = &rebuilt{restoration: r, ref: ref, recorded: r.log.Of(ref.String()), wanted: wanted}
	}
	return r.recordings[ref]
}

func rangesOf(s *segment.Info) (ranges []moldcast.Range) {
	for _, r := range s.Ranges {
		ranges = append(ranges, r.Seqs())
	}
	return ranges
}

// addFiles also adds the segments that the log lacks, because its upload may have failed.
func (r *rebuilt) addFiles(ctx context.Context) error {
	r.wanted.Hold = r.hold()
	known := map[uint64]*segment.Info{}
	for _, s := range slices.Backward(r.ancestors()) {
		for number, copies := range s.copies[r.ref] {
			if !r.blocksItsJournal(ctx, copies[0]) {
				known[number] = copies[0].Info
			}
		}
	}
	for number, sealed := range r.recorded.Segments {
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

// A sought segment is what all sources together have of one.
type sought struct {
	name   string
	info   *segment.Info
	files  []segmentCopy  // that may be it; those of directories come first
	upload history.Upload // zero if the node has yet to upload it

	isInBucket       bool // a source has the object of upload
	isPrunedInBucket bool
	wasMoved         bool // by keep_local
}

func (r *rebuilt) find(known *segment.Info) sought {
	x := sought{name: r.ref.File(disk.SegmentName(known.Number)), info: known}
	for _, s := range slices.Backward(r.sources) {
		for _, c := range s.copies[r.ref][known.Number] {
			if c.Info.SHA256 == known.SHA256 {
				x.describe(c, r.recorded.IsUploaded(known.Number, s.name))
			} else if c.Info.SHA256 != "" {
				continue
			}
			switch {
			case c.Open == nil:
			case s.isBucket():
				x.files = append(x.files, c)
			default:
				x.files = slices.Insert(x.files, 0, c)
			}
		}
	}
	return x
}

// describe takes what a newer source says. The node confirms an upload that its log lacks, without sending it again.
func (x *sought) describe(c segmentCopy, isConfirmed bool) {
	if !c.Info.IsLost() {
		x.info = c.Info
	}
	switch {
	case isConfirmed:
		c.Upload.Held = x.upload.Held
		x.upload = c.Upload
		x.isInBucket = c.Open != nil && c.Upload.Size == c.Info.Size
		x.isPrunedInBucket = c.IsPruned
	case !c.source.isBucket() && !x.isInBucket:
		x.upload = c.Upload
	}
	x.wasMoved = x.wasMoved || c.Upload.Moved
}

// isOnlyForBucket reports whether keep_local would remove the local file at once.
func (r *rebuilt) isOnlyForBucket(x sought) bool {
	return r.KeepLocal != 0 && r.now.Sub(x.info.Sealed) >= r.KeepLocal && r.wanted.Hold == nil
}

func (r *rebuilt) addSegment(ctx context.Context, x sought) error {
	isPruned := r.recorded.Pruned[x.info.Number]
	isRemote := x.wasMoved || r.isOnlyForBucket(x) || len(x.files) == 0
	isDeleted := isPruned || x.isPrunedInBucket && (isRemote || r.Pruned) && !r.wasUnpruned(x)
	switch {
	case isDeleted && r.Pruned:
		return r.unprune(ctx, x)
	case isDeleted:
		r.leavePruned(x)
		return nil
	case x.isInBucket && r.isOnlyForBucket(x):
		x.upload.Moved = true
		r.report.InBucket++
	case len(x.files) == 0 && x.upload.Moved:
		r.report.InBucket++
		r.addFault(r.ref, x.name, x.info.Bounds.Seqs(), "only "+x.upload.URL+" has this segment, and that is not among the sources")
	default:
		return r.copySegment(ctx, x)
	}
	r.secured = append(r.secured, rangesOf(x.info)...)
	r.list(x)
	return nil
}

func (r *rebuilt) list(x sought) {
	r.wanted.Segments[x.info.Number] = x.info
	if x.upload.URL != "" {
		r.wanted.Uploads[x.info.Number] = &x.upload
	}
}

// copySegment takes a damaged file if there is no intact one, because most of its blocks can be read.
func (r *rebuilt) copySegment(ctx context.Context, x sought) error {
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
	case r.log.Settled.Has(inventory.ChangeID(x.info.SHA256, sum)): // A repair has stored its messages again.
	default:
		r.addFault(r.ref, x.name, x.info.Bounds.Seqs(), "no source has an intact copy of this segment")
		r.damaged[x.name] = r.ref
	}
	x.upload.Moved = false
	r.list(x)
	return nil
}

// bestFile returns the first intact file, or else the longest one, or nil. Another history has no damaged file of ours.
func (x sought) bestFile(ctx context.Context) (best disk.Opener, bestSum string, _ error) {
	var bestSize int64
	for _, c := range x.files {
		switch sum, size, err := disk.HashFile(ctx, c.Open); {
		case disk.LostForGood(err):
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
