package store

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/bucket"
)

const (
	// joinWindow is the number of sequences that are compared before two recordings
	// are joined. They are the last common ones, because takes may begin alike.
	joinWindow = 1 << 16

	// In a joined recording, the upper bits of a segment's number are the rank of its source, from 1.
	rankShift = 40
)

// A source is what one node has uploaded of one of its recordings.
type source struct {
	node, dir string
	ref       Ref // with the take number of that node
	round     int // of the listing that first had it
	segments  []*origin
}

// origin is a segment in the listing of a bucket.
type origin struct {
	seal        *sealObject
	bucket, key string
	versions    []bucket.Object // oldest first; none if it is missing or removed
	removed     bool
}

func sameSource(a, b *source) bool {
	return a.dir == b.dir && slices.EqualFunc(a.segments, b.segments, func(x, y *origin) bool {
		return x.seal == y.seal && x.removed == y.removed && slices.Equal(x.versions, y.versions)
	})
}

// object returns the oldest version of the right size, or else the newest one.
func (o *origin) object() bucket.Object {
	object := bucket.Object{Key: o.key, Size: 1} // If it is missing, a read of one byte shows that.
	for _, object = range o.versions {
		if object.Size == o.seal.Size {
			break
		}
	}
	return object
}

// facts returns the newest facts of the source, and the times of its first message and its first seal.
func (src *source) facts() (f facts, began moldcast.Stamp, sealed time.Time) {
	var bounds timedRange
	for i, o := range src.segments {
		if bounds.include(o.seal.Bounds); i == 0 || o.seal.Sealed.Before(sealed) {
			sealed = o.seal.Sealed
		}
		if o.seal.Facts != nil {
			f.update(*o.seal.Facts)
		}
	}
	if bounds.From == 0 || src.patches() != nil {
		return f, math.MaxInt64, sealed // It ranks last.
	}
	return f, bounds.From, sealed
}

// patches returns the directories of the sources whose holes this one fills, if any.
func (src *source) patches() []string { return src.segments[0].seal.Patches }

func (src *source) pruned() bool {
	return !slices.ContainsFunc(src.segments, func(o *origin) bool { return !o.removed })
}

// show brings the recordings up to date whose sources have changed.
func (c *catalog) show(sessions map[Ref][]*source) error {
	for name, shown := range c.sessions {
		sessions[name] = slices.Clip(sessions[name]) // A session that has vanished is changed too.
		for _, src := range sessions[name] {
			if i := slices.IndexFunc(shown, func(o *source) bool { return o.dir == src.dir }); i >= 0 {
				src.round = shown[i].round
			}
		}
	}
	changed := slices.DeleteFunc(slices.Collect(maps.Keys(sessions)), func(name Ref) bool {
		return slices.EqualFunc(sessions[name], c.sessions[name], sameSource)
	})
	err := inParallel(len(changed), func(i int) error {
		takes, err := c.join(sessions[changed[i]])
		if err != nil {
			return err
		}
		return c.showTakes(changed[i], takes)
	})
	if err == nil {
		c.sessions = sessions
	}
	return err
}

// join divides the sources of one session name into takes, by their numbers.
func (c *catalog) join(all []*source) (map[int][]*source, error) {
	// A pruned source can no longer be compared, and must not look like another take.
	sources := slices.DeleteFunc(slices.Clone(all), func(src *source) bool {
		return src.pruned() && slices.ContainsFunc(all, func(o *source) bool { return o.node != src.node && !o.pruned() && o.patches() == nil })
	})
	// In this order, a later upload does not change the number of a take.
	slices.SortStableFunc(sources, func(a, b *source) int {
		_, _, x := a.facts()
		_, _, y := b.facts()
		return cmp.Or(a.round-b.round, x.Compare(y))
	})
	group, err := c.group(sources)
	takes, numbers := map[int][]*source{}, map[int]int{}
	for i, src := range sources {
		if numbers[group[i]] == 0 {
			numbers[group[i]] = src.ref.Take
			for takes[numbers[group[i]]] != nil {
				numbers[group[i]]++
			}
		}
		takes[numbers[group[i]]] = append(takes[numbers[group[i]]], src)
	}
	return takes, err
}

// group returns a label for each source. Sources with the same label are one take.
func (c *catalog) group(sources []*source) (labels []int, err error) {
	type pair struct {
		i, j  int
		score moldcast.Seq
	}
	var pairs []pair
	views := make([]*View, len(sources))
	for i, x := range sources {
		labels, views[i] = append(labels, i), c.viewOf(x)
		for j, y := range sources[:i] {
			p := pair{i, j, different}
			if x.node != y.node && err == nil {
				p.score, err = c.agreement(views[i], views[j])
			}
			pairs = append(pairs, p)
		}
	}
	readable := func(label int) bool {
		return slices.ContainsFunc(views, func(v *View) bool { return labels[slices.Index(views, v)] == label && len(v.Coverage()) > 0 })
	}
	// The best matches come first, because a short take may equal the beginning of several.
	slices.SortStableFunc(pairs, func(a, b pair) int { return cmp.Compare(b.score, a.score) })
	for _, p := range pairs {
		x, y := labels[p.i], labels[p.j]
		conflict := slices.ContainsFunc(pairs, func(o pair) bool {
			return o.score == different && (labels[o.i] == x && labels[o.j] == y || labels[o.i] == y && labels[o.j] == x)
		})
		// Without a common message, only a source with nothing to read is joined. It cannot add a wrong message.
		if conflict || p.score == incomparable && readable(x) && readable(y) {
			continue
		}
		for i := range labels {
			if labels[i] == y {
				labels[i] = x
			}
		}
	}
	return labels, err
}

// The lowest results of agreement.
const different, incomparable = 0, 1

// agreement compares the last common messages of two sources. If they are equal,
// the result is one past the highest.
func (c *catalog) agreement(x, y *View) (moldcast.Seq, error) {
	switch a, b := x.sources[0], y.sources[0]; {
	case slices.Contains(a.patches(), b.dir) || slices.Contains(b.patches(), a.dir):
		return maxSeq, nil // The repair has compared its source.
	case x.Feed() != y.Feed():
		return different, nil
	}
	_, head := x.Bounds()
	if tail := x.sealedTail(); tail != "" && tail == y.sealedTail() {
		return head, nil
	}
	// A damaged message cannot be compared. It leaves the coverage, so the window moves down.
	for previous := maxSeq; ; {
		var next moldcast.Seq
		for _, r := range x.Coverage() {
			for part := range parts(&y.ledger.held, r, true) {
				next = part.Next
			}
		}
		if next == 0 || next == previous {
			return incomparable, nil
		}
		result, err := compareCopies(c.archive.buckets.ctx, x, y, lastWindow(next))
		if err != nil || result.Different > 0 {
			return different, err
		} else if result.Same > 0 {
			return next, nil
		}
		previous = next
	}
}

func lastWindow(next moldcast.Seq) moldcast.Range {
	return moldcast.Range{First: max(next, joinWindow+1) - joinWindow, Next: next}
}

// compareCopies compares the common messages within r, up to the first difference.
func compareCopies(ctx context.Context, x, y *View, r moldcast.Range) (total Comparison, err error) {
	for cursor := x.Cursor(r.First); total.Different == 0; {
		p, err := cursor.nextHeld()
		if err == io.EOF || err == nil && p.First >= r.Next {
			break
		}
		var c Comparison
		if err == nil {
			c, err = y.Compare(p.First, p.Msgs, true)
		}
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return total, err
		}
		total = Comparison{total.Same + c.Same, c.Different, c.At}
	}
	return total, nil
}

// tailHash returns a hash of the last messages if the recording ends at next, and else "".
// With it, readers join two complete recordings without reading their segments.
func (v *View) tailHash(ctx context.Context, next moldcast.Seq) string {
	if _, head := v.Bounds(); next == head {
		// An error must not stop the uploads. Earlier segments may be in a bucket that is gone.
		if hashes, _ := v.Root(ctx, lastWindow(next)); len(hashes) > 0 {
			return hashOf(fmt.Append(nil, hashes))
		}
	}
	return ""
}

// sealedTail returns the tailHash that a source has uploaded for its highest message, or "".
func (v *View) sealedTail() string {
	_, head := v.Bounds()
	for _, o := range v.sources[0].segments {
		if o.seal.Bounds.Next == head {
			return o.seal.Tail
		}
	}
	return ""
}

// viewOf returns a private View of one source.
func (c *catalog) viewOf(src *source) *View {
	v := newView(c.archive, src.ref)
	v.fill([]*source{src})
	return v
}

// showTakes updates the Views of a session name. A View only ever gains sources.
// Otherwise it is replaced, so that a running reader never continues in another take.
func (c *catalog) showTakes(name Ref, takes map[int][]*source) (err error) {
	a := c.archive
	for _, sources := range takes {
		slices.SortStableFunc(sources, func(a, b *source) int {
			_, x, _ := a.facts()
			_, y, _ := b.facts()
			return cmp.Or(a.round-b.round, cmp.Compare(x, y))
		})
	}
	for _, v := range a.Named(name.Session) {
		if v.ref.Channel == name.Channel && !continues(takes[v.ref.Take], v.contents().sources) {
			a.dropView(v)
			err = cmp.Or(err, a.dir.remove(v.ref.dir()))
		}
	}
	for take, sources := range takes {
		v := a.view(Ref{name.Channel, name.Session, take})
		v.fill(sources)
		a.addLoaded(v)
		err = cmp.Or(err, a.dir.mkdir(v.ref.dir()))
	}
	return err
}

// continues reports whether the new sources have each old segment at the same rank.
func continues(sources, old []*source) bool {
	return len(sources) >= len(old) && slices.EqualFunc(sources[:len(old)], old, func(src, old *source) bool {
		return !slices.ContainsFunc(old.segments, func(o *origin) bool {
			return !slices.ContainsFunc(src.segments, func(n *origin) bool {
				return n.seal == o.seal && (n.removed || !o.removed && slices.Equal(n.versions, o.versions))
			})
		})
	})
}

// fill adds the segments of the sources, which are sorted by rank.
func (v *View) fill(sources []*source) {
	var joined facts
	var entries []manifestEntry
	var covered timedRange // by the sources of lower rank
	for rank, src := range sources {
		f, _, _ := src.facts()
		joined.join(f)
		earlier := covered
		for _, o := range src.segments {
			file := o.seal.sealedFile
			file.Number |= uint64(rank+1) << rankShift
			file.Recording, file.Facts = v.ref.String(), nil
			middle := file.Bounds.From + (file.Bounds.To-file.Bounds.From)/2
			e := manifestEntry{Sealed: &file, origin: o, spare: rank > 0 && middle <= earlier.To && o.seal.Patches == nil}
			if o.removed {
				e.Sealed, e.Removed = nil, &file
			}
			r := &remote{Number: file.Number, Bucket: o.bucket, Object: o.object(), Moved: true}
			entries = append(entries, e, manifestEntry{Uploaded: r})
			covered.include(file.Bounds)
		}
	}
	v.mu.Lock()
	v.sources, v.ledger.facts = sources, joined
	v.mu.Unlock()
	v.apply(entries...)
	for _, s := range v.contents().segments {
		if s.origin.versions == nil {
			s.markDamaged(s.Bounds.seqs())
		}
	}
}

// checkCopies compares all common messages of the nodes. Joining has compared only the last ones.
func (c *verifier) checkCopies(ctx context.Context, v *View) {
	catalog, sources := c.archive.catalog, v.contents().sources
	if catalog == nil {
		return
	}
	for i, x := range sources {
		for _, y := range sources[:i] {
			result, err := compareCopies(ctx, catalog.viewOf(x), catalog.viewOf(y), onward(0))
			if c.addError(v, x.dir, err); result.Different > 0 {
				problem := fmt.Sprintf("it differs from %s; read one node alone, as in --archive %s", y.dir, catalog.bucket.URL(y.node))
				c.Faults = append(c.Faults, v.fault(x.dir, moldcast.Range{First: result.At, Next: result.At + 1}, problem))
			}
		}
	}
}
