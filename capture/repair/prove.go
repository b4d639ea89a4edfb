package repair

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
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
	for _, d := range joins {
		wanted.Add(d.Range)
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

// noteProof uses the messages that a source has delivered.
func (f *filler) noteProof(src source, joins []moldcast.Doubt) {
	v := f.w.View()
	doubts := src.Doubts()
	confirms := func(r moldcast.Range) bool {
		r = r.Intersect(v.Extent()) // One side may be pruned, or only announced.
		return !r.Empty() && len(f.delivered.Missing(r)) == 0 && !overlapsAny(doubts, r)
	}
	for _, d := range joins {
		if confirms(d.Range) {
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
// have matched the message below the hole, or a higher one. It reports whether the source doubts the hole.
func (f *filler) noteJoin(src source, hole moldcast.Range) bool {
	held := f.w.View().Coverage()
	above := sort.Search(len(held), func(i int) bool { return held[i].First >= hole.Next })
	join := moldcast.Doubt{Reason: moldcast.Source, Range: hole}
	if above > 0 {
		join.Range.First = min(hole.First, held[above-1].Next-1)
	}
	if above < len(held) {
		join.Range.Next = held[above].First + 1
	}
	isInherited := overlapsAny(src.Doubts(), hole)
	if isInherited {
		join.Reason = moldcast.Unconfirmed
	}
	if len(held) == 0 {
		join.Reason = moldcast.Replaced
	}
	isMatched := f.matched > 0 && f.matched > join.Range.First
	if !isMatched || isInherited {
		f.w.AddDoubt(join)
		f.ownJoins[join.Range] = true
	}
	return isInherited
}

// declaresDoubt reports whether a server has declared a doubt in r so far. The doubts
// of an archive are known from the start, and cost more to list.
func declaresDoubt(src source, r moldcast.Range) bool {
	_, isArchive := src.(*archiveSource)
	return !isArchive && overlapsAny(src.Doubts(), r)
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
		if n := len(pieces); n > 0 && overlapsAny(src.Doubts(), step) {
			f.w.AddDoubt(moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: moldcast.Range{First: held.Head - 1, Next: pieces[n-1].Range().Next}})
		}
		if err := f.store(ctx, src, pieces); err != nil || !f.delivered.Contains(step.Next-1) {
			return err
		}
	}
}

func overlapsAny(ranges []moldcast.Range, r moldcast.Range) bool {
	return slices.ContainsFunc(ranges, func(o moldcast.Range) bool { return !o.Intersect(r).Empty() })
}

// subtract returns the parts of some ranges that are not in s.
func subtract(ranges []moldcast.Range, s *moldcast.Set) (rest []moldcast.Range) {
	for _, r := range ranges {
		rest = append(rest, s.Missing(r)...)
	}
	return rest
}
