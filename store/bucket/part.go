package bucket

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"
	"weak"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// A part is what one node has uploaded of one of its recordings.
type part struct {
	node, dir string
	ref       store.Ref        // with the take number of that node
	round     int              // of the listing that first had it
	segments  []*listedSegment // by number
	stored    int64            // when the store received its first seal or audit entry
	faults    []store.Fault    // that are not settled; they name no recording

	differsFrom []string // directories of the parts that are proved to be other takes
}

// listedSegment is a segment in the listing of a bucket.
type listedSegment struct {
	seal     *sealObject
	key      string
	versions []s3.Object // oldest first; none if it is missing or pruned
	pruned   bool
	logged   string // its SHA-256 in the audit log, or "" if that lacks it
}

func (s *listedSegment) equals(o *listedSegment) bool {
	return s.hasSealOf(o) && s.pruned == o.pruned && s.logged == o.logged && slices.Equal(s.versions, o.versions)
}

func (s *listedSegment) hasSealOf(o *listedSegment) bool {
	return s.seal == o.seal || s.seal.IsLost() && o.seal.IsLost() && s.key == o.key
}

// continues reports whether s is an earlier segment, which may have been pruned since.
func (s *listedSegment) continues(earlier *listedSegment) bool {
	return s.equals(earlier) || s.hasSealOf(earlier) && s.pruned
}

// object returns the version that readers use.
func (s *listedSegment) object() s3.Object {
	if s.versions == nil {
		return s3.Object{Key: s.key, Size: 1} // A read of one byte shows that it is missing.
	}
	return readersVersion(s.versions, s.seal.Size)
}

func (p *part) equals(o *part) bool {
	return p.dir == o.dir && slices.Equal(p.faults, o.faults) && slices.EqualFunc(p.segments, o.segments, (*listedSegment).equals)
}

// continues reports whether p has each segment of an earlier part.
func (p *part) continues(earlier *part) bool {
	for _, old := range earlier.segments {
		if !slices.ContainsFunc(p.segments, func(s *listedSegment) bool { return s.continues(old) }) {
			return false
		}
	}
	return true
}

// facts returns the newest facts. A seal that the audit log lacks replaces no others.
func (p *part) facts() ledger.Facts {
	var logged, foreign ledger.Facts
	for _, s := range p.segments {
		switch {
		case s.seal.Facts == nil:
		case s.logged != "":
			logged.Update(*s.seal.Facts)
		default:
			foreign.Update(*s.seal.Facts)
		}
	}
	logged.Join(foreign)
	return logged
}

// isRecorded reports whether the audit log of its node has a segment of the part.
func (p *part) isRecorded() bool {
	return slices.ContainsFunc(p.segments, func(s *listedSegment) bool { return s.logged != "" })
}

// hasSeal is false if only the audit log describes the part.
func (p *part) hasSeal() bool {
	return slices.ContainsFunc(p.segments, func(s *listedSegment) bool { return !s.seal.IsLost() })
}

// hasObject is false if all segments of the part are pruned or missing.
func (p *part) hasObject() bool {
	return slices.ContainsFunc(p.segments, func(s *listedSegment) bool { return s.versions != nil })
}

// compareParts decides which part gets a name, and whose copy of a message is used. A
// recorded part wins, and then the earlier upload. Times within objects could be forged.
func compareParts(a, b *part) int {
	switch {
	case a.isRecorded() == b.isRecorded():
		byUpload := cmp.Compare(a.stored, b.stored)
		bySeal := a.firstSealed().Compare(b.firstSealed())
		return cmp.Or(a.round-b.round, byUpload, bySeal)
	case a.isRecorded():
		return -1
	}
	return 1
}

// firstSealed returns the time of the earliest seal.
func (p *part) firstSealed() time.Time {
	bySealed := func(a, b *listedSegment) int { return a.seal.Sealed.Compare(b.seal.Sealed) }
	return slices.MinFunc(p.segments, bySealed).seal.Sealed
}

// patches returns the directories of the parts whose holes this one fills, if any.
func (p *part) patches() []string {
	for _, s := range p.segments {
		if s.seal.Patches != nil {
			return s.seal.Patches
		}
	}
	return nil
}

func (p *part) pruned() bool {
	return !slices.ContainsFunc(p.segments, func(s *listedSegment) bool { return !s.pruned })
}

// sealedTail returns the tailHash that was uploaded for the messages below head, or "".
func (p *part) sealedTail(head moldcast.Seq) string {
	for _, s := range p.segments {
		if s.seal.Bounds.Next == head {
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

// listingOf describes the parts of one take, which are sorted by rank.
func (c *catalog) listingOf(parts []*part) (l store.Listing) {
	var covered []ledger.TimedRange // by each part so far
	for i, p := range parts {
		l.Facts.Join(p.facts())
		var whole ledger.TimedRange
		for _, s := range p.segments {
			bounds := s.seal.Bounds
			middle := bounds.From + (bounds.To-bounds.From)/2
			isCovered := slices.ContainsFunc(covered, func(t ledger.TimedRange) bool { return t.From <= middle && middle <= t.To })
			l.Segments = append(l.Segments, store.Listed{
				Rank:    i + 1,
				Label:   p.node[:8] + "/" + path.Base(s.key),
				Info:    s.seal.Info,
				Upload:  withObject(history.Upload{Number: s.seal.Number, URL: c.bucket.URL("")}, s.object()),
				Spare:   (isCovered || i > 0 && middle == 0) && s.seal.Patches == nil,
				Foreign: s.logged == "",
				Pruned:  s.pruned,
				Missing: s.versions == nil && !s.pruned,
			})
			whole.Include(bounds)
		}
		covered = append(covered, whole)
	}
	return l
}

// viewOf returns a private View of one part.
func (c *catalog) viewOf(p *part) *store.View {
	return c.loader.Private(p.ref, c.listingOf([]*part{p}))
}

// A shownView is what the catalog has given to a View. It is never changed.
type shownView struct {
	parts    []*part   // by rank
	findings s3.Object // the one that was applied
}

func (c *catalog) shownOf(v *store.View) shownView {
	value, _ := c.shown.Load(weak.Make(v))
	shown, _ := value.(shownView)
	return shown
}

// partsOf returns the parts of a View that the archive has shown, by rank.
func (c *catalog) partsOf(v *store.View) []*part { return c.shownOf(v).parts }

func (c *catalog) setParts(v *store.View, parts []*part) {
	c.shown.Store(weak.Make(v), shownView{parts, c.shownOf(v).findings})
}
