package repair

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// findEnd learns from the source what follows the last known message, if a loss of unknown
// size or a deleted file may have hidden that.
func (f *filler) findEnd(ctx context.Context) error {
	v := f.w.View()
	_, isFileLost := f.found.Needs()
	if !isFileLost && !slices.ContainsFunc(v.Info().Doubts, isLoss) {
		return nil
	}
	last := lastOf(f.held.Ranges(), f.src.Edge())
	archive, isArchive := f.src.(*archiveSource)
	if last.Empty() && isArchive && v.Feed().Name == moldcast.DefaultFeed {
		f.adoptEnd(archive) // The fill records that nothing could be compared.
		return nil
	}
	if err := f.compare(ctx, []moldcast.Range{last}, nil); err != nil || !f.delivered.Contains(last.Next-1) {
		return err
	}
	if isArchive {
		f.adoptEnd(archive)
		return nil
	}
	return f.extendForwards(ctx)
}

func isLoss(d moldcast.Doubt) bool { return !d.IsJoin() && d.Reason != moldcast.Unexplained }

// adoptEnd makes the further messages of an archive holes. A loss ends if that archive has
// seen the end, or has received a message after the loss.
func (f *filler) adoptEnd(src *archiveSource) {
	ours, theirs := f.w.View().Info(), src.view.Info()
	extent := src.view.Extent()
	if ours.HeadSeq == 0 {
		f.w.Start(extent.First)
	}
	f.w.Expect(extent.Next)
	if !src.declared(widen(moldcast.Range{First: ours.HeadSeq, Next: extent.Next})).Empty() {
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
			f.settle(d)
		}
	}
}

// extendForwards stores the messages of a server that follow the head. A server does not say
// where it ends, so the loss stays open.
func (f *filler) extendForwards(ctx context.Context) error {
	held := f.w.Held()
	if held.Ended || f.held.Bounds().Next != held.Head {
		return nil
	}
	for next := held.Head; ; next += stepMessages {
		step := moldcast.Hole{Range: moldcast.Range{First: next, Next: next + stepMessages}, Before: held.HeadTime}
		if err := f.fill(ctx, []moldcast.Hole{step}); err != nil || !f.held.Contains(step.Range.Next-1) {
			return err
		}
	}
}
