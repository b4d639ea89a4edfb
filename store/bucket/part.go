package bucket

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"path"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// A part is what one node has uploaded of one of its recordings: the objects in NODE/CHANNEL/SESSION@TAKE/. A node is one
// archive that uploads to the bucket. If two nodes record the same feed, a recording of the bucket has two parts.
//
// Each listing builds the parts anew. check.go compares each with the audit log of its node, and join.go decides which of them
// form one recording. This file has what they need to know about a part, and turns joined parts into the files of a View.
//
// "The store" is the object store, such as S3. A segment is a sealed file of messages, and a View is a recording as readers see it.
type part struct {
	node, dir string
	ref       store.Ref          // with the take number of that node
	keys      []string           // of the segments that have any object, in order
	recorded  inventory.Recorded // what the audit log of the node says about it
	times     store.Times        // of its messages, according to that log
	logged    int                // how many segments that log has

	inventory.Comparison                 // of its objects with that log
	segments             []listedSegment // for each of Comparison.Segments
	stored               int64           // when readers could first see the part, by the store's clock; see compareParts
}

// listedSegment is a segment with its objects: the versions of its file, and its seal, which describes it. If the seal is
// missing or damaged, Info.IsLost is true, and Info has only what the audit log says.
type listedSegment struct {
	inventory.Segment
	seal     sealObject  // zero if it is lost
	versions []s3.Object // oldest first; none if it is missing or pruned
}

// findObjects fills p.segments and p.stored from l, which has the versions of each key, oldest first. confirmed
// is the time at which the store received the first audit entry about the upload of the part, or 0. That time remains if
// the seals are lost or uploaded again.
func (p *part) findObjects(l listing, seals map[s3.Object]*sealObject, confirmed int64) {
	p.stored = cmp.Or(confirmed, math.MaxInt64) // Without any time, the part ranks last.
	for _, s := range p.Segments {
		listed := listedSegment{Segment: s, versions: l[s.File]}
		if hasSeal := !s.Info.IsLost(); hasSeal {
			oldest := l[sibling(s.File, sealSuffix)][0]
			listed.seal = *seals[oldest]
			p.stored = min(p.stored, oldest.Stored)
		}
		p.segments = append(p.segments, listed)
	}
}

// object returns the version that readers use.
func (s listedSegment) object() s3.Object {
	if s.versions == nil {
		return s3.Object{Key: s.File, Size: 1} // So a reader tries to fetch one byte, and finds the object missing.
	}
	return readersVersion(s.versions, s.Info.Size)
}

// fingerprint changes with all that decides to which take a part belongs.
func (p *part) fingerprint() string {
	text := fmt.Appendln(nil, p.dir, len(p.Faults))
	for _, s := range p.segments {
		text = fmt.Appendln(text, s.File, s.State, s.Info.Magic, s.versions)
	}
	return history.HashOf(text)
}

// facts returns the newest facts about the whole recording, such as its feed and its end. Each segment has a copy of them.
func (p *part) facts() (facts ledger.Facts) {
	for _, s := range p.segments {
		if s.Info.Facts != nil {
			facts.Update(*s.Info.Facts)
		}
	}
	return facts
}

// runsBeside reports whether two parts have messages of the same time. A short overlap does not count: one line of a feed may
// lag behind the other, so the end of one session may seem to overlap with the beginning of the next.
func (p *part) runsBeside(o *part) bool {
	return p.times.Overlap(o.times) > moldcast.Stamp(moldcast.LongestLag)
}

// hasCommonSegment reports whether the audit logs of two parts name the same file. They then continue one recording, even
// without a common message. A node that has taken a new ID keeps its log, but uploads only the segments that the bucket lacks.
func (p *part) hasCommonSegment(o *part) bool {
	for number, logged := range p.recorded.Segments {
		if logged.SHA256 != "" && logged.SHA256 == o.recorded.Segments[number].SHA256 {
			return true
		}
	}
	return false
}

// hasSeal is false if only the audit log describes the part.
func (p *part) hasSeal() bool {
	return slices.ContainsFunc(p.segments, func(s listedSegment) bool { return !s.Info.IsLost() })
}

// hasObject is false if all segments of the part are pruned or missing.
func (p *part) hasObject() bool {
	return slices.ContainsFunc(p.segments, func(s listedSegment) bool { return s.versions != nil })
}

// compareParts gives the parts of a session their rank. The first one gets the name, and readers prefer its copy of a message.
//
// The first upload wins, because its name may already be in use, such as for a hold. Somebody who may add objects could try to
// take that name over, which object lock does not prevent. So the store's clock decides, which no uploader can set. Many stores
// give only whole seconds, though. Within one second, the part that was sealed earlier wins, unless only the other one was
// sealed shortly before its upload. So a seal that is back-dated by more than a minute loses against a prompt upload.
func compareParts(a, b *part) int {
	switch {
	case a.stored != b.stored:
		return cmp.Compare(a.stored, b.stored)
	case a.hasRecentSeal() == b.hasRecentSeal():
		return a.firstSealed().Compare(b.firstSealed())
	case a.hasRecentSeal():
		return -1
	}
	return 1
}

// firstSealed returns the time in the earliest seal, which the node's own clock has given.
func (p *part) firstSealed() time.Time {
	bySealed := func(a, b listedSegment) int { return a.Info.Sealed.Compare(b.Info.Sealed) }
	return slices.MinFunc(p.segments, bySealed).Info.Sealed
}

// hasRecentSeal reports whether the part was sealed at most a minute before the store received it.
func (p *part) hasRecentSeal() bool {
	return time.Unix(0, p.stored).Sub(p.firstSealed()) <= time.Minute
}

// patches returns the directories of the parts whose holes this one fills. It is nil unless a repair has uploaded the part.
func (p *part) patches() []string {
	for _, s := range p.segments {
		if s.seal.Patches != nil {
			return s.seal.Patches
		}
	}
	return nil
}

// pruned reports whether all segments of the part were pruned.
func (p *part) pruned() bool {
	return !slices.ContainsFunc(p.segments, func(s listedSegment) bool { return s.State != inventory.Pruned })
}

// sealedTail returns the tailHash that was uploaded for the messages below head, or "".
func (p *part) sealedTail(head moldcast.Seq) string {
	for _, s := range p.segments {
		if s.Info.Bounds.Next == head {
			return s.seal.Tail
		}
	}
	return ""
}

// tailHash returns a hash of the last messages if the recording ends at next, and else "".
// With it, readers join two complete recordings without reading their segments.
func tailHash(ctx context.Context, v *store.View, next moldcast.Seq) string {
	if _, head := v.Bounds(); next != head {
		return ""
	}
	// An error must not stop the uploads. Earlier segments may be in a bucket that is gone.
	hashes, _ := compare.Hashes(ctx, v, compare.Window(next), nil)
	if len(hashes) == 0 {
		return ""
	}
	return history.HashOf(fmt.Append(nil, hashes))
}

// sealedOf lists the segments of one recording for its View. The parts must be sorted by compareParts. A segment is marked as
// spare if an earlier part covers its time, so that statistics do not count the same traffic twice.
func (c *backend) sealedOf(parts []*part) store.Sealed {
	sealed := store.Sealed{Facts: new(ledger.Facts)}
	var covered []ledger.TimedRange // by each part so far
	for i, p := range parts {
		sealed.Facts.Merge(p.facts())
		var whole ledger.TimedRange
		for _, s := range p.segments {
			upload := withObject(history.Upload{Number: s.Info.Number, URL: c.bucket.URL("")}, s.object())
			upload.Stored = moldcast.Stamp(s.object().Stored)
			f := store.FileOf(s.Segment, &upload)
			f.Rank = i + 1 // The rank 0 is for the files of a local directory.
			f.Label = p.node[:8] + "/" + path.Base(s.File)
			middle := f.Bounds.From + (f.Bounds.To-f.Bounds.From)/2
			isCovered := slices.ContainsFunc(covered, func(t ledger.TimedRange) bool { return t.From <= middle && middle <= t.To })
			isLaterWithoutTimes := i > 0 && middle == 0
			isRepair := s.seal.Patches != nil // It has only messages that the others lack.
			f.Spare = (isCovered || isLaterWithoutTimes) && !isRepair
			sealed.Files = append(sealed.Files, f)
			whole.Include(f.Bounds)
		}
		covered = append(covered, whole)
	}
	return sealed
}

// partsOf returns the parts of a View in the order of compareParts, or nil if a refresh has replaced that View.
func (c *backend) partsOf(v *store.View) []*part {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.shown[v].parts
}
