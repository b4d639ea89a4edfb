package bucket

import (
	"context"
	"fmt"
	"math"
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
	ref       store.Ref // with the take number of that node
	round     int       // of the listing that first had it
	segments  []*listedSegment

	differsFrom []string // directories of the parts that are proved to be other takes
}

// listedSegment is a segment in the listing of a bucket.
type listedSegment struct {
	seal     *sealObject
	key      string
	versions []s3.Object // oldest first; none if it is missing or pruned
	pruned   bool
}

func (s *listedSegment) equals(o *listedSegment) bool {
	return s.seal == o.seal && s.pruned == o.pruned && slices.Equal(s.versions, o.versions)
}

// continues reports whether s is an earlier segment, which may have been pruned since.
func (s *listedSegment) continues(earlier *listedSegment) bool {
	return s.equals(earlier) || s.seal == earlier.seal && s.pruned
}

// object returns the version that readers use.
func (s *listedSegment) object() s3.Object {
	if s.versions == nil {
		return s3.Object{Key: s.key, Size: 1} // A read of one byte shows that it is missing.
	}
	return readersVersion(s.versions, s.seal.Size)
}

func (p *part) equals(o *part) bool {
	return p.dir == o.dir && slices.EqualFunc(p.segments, o.segments, (*listedSegment).equals)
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

// facts returns the newest facts.
func (p *part) facts() (f ledger.Facts) {
	for _, s := range p.segments {
		if s.seal.Facts != nil {
			f.Update(*s.seal.Facts)
		}
	}
	return f
}

// began returns the time of the first message. A patch, and a part without messages, rank last.
func (p *part) began() moldcast.Stamp {
	var bounds ledger.TimedRange
	for _, s := range p.segments {
		bounds.Include(s.seal.Bounds)
	}
	if bounds.From == 0 || p.patches() != nil {
		return math.MaxInt64
	}
	return bounds.From
}

// firstSealed returns the time of the earliest seal.
func (p *part) firstSealed() time.Time {
	bySealed := func(a, b *listedSegment) int { return a.seal.Sealed.Compare(b.seal.Sealed) }
	return slices.MinFunc(p.segments, bySealed).seal.Sealed
}

// patches returns the directories of the parts whose holes this one fills, if any.
func (p *part) patches() []string { return p.segments[0].seal.Patches }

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
	hashes, _ := compare.Hashes(ctx, v, compare.Window(next))
	if len(hashes) == 0 {
		return ""
	}
	return history.HashOf(fmt.Append(nil, hashes))
}

// listingOf describes the parts of one take, which are sorted by rank.
func (c *catalog) listingOf(parts []*part) (l store.Listing) {
	var covered ledger.TimedRange // by the parts so far
	for i, p := range parts {
		l.Facts.Join(p.facts())
		coveredTo := covered.To
		for _, s := range p.segments {
			bounds := s.seal.Bounds
			middle := bounds.From + (bounds.To-bounds.From)/2
			l.Segments = append(l.Segments, store.Listed{
				Rank:    i + 1,
				Label:   p.node[:8] + "/" + path.Base(s.key),
				Info:    s.seal.Info,
				Upload:  withObject(history.Upload{Number: s.seal.Number, URL: c.bucket.URL("")}, s.object()),
				Spare:   i > 0 && middle <= coveredTo && s.seal.Patches == nil,
				Pruned:  s.pruned,
				Missing: s.versions == nil && !s.pruned,
			})
			covered.Include(bounds)
		}
	}
	return l
}

// viewOf returns a private View of one part.
func (c *catalog) viewOf(p *part) *store.View {
	return c.loader.Private(p.ref, c.listingOf([]*part{p}))
}

// partsOf returns the parts of a View that the archive has shown, by rank.
func (c *catalog) partsOf(v *store.View) []*part {
	value, _ := c.shown.Load(weak.Make(v))
	parts, _ := value.([]*part)
	return parts
}

func (c *catalog) setParts(v *store.View, parts []*part) { c.shown.Store(weak.Make(v), parts) }
