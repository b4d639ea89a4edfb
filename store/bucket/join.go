package bucket

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// show brings the recordings up to date whose parts have changed.
func (c *catalog) show(sessions map[store.Ref][]*part) error {
	for name, shown := range c.sessions {
		sessions[name] = slices.Clip(sessions[name]) // A session that has vanished is changed too.
		for _, p := range sessions[name] {
			if i := slices.IndexFunc(shown, func(o *part) bool { return o.dir == p.dir }); i >= 0 {
				p.round = shown[i].round
			}
		}
	}
	changed := slices.DeleteFunc(slices.Collect(maps.Keys(sessions)), func(name store.Ref) bool {
		return slices.EqualFunc(sessions[name], c.sessions[name], (*part).equals)
	})
	err := inParallel(len(changed), func(i int) error {
		takes, err := c.join(sessions[changed[i]])
		if err == nil {
			c.showTakes(changed[i], takes)
		}
		return err
	})
	if err == nil {
		c.sessions = sessions
	}
	return err
}

// showTakes updates the Views of a session name. A View only ever gains parts.
// Otherwise it is replaced, so that a running reader never continues in another take.
func (c *catalog) showTakes(name store.Ref, takes map[int][]*part) {
	for _, parts := range takes {
		slices.SortStableFunc(parts, compareParts)
	}
	for _, v := range c.archive.Named(name.Session) {
		parts, earlier := takes[v.Ref().Take], c.partsOf(v)
		continues := len(parts) >= len(earlier) && slices.EqualFunc(parts[:len(earlier)], earlier, (*part).continues)
		if v.Ref().Channel == name.Channel && !continues {
			c.loader.Hide(v)
		}
	}
	for take, parts := range takes {
		name.Take = take
		c.setParts(c.loader.Show(name, c.listingOf(parts)), parts)
	}
}

// join divides the parts of one session name into takes, by their numbers.
func (c *catalog) join(all []*part) (map[int][]*part, error) {
	// A pruned part can no longer be compared, and must not look like another take.
	parts := slices.DeleteFunc(slices.Clone(all), func(p *part) bool {
		replaces := func(o *part) bool {
			isOtherCopy := o.node != p.node && o.patches() == nil && !slices.Contains(p.patches(), o.dir)
			return isOtherCopy && o.hasObject() && o.isRecorded()
		}
		return p.pruned() && p.faults == nil && slices.ContainsFunc(all, replaces)
	})
	slices.SortStableFunc(parts, compareParts) // So a later upload does not change the number of a take.
	labels, err := c.group(parts)
	if err != nil {
		return nil, err
	}
	takes := map[int][]*part{}
	takeOf := map[int]int{} // of each label
	for i, p := range parts {
		take := takeOf[labels[i]]
		if take == 0 {
			take = p.ref.Take
			for takes[take] != nil {
				take++
			}
			takeOf[labels[i]] = take
		}
		takes[take] = append(takes[take], p)
	}
	return takes, nil
}

// A candidate is a part that may be joined with others.
type candidate struct {
	part  *part
	view  *store.View
	label int // candidates with the same label are one take
}

// A pair is the comparison of two candidates.
type pair struct {
	x, y      *candidate
	agreement compare.Agreement
}

// connects reports whether the pair has one candidate with each of two labels.
func (p pair) connects(a, b int) bool {
	return p.x.label == a && p.y.label == b || p.x.label == b && p.y.label == a
}

// group returns a label for each part. Parts with the same label are one take.
func (c *catalog) group(parts []*part) (labels []int, err error) {
	var candidates []*candidate
	var pairs []pair
	for i, p := range parts {
		x := &candidate{part: p, view: c.viewOf(p), label: i}
		for _, y := range candidates {
			agreement, err := c.agree(x, y)
			if err != nil {
				return nil, err
			}
			pairs = append(pairs, pair{x, y, agreement})
			if agreement == compare.Different {
				p.differsFrom = append(p.differsFrom, y.part.dir)
				y.part.differsFrom = append(y.part.differsFrom, p.dir)
			}
		}
		candidates = append(candidates, x)
	}
	mergeLabels(candidates, pairs)
	for _, x := range candidates {
		labels = append(labels, x.label)
	}
	return labels, nil
}

// mergeLabels gives the candidates that agree one label.
func mergeLabels(candidates []*candidate, pairs []pair) {
	readable := func(label int) bool {
		return slices.ContainsFunc(candidates, func(x *candidate) bool { return x.label == label && len(x.view.Coverage()) > 0 })
	}
	// The best matches come first, because a short take may equal the beginning of several.
	slices.SortStableFunc(pairs, func(a, b pair) int { return cmp.Compare(b.agreement, a.agreement) })
	for _, p := range pairs {
		x, y := p.x.label, p.y.label
		conflict := slices.ContainsFunc(pairs, func(o pair) bool { return o.agreement == compare.Different && o.connects(x, y) })
		// Without a common message, only a part with nothing to read is joined. It cannot add a wrong message.
		// But a part that nobody has recorded must not take its place.
		isForeign := p.x.part.isRecorded() != p.y.part.isRecorded()
		unproved := p.agreement == compare.Incomparable && (readable(x) && readable(y) || isForeign)
		if conflict || unproved {
			continue
		}
		for _, other := range candidates {
			if other.label == y {
				other.label = x
			}
		}
	}
}

// agree is compare.Agree with what the seals already say.
func (c *catalog) agree(x, y *candidate) (compare.Agreement, error) {
	a, b := x.part, y.part
	_, headOfA := x.view.Bounds()
	_, headOfB := y.view.Bounds()
	tail := a.sealedTail(headOfA)
	switch {
	case a.node == b.node:
		return compare.Different, nil // The node has decided that they are two takes.
	case slices.Contains(a.patches(), b.dir) || slices.Contains(b.patches(), a.dir):
		return compare.Agreement(ledger.MaxSeq), nil // The repair has compared its source.
	case !a.hasSeal() || !b.hasSeal():
		return compare.Incomparable, nil // Even the feed is unknown.
	case x.view.Feed() != y.view.Feed():
		return compare.Different, nil
	case tail != "" && tail == b.sealedTail(headOfB):
		return compare.Agreement(headOfA), nil
	}
	return compare.Agree(c.client.ctx, x.view, y.view)
}
