package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// This file learns from a source where a take ends, and what that site has seen of it.

// findEnd learns what follows the last known message. A server that does not say where it ends gets
// requests as long as it sends more. Those for a venue's feed cost quota, so they need a known loss.
func (f *filler) findEnd(ctx context.Context) error {
	v := f.w.View()
	_, isFileLost := f.found.Needs()
	hasLoss := isFileLost || slices.ContainsFunc(v.Info().Doubts, isLoss)
	_, hasEnded := v.Ended()
	isDefault := v.Feed().Name == moldcast.DefaultFeed
	isFinal := !f.w.MayExtend() || hasEnded && !hasLoss
	if isFinal && !f.isListed() {
		return nil
	}
	theirs := f.src.Describe(ctx)
	if theirs == nil {
		if isDefault || hasLoss {
			return f.extendForwards(ctx)
		}
		return nil
	}
	if !f.isListed() && theirs.Extent.Next < f.held.Bounds().Next {
		return nil
	}
	hasLast, err := f.compareLast(ctx)
	f.isSameTake = f.isSameTake || hasLast
	// Without a stored message, the fill records that nothing could be compared.
	isReplaced := hasLoss && f.held.Len() == 0 && isDefault
	if !isFinal && (f.isSameTake || isReplaced) {
		f.adoptEnd(theirs)
	}
	return err
}

// compareLast reports whether the source has the highest message that both may hold, from the same day.
func (f *filler) compareLast(ctx context.Context) (bool, error) {
	last := lastOf(intersect(f.src.Coverage(), f.held), f.src.Edge())
	if err := f.compare(ctx, []moldcast.Range{last}, nil); err != nil {
		return false, err
	}
	if areOfTwoDays(f.lastTime, pieceAt(f.w.View(), last.Next-1).Time) && !f.isListed() {
		f.log.Warn("the source has received the last messages on another day, so its later ones are not fetched", "recording", f.w.Ref(), "source", f.src.Name())
		return false, nil
	}
	return f.delivered.Contains(last.Next - 1), nil
}

func isLoss(d moldcast.Doubt) bool { return !d.IsDiscontinuity() && d.Reason != moldcast.Unexplained }

// adoptEnd makes the further messages of a source holes. A loss ends if that source has seen
// the end, or has received a packet after the loss. A stream without a list does not show its own losses.
func (f *filler) adoptEnd(theirs *listing.Recording) {
	ours := f.w.View().Info()
	if ours.HeadSeq == 0 {
		f.w.Start(theirs.Extent.First)
	}
	f.w.Expect(theirs.Extent.Next)
	if !theirs.Declared(moldcast.Range{First: min(ours.HeadSeq, theirs.Extent.Next), Next: theirs.Extent.Next}.Widen()).Empty() {
		return
	}
	hasEnded := theirs.End == theirs.Extent.Next && theirs.End >= f.w.View().Extent().Next
	if hasEnded {
		f.addEnd(theirs.End, theirs.To)
	}
	showsLosses := theirs.Take != 0
	for _, d := range ours.Doubts {
		if isLoss(d) && showsLosses && (hasEnded || theirs.To > d.Time) {
			f.settle(d)
		}
	}
}

// addEnd stores a fetched End of Session. The time may be 0.
func (f *filler) addEnd(next moldcast.Seq, at moldcast.Stamp) {
	last := f.w.View().Activity().LastTime
	f.w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: next, Stamp: max(at, last), Line: moldcast.AnswerLine})
}

// noteEndMessage ends the session if its last message says so.
func (f *filler) noteEndMessage() {
	v := f.w.View()
	last := pieceAt(v, v.Extent().Next-1)
	if _, hasEnded := v.Ended(); !hasEnded && feed.EndsSession(v.Feed().Name, last.Msgs) {
		f.addEnd(v.Extent().Next, 0)
	}
}

// adoptEvidence stores what a listed source has seen of our take, because a verdict may need that to prove the hours.
func (f *filler) adoptEvidence(ctx context.Context) error {
	if !f.isListed() {
		return nil
	}
	v := f.w.View()
	ours, theirs := f.pair.ours, f.pair.theirs
	if lacking := (moldcast.Range{First: v.Extent().Next, Next: theirs.Extent.Next}); !lacking.Empty() {
		return fmt.Errorf("the messages %v of %s were not fetched, because the lines still deliver, or no common message shows their take", lacking, f.src.Name())
	}
	if !f.isSameTake {
		return nil
	}
	isPeer := theirs.View == nil
	if known := min(ours.Extent.First, theirs.Extent.First); f.beginning.IsOptional && isPeer && known > v.Extent().First {
		f.w.JoinAt(known)
	}
	seen := theirs.Witness
	if relay := f.relay(); relay != nil {
		seen.Packets = slices.Concat(seen.Packets, relay.Packets)
		seen.Watched = slices.Concat(seen.Watched, relay.Watched)
		seen.Repeated = slices.Concat(seen.Repeated, relay.Repeated)
	}
	w := store.Witness{Source: f.src.Name(), Packets: f.newPackets(seen.Packets)}

	// The running times of the source show that the venue has sent nothing but the messages that the source knows.
	// So they are evidence for us only if we know of all those. If we know of later ones, they count only until its last message.
	if v.Extent().Includes(theirs.Extent) {
		valid := store.Times{To: store.Forever}
		if theirs.Extent.Next < v.Extent().Next {
			valid.To = lastMessageTime(seen.Packets)
		}
		var watched, repeated store.TimeSet
		watched.Add(seen.Watched...)
		repeated.Add(ours.Repeated...)
		w.Repeated = only(seen.Repeated, repeated.Lacks)

		// If its packets have other times than ours, its clock may differ. A time that we seem to have watched too may then be one of our outages.
		mayHaveOtherClock := len(w.Packets) > 0
		w.Watched = only(watched.Within(valid), func(t store.Times) bool { return mayHaveOtherClock || store.Watched(v).Lacks(t) })
	}
	if len(w.Packets)+len(w.Watched)+len(w.Repeated) == 0 {
		return nil
	}
	if err := f.storeOffsets(ctx, true); err != nil { // Without it, these times would be trusted as they are.
		return err
	}
	f.w.AddWitness(w)
	return nil
}

func lastMessageTime(packets []store.Sighting) (last moldcast.Stamp) {
	for _, s := range packets {
		if !s.Seqs().Empty() {
			last = max(last, s.Time)
		}
	}
	return last
}

// newPackets returns those packets of the listed source that lie within our numbers, and add something to ours.
//
// A packet that we have received at the same time adds nothing, except at a change of take whose other side we have missed.
// The clock of the source then links both takes alone, so the link holds even if our clock steps on that day.
func (f *filler) newPackets(listed []store.Sighting) []store.Sighting {
	v := f.w.View()
	ours, theirs := f.pair.ours, f.pair.theirs
	within := v.Extent().Intersect(theirs.Extent)
	witnessed := store.Witnessed(v).Packets
	return slices.DeleteFunc(slices.Clone(listed), func(s store.Sighting) bool {
		isInDoubt := s.Time <= f.pair.since || !theirs.Declared(s.Seqs().Widen()).Empty()
		isStored := hasSamePacket(witnessed, s) || f.hadPacket(s)
		addsNothing := hasSamePacket(ours.Packets, s) && !f.pair.isAtMissedChange
		return !within.Includes(s.Seqs()) || isInDoubt || isStored || addsNothing
	})
}

// hadPacket reports whether we had a packet with exactly this time before. The source may have copied it from us.
func (f *filler) hadPacket(s store.Sighting) bool {
	hadMessage := hasExactly(f.w.View(), s) && !f.stored.Overlaps(s.Seqs())
	return hadMessage || slices.Contains(f.pair.ours.Packets, s)
}

// hasExactly reports whether a recording has a packet of a line with the same messages, and the same time to the nanosecond.
func hasExactly(v *store.View, s store.Sighting) bool {
	p := pieceAt(v, s.First)
	return p.Range() == s.Seqs() && p.Time == s.Time && p.Flags&moldcast.Repaired == 0
}

// hasSamePacket reports whether a list has a packet that another site has seen at about the same time.
func hasSamePacket(list []store.Sighting, other store.Sighting) bool {
	return slices.ContainsFunc(list, func(s store.Sighting) bool {
		apart := time.Duration(s.Time - other.Time).Abs()
		s.Time = other.Time
		return s == other && apart < continuity.ReorderWindow
	})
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
	// A running session grows during the repair. So the last turn begins when less than one turn is left.
	for isBehind := true; isBehind; {
		from := f.held.Bounds().Next
		if isDone, err := f.extendFor(ctx, turnTime, held.HeadTime); isDone {
			return err
		}
		if err := f.fillHoles(ctx); err != nil {
			return err
		}
		next := f.held.Bounds().Next
		isBehind, err = f.sourceHas(ctx, next+(next-from))
		if err != nil {
			return err
		}
	}
	isDone, err := f.extendFor(ctx, 2*turnTime, held.HeadTime)
	if !isDone {
		f.log.Warn("the session still runs; repair it again after its end", "recording", f.w.Ref())
	}
	return err
}

// turnTime is much longer than a request waits for a message that the server lacks.
const turnTime = 5 * time.Second

// extendFor stores further messages with the time at. It is done if the server ends or fails within the limit.
func (f *filler) extendFor(ctx context.Context, limit time.Duration, at moldcast.Stamp) (isDone bool, _ error) {
	turn, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for next := f.held.Bounds().Next; ; next += stepMessages {
		step := moldcast.Hole{Range: moldcast.Range{First: next, Next: next + stepMessages}, Before: at}
		err := f.fill(turn, []moldcast.Hole{step})
		if errors.Is(err, context.DeadlineExceeded) {
			return false, nil
		}
		if err != nil || !f.held.Contains(step.Range.Next-1) {
			return true, err
		}
	}
}

// sourceHas requests one message, and does not store it.
func (f *filler) sourceHas(ctx context.Context, q moldcast.Seq) (has bool, err error) {
	err = f.src.Fetch(ctx, query{want: []moldcast.Range{moldcast.Only(q)}}, func(answer) error {
		has = true
		return nil
	})
	return has, err
}
