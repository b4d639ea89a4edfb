package repair

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

// This file finds out which recordings of two sites hold the same take. Take numbers are local to
// an archive, and so are dates as session names. So the messages decide, and else the times.

const (
	sampleMessages = 256
	skew           = moldcast.Stamp(moldcast.ClockSkew)
	newDay         = moldcast.Stamp(continuity.NewDay)
)

// A survey compares the recordings of one channel at both sites.
type survey struct {
	ours, theirs []*listing.Recording
	pairs        []pair // that may be one take; the best one first

	// Two recordings of one session and time have different messages. If ours spans a change of
	// their takes, it mixes these. Otherwise theirs is refused. Neither is in the lists above.
	mixed, refused []*listing.Recording
}

// A pair is a source that may hold the take of one of our recordings.
type pair struct {
	ours, theirs *listing.Recording
	source
	agreement compare.Agreement
}

func newSurvey(ctx context.Context, a *store.Archive, site Site, q listing.Query) (s *survey, err error) {
	s = new(survey)
	s.theirs, err = site.List(ctx, q)
	if err != nil {
		return nil, err
	}
	for _, r := range s.theirs {
		q.Add(r.From-newDay, r.To+newDay)
	}
	s.ours, err = listing.All(ctx, a, q)
	if err != nil {
		return nil, err
	}
	// A deleted recording stays in the list, so that it is not fetched again.
	s.ours = slices.DeleteFunc(s.ours, func(r *listing.Recording) bool { return r.View.Activity().IsVoid() != r.View.Activity().Deleted })
	if err := s.addPairs(ctx, site, s.theirs); err != nil {
		return nil, err
	}
	s.findClashes()
	for _, mixed := range s.mixed {
		if err := s.addPairs(ctx, ArchiveSite(a, a.Dir()), s.partsOf(mixed)); err != nil {
			return nil, err
		}
	}
	s.pairs = slices.DeleteFunc(s.pairs, func(p pair) bool {
		return p.agreement == compare.Different || slices.Contains(s.mixed, p.ours) || slices.Contains(s.refused, p.theirs)
	})
	slices.SortStableFunc(s.pairs, func(p, o pair) int {
		closer := cmp.Compare(overlap(o.ours, o.theirs), overlap(p.ours, p.theirs))
		return cmp.Or(cmp.Compare(o.agreement, p.agreement), closer)
	})
	return s, nil
}

func (s *survey) addPairs(ctx context.Context, site Site, list []*listing.Recording) error {
	for _, theirs := range list {
		for _, ours := range s.ours {
			if !haveOneSession(ours, theirs) || overlap(ours, theirs) <= -newDay {
				continue
			}
			p := pair{ours: ours, theirs: theirs, source: site.open(theirs)}
			if err := p.compare(ctx); err != nil {
				return err
			}
			s.pairs = append(s.pairs, p)
		}
	}
	return nil
}

// haveOneSession reports whether a capture would have to decide between two recordings.
func haveOneSession(a, b *listing.Recording) bool {
	return a.Channel == b.Channel && a.Feed == b.Feed && (a.Session == b.Session || feed.IsDated(a.Feed))
}

// overlap returns how long both were received. If it is negative, they were that far apart.
func overlap(a, b *listing.Recording) moldcast.Stamp { return min(a.To, b.To) - max(a.From, b.From) }

// skipBetween returns how many numbers the later recording skips. It is negative if they go back, and 0 for recordings of the same time.
func skipBetween(a, b *listing.Recording) int64 {
	if overlap(a, b) >= 0 {
		return 0
	}
	if b.From < a.From {
		a, b = b, a
	}
	return int64(b.Extent.First - a.Extent.Next)
}

// compare sets the agreement. Takes may begin alike, so it reads the highest common messages and those before each doubt, besides the lowest.
func (p *pair) compare(ctx context.Context) error {
	var samples moldcast.Set
	common := setOf(intersect(p.ours.Held, setOf(p.theirs.Held)))
	for _, d := range slices.Concat(p.ours.Doubts, p.theirs.Doubts, []moldcast.Range{{First: common.Bounds().First + sampleMessages}, {First: math.MaxUint64}}) {
		samples.Add(lastOf(intersect([]moldcast.Range{{First: 1, Next: d.First}}, common), sampleMessages))
	}
	if samples.Len() == 0 {
		if skipBetween(p.ours, p.theirs) >= 0 {
			p.agreement = compare.Incomparable
		}
		return nil
	}
	if err := p.source.Reach(ctx, samples.Ranges(), nil); err != nil {
		return err
	}
	err := p.source.Fetch(ctx, query{want: samples.Ranges()}, func(a answer) error {
		for _, piece := range a.pieces {
			if c, err := compare.Messages(p.ours.View, piece.First, piece.Msgs, true); err != nil || c.Different > 0 {
				return cmp.Or(err, errOtherTake)
			}
		}
		return nil
	})
	if errors.Is(err, errOtherTake) {
		return nil
	}
	p.agreement = compare.Agreement(common.Bounds().Next)
	return err
}

func (s *survey) findClashes() {
	for _, p := range s.pairs {
		switch {
		case p.agreement != compare.Different || overlap(p.ours, p.theirs) <= skew:
		case spansChange(p.theirs, s.ours) || !spansChange(p.ours, s.theirs):
			s.refused = append(s.refused, p.theirs)
		case !slices.Contains(s.mixed, p.ours):
			s.mixed = append(s.mixed, p.ours)
		}
	}
	s.ours = slices.DeleteFunc(s.ours, func(r *listing.Recording) bool { return slices.Contains(s.mixed, r) })
	s.theirs = slices.DeleteFunc(s.theirs, func(r *listing.Recording) bool { return slices.Contains(s.refused, r) })
}

// spansChange reports whether one take of another site has ended during r, and another one has then begun.
func spansChange(r *listing.Recording, others []*listing.Recording) bool {
	common := r.Times
	for _, o := range others {
		if haveOneSession(r, o) && overlap(r, o) > skew {
			common = store.Times{From: max(common.From, o.From), To: min(common.To, o.To)}
		}
	}
	return common.To-common.From <= skew
}

// partsOf cuts a mixed recording wherever its take may change. The parts may have what the other site lacks.
func (s *survey) partsOf(mixed *listing.Recording) (parts []*listing.Recording) {
	cuts := setOf(mixed.Doubts)
	for _, r := range s.theirs {
		q, _ := store.SeqAt(mixed.View, 0, r.From) // The comparison reports an error.
		if haveOneSession(r, mixed) && r.From > mixed.From+skew && r.From < mixed.To {
			cuts.Add(moldcast.Only(q).Widen())
		}
	}
	for _, r := range subtract(mixed.Held, cuts) {
		part := *mixed
		part.Extent = r
		part.Held = []moldcast.Range{r}
		part.Watched = nil
		parts = append(parts, &part)
	}
	return parts
}

// pairsOf returns the recordings with the same messages as one of ours, or else the nearest one that may have.
func (s *survey) pairsOf(ref store.Ref) (pairs []pair) {
	for _, p := range s.pairs {
		if p.ours.Ref() == ref && (pairs == nil || p.agreement > compare.Incomparable) {
			pairs = append(pairs, p)
		}
	}
	return pairs
}

// sourcesOf returns the sources of pairsOf.
func (s *survey) sourcesOf(ref store.Ref) (sources []source) {
	for _, p := range s.pairsOf(ref) {
		sources = append(sources, p)
	}
	return sources
}

// lacks reports whether none of our recordings stands for one of theirs.
func (s *survey) lacks(theirs *listing.Recording) bool {
	return !slices.ContainsFunc(s.ours, func(ours *listing.Recording) bool {
		return slices.ContainsFunc(s.pairsOf(ours.Ref()), func(p pair) bool { return p.theirs == theirs })
	})
}

// isLatest reports whether neither site has received another take of the same session as recently.
func (s *survey) isLatest(r *listing.Recording) bool {
	return !slices.ContainsFunc(slices.Concat(s.ours, s.theirs), func(o *listing.Recording) bool {
		return haveOneSession(r, o) && o.Times != r.Times && o.To > r.To-skew
	})
}
