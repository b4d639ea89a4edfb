package repair

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// findEnd learns from the source what follows the last known message. While a capture receives
// the session, its lines show that. A venue's server is only asked after a known loss, because of its quota.
func (f *filler) findEnd(ctx context.Context) error {
	w, isLocal := f.w.(local)
	_, isFileLost := f.found.Needs()
	hasLoss := isFileLost || slices.ContainsFunc(f.w.View().Info().Doubts, isLoss)
	_, hasEnded := f.w.View().Ended()
	if !isLocal || hasEnded && !hasLoss {
		return nil
	}
	switch src := f.src.(type) {
	case *archiveSource:
		hasLast, err := f.compareLast(ctx)
		// Without a stored message, the fill records that nothing could be compared.
		if hasLast || f.held.Len() == 0 && w.View().Feed().Name == moldcast.DefaultFeed {
			f.adoptEnd(w, src)
		}
		return err
	case *server:
		if src.stream() {
			return f.adoptHead(ctx, w, src)
		}
	case *venue:
		if !hasLoss {
			return nil
		}
	}
	return f.extendForwards(ctx, w)
}

// compareLast reports whether the source has our highest messages.
func (f *filler) compareLast(ctx context.Context) (bool, error) {
	last := lastOf(f.held.Ranges(), f.src.Edge())
	if last.Empty() {
		return false, nil
	}
	if err := f.compare(ctx, []moldcast.Range{last}, nil); err != nil {
		return false, err
	}
	return f.delivered.Contains(last.Next - 1), nil
}

func isLoss(d moldcast.Doubt) bool { return !d.IsJoin() && d.Reason != moldcast.Unexplained }

// adoptEnd makes the further messages of an archive holes. A loss ends if that archive has
// seen the end, or has received a message after the loss.
func (f *filler) adoptEnd(w local, src *archiveSource) {
	ours, theirs := f.w.View().Info(), src.view.Info()
	extent := src.view.Extent()
	if ours.HeadSeq == 0 {
		w.Start(extent.First)
	}
	w.Expect(extent.Next)
	if !src.declared(widen(moldcast.Range{First: ours.HeadSeq, Next: extent.Next})).Empty() {
		return
	}
	var last moldcast.Stamp
	if theirs.LastTime != nil {
		last = moldcast.StampOf(*theirs.LastTime)
	}
	end, hasEnded := src.view.Ended()
	if hasEnded && end >= f.w.View().Extent().Next {
		w.Mark(moldcast.Mark{Kind: moldcast.End, Next: end, Stamp: last, Line: moldcast.AnswerLine})
	}
	for _, d := range ours.Doubts {
		if isLoss(d) && (hasEnded || last > d.Time) {
			f.settle(d)
		}
	}
}

// adoptHead makes the further messages of a stream holes, and stores its End of Session. A loss stays open.
func (f *filler) adoptHead(ctx context.Context, w local, src *server) error {
	head, hasEnded := src.head(ctx)
	held := w.Held()
	if head < held.Head {
		return nil
	}
	hasLast, err := f.compareLast(ctx)
	if !hasLast {
		return err
	}
	w.Expect(head)
	if hasEnded {
		w.Mark(moldcast.Mark{Kind: moldcast.End, Next: head, Stamp: held.HeadTime, Line: moldcast.AnswerLine})
	}
	return nil
}

// extendForwards stores the messages of a request server that follow the head. It does not say
// where it ends, so a loss stays open.
func (f *filler) extendForwards(ctx context.Context, w local) error {
	held := w.Held()
	if held.Ended || f.held.Bounds().Next != held.Head {
		return nil
	}
	hasLast, err := f.compareLast(ctx)
	if !hasLast {
		return err
	}
	for next := held.Head; ; next += stepMessages {
		step := moldcast.Hole{Range: moldcast.Range{First: next, Next: next + stepMessages}, Before: held.HeadTime}
		if err := f.fill(ctx, []moldcast.Hole{step}); err != nil || !f.held.Contains(step.Range.Next-1) {
			return err
		}
	}
}
