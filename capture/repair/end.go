package repair

import (
	"cmp"
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// findEnd learns from the source what follows the last known message. Sessions of two days may
// begin alike. So a request server, which has no times, is only asked after a known loss.
func (f *filler) findEnd(ctx context.Context) error {
	v := f.w.View()
	_, isFileLost := f.found.Needs()
	hasLoss := isFileLost || slices.ContainsFunc(v.Info().Doubts, isLoss)
	_, hasEnded := v.Ended()
	if !f.w.MayExtend() || hasEnded && !hasLoss {
		return nil
	}
	if archive, isArchive := f.src.(*archiveSource); isArchive {
		hasLast, err := f.compareLast(ctx)
		// Without a stored message, the fill records that nothing could be compared.
		if hasLast || hasLoss && f.held.Len() == 0 && v.Feed().Name == moldcast.DefaultFeed {
			f.adoptEnd(archive)
		}
		return err
	}
	if s, isServer := f.src.(*server); isServer && s.stream() {
		return f.adoptHead(ctx, s)
	}
	if !hasLoss {
		return nil
	}
	return f.extendForwards(ctx)
}

// compareLast reports whether the source has our highest messages, from the same day.
func (f *filler) compareLast(ctx context.Context) (bool, error) {
	last := lastOf(f.held.Ranges(), f.src.Edge())
	if err := f.compare(ctx, []moldcast.Range{last}, nil); err != nil {
		return false, err
	}
	if areOfTwoDays(f.lastTime, f.w.View().Held().HeadTime) {
		f.log.Warn("the source has received the last messages on another day, so its later ones are not fetched", "recording", f.w.Ref(), "source", f.src.Name())
		return false, nil
	}
	return f.delivered.Contains(last.Next - 1), nil
}

func isLoss(d moldcast.Doubt) bool { return !d.IsDiscontinuity() && d.Reason != moldcast.Unexplained }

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
		f.w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: end, Stamp: last, Line: moldcast.AnswerLine})
	}
	for _, d := range ours.Doubts {
		if isLoss(d) && (hasEnded || last > d.Time) {
			f.settle(d)
		}
	}
}

// adoptHead makes the further messages of a stream holes, and stores its End of Session. A loss stays open.
func (f *filler) adoptHead(ctx context.Context, src *server) error {
	head := src.head(ctx)
	held := f.w.View().Held()
	if head.next < held.Head {
		return nil
	}
	hasLast, err := f.compareLast(ctx)
	if !hasLast {
		return err
	}
	f.w.Expect(head.next)
	if head.hasEnded {
		f.w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: head.next, Stamp: cmp.Or(head.time, held.HeadTime), Line: moldcast.AnswerLine})
	}
	return nil
}

// extendForwards stores the messages of a request server that follow the head. It does not say
// where it ends, so a loss stays open.
func (f *filler) extendForwards(ctx context.Context) error {
	held := f.w.View().Held()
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
