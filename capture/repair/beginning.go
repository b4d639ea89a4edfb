package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/restore"
)

// This file fetches the messages before a late join. A capture that began with message 500 has no hole, but a source may still
// have 1..499. These have a stored neighbour on one side only, so the source must match all of our first messages.
// Otherwise it may hold another take, in which a restarted sender has used the same numbers.
//
// They are stored backwards, from 499 down to 1, in steps. So the recording has no hole at any time, wherever the source ends
// or the repair is killed.
//
// A filler completes the recording f.w from one source at a time, f.src. f.held has the messages that the recording has now, and
// f.confirmed those of them that the source has too, with equal bytes. An answer is one reply of the source. The messages that it
// has shown together are known to be of one take. Where no answer spans two neighbours, a doubt about a restart is stored.

// fillBeginning fetches the messages before a late join, unless retention has
// deleted the beginning of the recording.
func (f *filler) fillBeginning(ctx context.Context) {
	info := f.w.View().Info()
	hasJoinedLate := info.NeverRecorded > 0 && info.FirstTime != nil
	if !hasJoinedLate || f.beginning.IsUnwanted {
		return
	}
	if isPruned := f.w.View().Held().Floor > 0; isPruned {
		return
	}
	err := f.extendBackwards(ctx, info)
	if err != nil {
		f.log.Warn("the messages before the late join were not fetched", "recording", f.w.Ref(), "err", err)
	}
	if errors.Is(err, errOtherTake) {
		f.otherTakeErr = err // It fails the repair, unless a later source supplies the beginning.
	}
}

func (f *filler) extendBackwards(ctx context.Context, info store.Info) error {
	joined := moldcast.StampOf(*info.FirstTime)
	if err := f.compareBeginning(ctx, joined); err != nil {
		return err
	}
	for next := info.FirstSeq; next > 1; {
		// A step is the highest run of messages below next that the source has, cut to stepMessages.
		step := lastOf(intersect([]moldcast.Range{{First: 1, Next: next}}, setOf(f.src.Coverage())), stepMessages)
		answers, end, err := f.fetchEnd(ctx, step)
		if err != nil || end.Empty() {
			return err
		}
		if err := f.storeBackwards(answers, moldcast.Hole{Range: end, After: joined}); err != nil {
			return err
		}
		// After a lost answer, the others may not overlap, which leaves a doubt that the sender has restarted between them.
		// It would grow with each further step, so those places are fetched again at once.
		if err := f.showBoundaries(ctx, []moldcast.Range{{First: end.First, Next: next + 1}}); err != nil {
			return err
		}
		next = end.First
	}
	return nil
}

// compareBeginning fails unless the source has our first messages, with equal bytes. f.src.Edge says how many are compared.
// The argument joined is the time of our first message.
func (f *filler) compareBeginning(ctx context.Context, joined moldcast.Stamp) error {
	var edge moldcast.Set
	for _, r := range intersect(f.src.Coverage(), f.held) {
		edge.Add(moldcast.Range{First: r.First, Next: r.First + moldcast.Seq(min(r.Len(), f.src.Edge()-edge.Count()))})
	}
	if edge.Count() == 0 {
		return f.checkOwnPast(joined)
	}
	if err := f.compare(ctx, edge.Ranges(), nil); err != nil {
		return err
	}
	if archive, ok := f.src.(*archiveSource); ok { // Equal messages that it has received on another day count as another take.
		if err := archive.checkDay(edge.Bounds().First, joined); err != nil {
			return err
		}
	}
	if same := setOf(intersect(edge.Ranges(), &f.confirmed)).Count(); same < edge.Count() {
		return fmt.Errorf("%s has only %d of the first %d stored messages, so it cannot be compared", f.src.Name(), same, edge.Count())
	}
	return nil
}

// checkOwnPast refuses a source that has none of our messages to compare. The exception is a backup of this same archive whose
// messages all precede ours, as after our disk has gone back in time. If our capture had still had those messages, it would
// have continued their recording, with the same doubt about the gap that they get now.
func (f *filler) checkOwnPast(joined moldcast.Stamp) error {
	archive, isArchive := f.src.(*archiveSource)
	theirs := setOf(f.src.Coverage()).Bounds()
	if !isArchive || theirs.Next > f.held.Bounds().First || !restore.IsOwnPast(f.w.View(), archive.View) {
		return fmt.Errorf("%s has none of the stored messages, so it cannot be compared", f.src.Name())
	}
	return archive.checkDay(theirs.Next-1, joined)
}

// fetchEnd fetches a step. It returns the answers, and the longest range at the upper end of the step that they cover without
// a gap.
func (f *filler) fetchEnd(ctx context.Context, step moldcast.Range) (answers []answer, end moldcast.Range, err error) {
	lacking := setOf([]moldcast.Range{step})
	var lowest moldcast.Range // the packet with the first message of the step
	err = f.src.Fetch(ctx, query{want: []moldcast.Range{step}, stored: f.held.Bounds()}, func(a answer) error {
		answers = append(answers, a)
		for _, p := range a.pieces {
			lacking.Remove(p.Range())
			if p.Range().Contains(step.First) {
				lowest = p.Range()
			}
		}
		return f.checkEqual(a.pieces, f.held)
	})
	end = moldcast.Range{First: max(step.First, lacking.Bounds().Next), Next: step.Next}
	if step.First > 1 && lowest.Next < step.Next {
		// The step may have cut its lowest packet, so the next step fetches that whole.
		end.First = max(end.First, lowest.Next)
	}
	return answers, end, err
}

// storeBackwards stores the messages just before the recording. A crash creates no hole,
// because the highest piece is stored first. The seal restores the order.
func (f *filler) storeBackwards(answers []answer, before moldcast.Hole) error {
	to := newTarget([]moldcast.Hole{before})
	f.admit(before.Range, to, continuity.Shown{}) // No answer counts yet, so the whole range is in doubt until noteShown.
	slices.SortFunc(answers, func(a, b answer) int { return cmp.Compare(b.shown.Next, a.shown.Next) })
	for _, a := range answers {
		slices.Reverse(a.pieces)
	}
	if err := f.storeAnswers(answers, to); err != nil {
		return err
	}
	for _, a := range answers { // An answer may continue one that was stored after it.
		f.noteShown(a)
	}
	return nil
}
