package bucket

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Two nodes that record one feed upload two copies of each session. This file joins such copies, the parts, into the recordings
// that readers see, so that one node fills the holes of the other.
//
// Names cannot decide that. A sender that restarts may use its session name again, each such run is a take, and each node
// numbers the takes that it has seen. So the parts of a session are compared in pairs, by their messages:
//
//	node A:  DAY1@1 (first run)   DAY1@2 (second run)
//	node B:                       DAY1@1 (second run)
//	bucket:  DAY1@1 = A's @1      DAY1@2 = A's @2 and B's @1   (if A has uploaded first)
//
// Parts that differ in a message are never joined. The rank of a part is its place in the order of compareParts, the first
// upload first.
//
// A backend lets an Archive read a bucket, and show is the last step of its refresh. It reads the parts from c.checked, the
// last listing, and publishes each take as a View in c.views. c.shown and c.groupings keep the result for the next refresh. A
// seal is the small object that describes one segment, so it can be read without the messages.

// A take is one recording of the bucket, which consists of the parts of one or more nodes.
type take struct {
	parts       []*part  // by rank
	differsFrom []string // the directories of the parts that are proved to be other takes
}

// A grouping says how the parts of one session form takes. It is kept while they do not
// change, because making it may read segments.
type grouping struct {
	fingerprint string                 // of the parts from which it was made
	takes       map[store.Ref][]string // the directories of the parts of each take, by rank
	differs     map[string][]string    // for each directory, those that are proved to be other takes
}

// show passes the joined recordings of a listing to the archive. An existing View only ever gains parts at its end. If its parts
// change in any other way, it is replaced by a new View, so that a running reader never continues in another take.
func (c *backend) show(s *checkedListing) error {
	c.checked = s
	takes, err := c.takes()
	if err != nil {
		return err
	}
	for v, earlier := range c.shown {
		dirs := dirsOf(takes[v.Ref()].parts)
		hasOnlyGrown := slices.Equal(dirsOf(earlier.parts), dirs[:min(len(dirs), len(earlier.parts))])
		if !hasOnlyGrown {
			c.views.Hide(v)
			delete(c.shown, v)
		}
	}
	findings := findingsIn(c.checked.listing) // the objects in which verifications have stored their faults
	for ref, t := range takes {
		sealed := c.sealedOf(t.parts)
		sealed.Differences = c.differencesOf(ref, t.parts)
		sealed.Settled = c.logs.settled
		sealed.IsPending = slices.ContainsFunc(t.parts, func(p *part) bool { return c.checked.pending[nameOf(p.ref)] })
		sealed.Holds, sealed.HoldsAreBorrowed = c.holdsOf(ref, t)
		if err := c.addFindings(&sealed, ref, findings.of(t.parts).object); err != nil {
			return err
		}
		c.shown[c.views.Show(ref, sealed)] = t
	}
	c.demand.hidden.Store(&s.hidden) // This comes last, because a server may choose a take as soon as its name is not hidden.
	return nil
}

// takes returns the recordings of the last listing, and updates c.groupings.
func (c *backend) takes() (map[store.Ref]take, error) {
	sessions := c.checked.sessions()
	names := slices.Collect(maps.Keys(sessions))
	groupings := make([]grouping, len(names))
	err := store.InParallel(len(names), func(i int) (err error) {
		groupings[i], err = c.join(sessions[names[i]], c.groupings[names[i]])
		return err
	})
	if err != nil {
		return nil, err
	}
	clear(c.groupings)
	takes := map[store.Ref]take{}
	for i, name := range names {
		for _, p := range sessions[name] {
			c.groupings[nameOf(p.ref)] = groupings[i]
		}
		for ref, dirs := range groupings[i].takes {
			var t take
			for _, dir := range dirs {
				t.parts = append(t.parts, c.checked.parts[dir])
				t.differsFrom = append(t.differsFrom, groupings[i].differs[dir]...)
			}
			takes[ref] = t
		}
	}
	return takes, nil
}

// join divides the parts of one session into takes. Each take gets the name of its first upload, or the next free number if an
// earlier take has that name. If the parts have not changed, join returns the earlier grouping.
func (c *backend) join(all []*part, earlier grouping) (grouping, error) {
	g := grouping{takes: map[store.Ref][]string{}, differs: map[string][]string{}}
	for _, p := range all {
		g.fingerprint += p.fingerprint()
	}
	if g.fingerprint == earlier.fingerprint {
		return earlier, nil
	}
	// A pruned part can no longer be compared. If another node still has the session, the pruned part is left out,
	// so that it does not look like another take.
	parts := slices.DeleteFunc(slices.Clone(all), func(p *part) bool {
		replaces := func(o *part) bool {
			// A repair uploads a part that only patches holes. Neither that nor the part that it patches replaces the other.
			isOtherCopy := o.node != p.node && o.patches() == nil && !slices.Contains(p.patches(), o.dir)
			isOfSession := o.ref.Session == p.ref.Session || o.runsBeside(p) // It has the same name, or the same time.
			return isOtherCopy && isOfSession && o.hasObject()
		}
		return p.pruned() && p.Faults == nil && slices.ContainsFunc(all, replaces)
	})
	slices.SortStableFunc(parts, compareParts) // So a later upload does not change the number of a take.
	candidates, err := c.group(parts, g.differs)
	if err != nil {
		return g, err
	}
	refs := map[int]store.Ref{} // of each label
	for _, x := range candidates {
		ref, isNamed := refs[x.label]
		if !isNamed {
			ref = x.part.ref
			for g.takes[ref] != nil {
				ref.Take++
			}
			refs[x.label] = ref
		}
		g.takes[ref] = append(g.takes[ref], x.part.dir)
	}
	return g, nil
}

// A candidate is a part that may be joined with others.
type candidate struct {
	part  *part
	view  *store.View
	label int // candidates with the same label are one take
}

// A pair is the comparison of two candidates. The agreement is Different, Incomparable, or else the sequence up to which
// they are known to be equal. So a higher one is a better match.
type pair struct {
	x, y      *candidate
	agreement compare.Agreement
}

// labels returns the labels of the two candidates, the lower one first.
func (p pair) labels() [2]int { return [2]int{min(p.x.label, p.y.label), max(p.x.label, p.y.label)} }

// distance returns how far the last known messages of two parts without a common message are apart. It is 0 for any other pair.
func (p pair) distance() moldcast.Seq {
	if p.agreement != compare.Incomparable {
		return 0
	}
	x, y := p.x.view.Extent().Next, p.y.view.Extent().Next
	return max(x, y) - min(x, y)
}

// mayBeOfTwoDays reports whether the times of two parts lie on different days, and their messages do not prove that they are
// one take. A venue may use one session name every day. Such a pair is joined only if a third part agrees with both.
func (p pair) mayBeOfTwoDays() bool {
	a, b := p.x.view.PacketTimes(), p.y.view.PacketTimes()
	hasTimes := a.From != 0 && b.From != 0 // A part has none if a node with a new ID has uploaded only the last notes of a take.
	pause := time.Duration(-a.Overlap(b))  // A negative overlap is the time between them.
	switch {
	case p.agreement == compare.Different, p.agreement.IsBeyondBeginning():
		return false // The messages decide: they differ, or are equal too far into the session for a coincidence.
	case p.x.part.ref.Session != p.y.part.ref.Session && (!hasTimes || pause > 0):
		return true // Their names are dates, and no common time contradicts those.
	case p.agreement == compare.Incomparable: // They have no message in common.
		return hasTimes && pause >= moldcast.NewDay
	}
	// Only their beginnings are known to be equal, and the sessions of two days may begin alike.
	return !moldcast.SameDay(p.x.view.Activity().FirstTime, p.y.view.Activity().FirstTime)
}

// group compares each part with each other one, and returns them as candidates with their final labels. It enters the pairs
// that are proved to be different takes in differs.
func (c *backend) group(parts []*part, differs map[string][]string) (candidates []*candidate, err error) {
	var pairs []pair
	for i, p := range parts {
		x := &candidate{part: p, view: c.views.Private(p.ref, c.sealedOf([]*part{p})), label: i}
		for _, y := range candidates {
			agreement, err := c.agree(x, y)
			if err != nil {
				return nil, err
			}
			if compared := (pair{x, y, agreement}); !compared.mayBeOfTwoDays() {
				pairs = append(pairs, compared)
			}
			if agreement == compare.Different {
				differs[p.dir] = append(differs[p.dir], y.part.dir)
				differs[y.part.dir] = append(differs[y.part.dir], p.dir)
			}
		}
		candidates = append(candidates, x)
	}
	mergeLabels(candidates, pairs)
	return candidates, nil
}

// mergeLabels gives the candidates that agree one label. It never merges two labels if any of their candidates differ.
func mergeLabels(candidates []*candidate, pairs []pair) {
	readable := func(label int) bool {
		return slices.ContainsFunc(candidates, func(x *candidate) bool { return x.label == label && len(x.view.Coverage()) > 0 })
	}
	// The best matches come first, because a short take may equal the beginning of several.
	// A part without messages agrees equally with all takes, so its numbers decide. It would give a shorter take a hole.
	slices.SortStableFunc(pairs, func(a, b pair) int {
		return cmp.Or(cmp.Compare(b.agreement, a.agreement), cmp.Compare(a.distance(), b.distance()))
	})
	for _, p := range pairs {
		x, y := p.x.label, p.y.label
		conflict := slices.ContainsFunc(pairs, func(o pair) bool { return o.agreement == compare.Different && o.labels() == p.labels() })
		// Without a common message, only a part with nothing to read is joined. It cannot add a wrong message.
		unproved := p.agreement == compare.Incomparable && readable(x) && readable(y)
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

// agree returns how far two parts are known to be one take. It reads their messages only if the seals do not decide that.
func (c *backend) agree(x, y *candidate) (compare.Agreement, error) {
	a, b := x.part, y.part
	_, headOfA := x.view.Bounds()
	_, headOfB := y.view.Bounds()
	tail := a.sealedTail(headOfA) // the hash of its last messages, which the node has put into a seal
	switch {
	case a.node == b.node:
		return compare.Different, nil // The node has decided that they are two takes.
	case slices.Contains(a.patches(), b.dir) || slices.Contains(b.patches(), a.dir):
		return compare.Agreement(ledger.MaxSeq), nil // One is a repair of the other, and that repair has compared them.
	case !a.hasSeal() || !b.hasSeal():
		return compare.Incomparable, nil // Even the feed is unknown.
	}
	haveEqualTails := tail != "" && tail == b.sealedTail(headOfB)
	if haveEqualTails && compare.WindowDecides(x.view, y.view) {
		return compare.Agreement(headOfA), nil
	}
	agreement, err := compare.Agree(c.client.ctx, x.view, y.view)
	// A common segment decides only without a common message, because a different message shows that one part has changed its take.
	if agreement == compare.Incomparable && a.hasCommonSegment(b) {
		return compare.Agreement(ledger.MaxSeq), err
	}
	return agreement, err
}
