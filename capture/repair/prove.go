package repair

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// This file ends doubts and faults. The proof is always that one source, which has no doubt
// of its own there, holds the same messages as the recording.

// prove compares what is in doubt with a source, and ends the joins that it confirms.
func (f *filler) prove(ctx context.Context, src source) error {
	v := f.w.View()
	joins := slices.DeleteFunc(v.Info().Doubts, func(d moldcast.Doubt) bool {
		return !d.IsJoin() || d.Reason == moldcast.Replaced || f.ownJoins[d.Range]
	})
	wanted, all := f.found.Needs()
	trusted := f.trusted()
	for _, d := range joins {
		wanted.Add(d.Range)
		for _, anchor := range f.anchorsOf(d, trusted) {
			wanted.Add(anchor)
		}
	}
	if all {
		wanted.Add(v.Extent())
	}
	unseen := subtract(intersect(intersect(wanted.Ranges(), v.Coverage()), src.Coverage()), &f.delivered)
	if wanted.Len() == 0 {
		return nil
	}
	if archive, ok := src.(*archiveSource); ok { // It proves nothing with a segment that is changed itself.
		if _, err := verify.Run(ctx, archive.archive, []store.Ref{archive.view.Ref()}, nil); err != nil {
			return err
		}
	}
	if len(unseen) > 0 {
		if err := src.Reach(ctx, unseen, nil); err != nil {
			return err
		}
		if _, err := f.compare(ctx, src, unseen, 0); err != nil {
			return err
		}
		if err := f.recheck(ctx, src); err != nil {
			return err
		}
	}
	f.noteProof(src, joins)
	return nil
}

// trusted returns the messages that are in no join, and that the current source has not added.
func (f *filler) trusted() []moldcast.Range {
	var doubted moldcast.Set
	for _, d := range f.w.View().Info().Doubts {
		if d.IsJoin() {
			doubted.Add(d.Range)
		}
	}
	return subtract(f.before, &doubted)
}

// anchorsOf returns the ranges of which a proof of d needs one. Some joins have no message of
// the lines. A source that holds only such a join may be where its wrong messages came from.
func (f *filler) anchorsOf(d moldcast.Doubt, trusted []moldcast.Range) []moldcast.Range {
	switch {
	case d.HasTwoSides():
		return []moldcast.Range{d.Range}
	case len(trusted) == 0:
		return []moldcast.Range{f.w.View().Extent()}
	}
	return neighboursOf(d.Range, trusted)
}

// noteProof uses the messages that a source has delivered.
func (f *filler) noteProof(src source, joins []moldcast.Doubt) {
	v := f.w.View()
	doubts := src.Doubts()
	confirms := func(r moldcast.Range) bool {
		r = r.Intersect(v.Extent()) // One side may be pruned, or only announced.
		return !r.Empty() && len(f.delivered.Missing(r)) == 0 && !overlapsAny(doubts, r)
	}
	confirmsStored := func(r moldcast.Range) bool {
		stored := intersect([]moldcast.Range{r}, v.Coverage())
		return len(subtract(stored, &f.delivered)) == 0 && !overlapsAny(doubts, r)
	}
	trusted := f.trusted()
	for _, d := range joins {
		// Another join may lie between d and its anchor.
		isLinked := func(anchor moldcast.Range) bool { return confirms(anchor) && confirmsStored(anchor.Span(d.Range)) }
		mayHaveHoles := d.Reason == moldcast.Unconfirmed
		if (mayHaveHoles || confirms(d.Range)) && slices.ContainsFunc(f.anchorsOf(d, trusted), isLinked) {
			d.State = moldcast.Proved
			f.w.SettleDoubt(d)
			f.Proved = append(f.Proved, d)
		}
	}
	var doubted moldcast.Set
	for _, r := range doubts {
		doubted.Add(r)
	}
	for _, r := range subtract(f.delivered.Ranges(), &doubted) {
		f.proof.Messages.Add(r)
	}
	if archive, ok := src.(*archiveSource); ok && confirms(v.Extent()) {
		ourEnd, hasEnded := v.Ended()
		theirEnd, _ := archive.view.Ended()
		hasUnsequenced := v.Info().Unsequenced+archive.view.Info().Unsequenced > 0 // They cannot be compared.
		f.proof.All = f.proof.All || hasEnded && ourEnd == theirEnd && !hasUnsequenced
	}
}

// noteJoin records an unchecked join before a piece is stored in a hole, unless the source
// is known to hold this take there. Two takes may begin with the same messages. So it must
// have matched a message above the hole, or else the one below it, on the same day.
func (f *filler) noteJoin(hole moldcast.Hole) {
	held := f.w.View().Coverage()
	join := moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: withNeighbours(hole.Range, held)}
	if len(held) == 0 {
		join.Reason = moldcast.Replaced
	}
	matchesAbove := f.matched > hole.Range.Next
	matchesBelow := f.matched > join.Range.First
	isOtherDay := f.matchedTime != 0 && hole.Before != 0 && time.Duration(f.matchedTime-hole.Before).Abs() >= arbiter.NewDay
	// At the end of a recording, no source can offer more than the lower side.
	isOnlyBeginning := f.matched <= arbiter.CommonBeginning && join.Range.Next > hole.Range.Next
	if !matchesAbove && (!matchesBelow || isOtherDay || isOnlyBeginning) {
		f.addJoin(join)
	}
}

func (f *filler) addJoin(join moldcast.Doubt) {
	f.w.AddDoubt(join)
	f.ownJoins[join.Range] = true
}

// doubtUnlinked precedes the storing of pieces. The source and the recording may each hold another take
// beyond a doubt. If those cut a piece off from the compared messages, its whole hole is in doubt.
func (f *filler) doubtUnlinked(src source, pieces []moldcast.Piece) {
	doubts := src.Doubts() // A server declares more with each answer.
	if len(doubts)+len(f.joins) == 0 {
		return
	}
	var supplied moldcast.Set
	for _, p := range pieces {
		supplied.Add(p.Range())
	}
	compared := subtract(f.delivered.Ranges(), &f.stored)
	for _, r := range supplied.Ranges() {
		hole := moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: withNeighbours(r, f.before)}
		links := slices.DeleteFunc(neighboursOf(r, compared), func(equal moldcast.Range) bool { return overlapsAny(doubts, equal.Span(r)) })
		holds := func(equal moldcast.Range) bool { return !f.hasJoinBetween(r, equal) }
		switch {
		case len(links) == 0 && len(doubts) > 0:
			f.addJoin(hole)
		case len(links) > 0 && !slices.ContainsFunc(links, holds):
			if hole.Range.First == r.First {
				hole.Range.First = max(f.w.Floor(), 1) // One doubt covers all steps before a late join.
			}
			f.w.AddDoubt(hole) // The same source may still prove it with a message that is in no doubt.
		}
	}
}

// hasJoinBetween reports whether an open join separates the new messages r from a compared one.
// A join that includes r has them in doubt already.
func (f *filler) hasJoinBetween(r, equal moldcast.Range) bool {
	way := equal.Span(r)
	return slices.ContainsFunc(f.joins, func(d moldcast.Doubt) bool {
		shared := way.Intersect(d.Range)
		isOnOneSide := d.Reason == moldcast.Skipped && shared.Len() == 1
		return !shared.Empty() && !isOnOneSide && !d.Range.Includes(r)
	})
}

// neighboursOf returns the nearest message of held below r, and above it. Each may be missing.
func neighboursOf(r moldcast.Range, held []moldcast.Range) (nearest []moldcast.Range) {
	below := sort.Search(len(held), func(i int) bool { return held[i].First >= r.First }) - 1
	if below >= 0 {
		next := min(held[below].Next, r.First)
		nearest = append(nearest, moldcast.Range{First: next - 1, Next: next})
	}
	above := sort.Search(len(held), func(i int) bool { return held[i].Next > r.Next })
	if above < len(held) {
		first := max(held[above].First, r.Next)
		nearest = append(nearest, moldcast.Range{First: first, Next: first + 1})
	}
	return nearest
}

// withNeighbours widens r to the nearest messages of held.
func withNeighbours(r moldcast.Range, held []moldcast.Range) moldcast.Range {
	for _, neighbour := range neighboursOf(r, held) {
		r = r.Span(neighbour)
	}
	return r
}

// findEnd learns from a source what follows the last known message, if a loss of unknown
// size or a deleted file may have hidden that.
func (f *filler) findEnd(ctx context.Context, src source) error {
	v := f.w.View()
	_, isFileLost := f.found.Needs()
	if !isFileLost && !slices.ContainsFunc(v.Info().Doubts, isLoss) {
		return nil
	}
	last := lastOf(v.Coverage(), src.Edge())
	archive, isArchive := src.(*archiveSource)
	if last.Empty() && isArchive && v.Feed().Name == moldcast.DefaultFeed {
		f.adoptEnd(archive) // The fill records that nothing could be compared.
		return nil
	}
	edge := intersect([]moldcast.Range{last}, src.Coverage())
	if len(edge) == 0 {
		return nil
	}
	if err := src.Reach(ctx, edge, nil); err != nil {
		return err
	}
	if _, err := f.compare(ctx, src, edge, 0); err != nil || !f.delivered.Contains(last.Next-1) {
		return err
	}
	if isArchive {
		f.adoptEnd(archive)
		return nil
	}
	return f.extendForwards(ctx, src)
}

func isLoss(d moldcast.Doubt) bool { return !d.IsJoin() && d.Reason != moldcast.Unexplained }

// lastOf returns the highest messages of some ranges, at most so many.
func lastOf(ranges []moldcast.Range, most uint64) moldcast.Range {
	if len(ranges) == 0 {
		return moldcast.Range{}
	}
	last := ranges[len(ranges)-1]
	last.First = last.Next - moldcast.Seq(min(last.Len(), most))
	return last
}

// adoptEnd makes the further messages of an archive holes. A loss ends if that archive has
// seen the end, or has received a message after the loss.
func (f *filler) adoptEnd(src *archiveSource) {
	ours, theirs := f.w.View().Info(), src.view.Info()
	extent := src.view.Extent()
	if ours.HeadSeq == 0 {
		f.w.Start(extent.First)
	}
	f.w.Expect(extent.Next)
	if overlapsAny(src.Doubts(), moldcast.Range{First: max(ours.HeadSeq, 2) - 1, Next: extent.Next + 1}) {
		return
	}
	var last moldcast.Stamp
	if theirs.LastTime != nil {
		last = moldcast.StampOf(*theirs.LastTime)
	}
	end, hasEnded := src.view.Ended()
	if hasEnded && end >= f.w.View().Extent().Next {
		f.w.Mark(moldcast.Mark{Kind: moldcast.End, Next: end, Stamp: last, Line: moldcast.AnswerLine})
	}
	for _, d := range ours.Doubts {
		if isLoss(d) && (hasEnded || last > d.Time) {
			d.State = moldcast.Proved
			f.w.SettleDoubt(d)
			f.Proved = append(f.Proved, d)
		}
	}
}

// extendForwards stores the messages of a server that follow the head. A server does not say
// where it ends, so the loss stays open.
func (f *filler) extendForwards(ctx context.Context, src source) error {
	held := f.w.Held()
	if held.Ended || lastOf(f.w.View().Coverage(), 1).Next != held.Head {
		return nil
	}
	for next := held.Head; ; next += stepMessages {
		var pieces []moldcast.Piece
		step := moldcast.Range{First: next, Next: next + stepMessages}
		err := src.Fetch(ctx, []moldcast.Range{step}, func(p moldcast.Piece) error {
			p.Time = held.HeadTime
			pieces = append(pieces, clonePiece(p))
			return nil
		})
		if err != nil {
			return err
		}
		slices.SortFunc(pieces, func(a, b moldcast.Piece) int { return cmp.Compare(a.First, b.First) })
		if err := f.store(ctx, src, pieces); err != nil || !f.delivered.Contains(step.Next-1) {
			return err
		}
	}
}

func overlapsAny(ranges []moldcast.Range, r moldcast.Range) bool {
	return slices.ContainsFunc(ranges, r.Overlaps)
}

// subtract returns the parts of some ranges that are not in s.
func subtract(ranges []moldcast.Range, s *moldcast.Set) (rest []moldcast.Range) {
	for _, r := range ranges {
		rest = append(rest, s.Missing(r)...)
	}
	return rest
}
