package repair

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// If a capture stops early, its recording has no hole: nothing shows that further messages exist. This file learns from a
// source where the take really ends. The missing messages then become an ordinary hole, which the filler fills.
//
// Later numbers may also be those of another take, which a restart of the sender has begun. So the source is normally believed
// only if it has our last messages too. An archive or a peer says where it ends. A request server does not, so it gets requests
// for as long as it answers.
//
// A source is paired if it is a recording from the list of another site, which was matched with ours beforehand. f.pair then
// describes both recordings. "Loss" here means a doubt that packets were lost whose numbers nobody has seen.
//
// The filler completes one recording, which holds one take: one run of a sender's numbers. f.w writes that recording, f.held has
// its stored messages, and f.src is the source in use. f.compare checks stored messages against the source, and adds the equal
// ones to f.confirmed. This file leaves its result in the recording: f.w.Expect(n) says that the messages below n exist.
//
// A listing.Recording describes either side. Its Extent has the messages that should be stored, Held those that are, and From
// and To are the times of its first and last packet. Declared returns its possible restarts between the messages of a range,
// so the callers Widen a range by one message at each end to include its edges.

// findEnd learns what follows the last known message. Blind requests to a venue's server cost quota, so they need a known
// loss.
func (f *filler) findEnd(ctx context.Context) error {
	v := f.w.View()
	_, isFileLost := f.verified.Needs() // according to the verification before the repair
	hasLoss := isFileLost || slices.ContainsFunc(v.Info().Doubts, isLoss)
	if err := f.withdrawEarlyEnd(ctx); err != nil {
		return err
	}
	_, hasEnded := f.w.View().Ended()
	isPlainMold := v.Feed().Name == moldcast.DefaultFeed
	// The repair must not move the end while a capture still receives the take, or after an End of Session without a loss.
	isFinal := !f.w.MayExtend() || hasEnded && !hasLoss
	if isFinal && !f.isPaired() {
		return nil
	}
	theirs := f.src.Describe(ctx)
	if theirs == nil { // The source does not say where it ends.
		if (isPlainMold || hasLoss) && f.isNewestTake() { // A later recording may be the continuation, and then has those messages too.
			return f.extendForwards(ctx)
		}
		return nil
	}
	if !f.isPaired() && theirs.Extent.Next < f.held.Bounds().Next {
		return nil // It ends before our last message.
	}
	hasLast, err := f.compareLast(ctx)
	f.isSameTake = f.isSameTake || hasLast
	// If we have lost all messages, none can be compared. The source is used anyway, and its messages are stored with a doubt.
	// But a later recording may be the take of that source, and would then have the same messages.
	isReplaced := hasLoss && f.held.Len() == 0 && isPlainMold && f.isNewestTake()
	if !isFinal && (f.isSameTake || isReplaced || f.pair.beginsAboveOurs()) {
		f.adoptEnd(theirs)
	}
	return err
}

// beginsAboveOurs reports whether the other site holds only later messages of our session, so that none can be compared.
// Its messages are then stored with a doubt, like those that our own lines deliver after an outage.
func (p pair) beginsAboveOurs() bool {
	if !p.hasOneNameAndGroup() || len(p.ours.Held) == 0 || len(p.theirs.Held) == 0 {
		return false
	}
	return p.theirs.To > p.ours.To && p.theirs.Extent.First >= p.ours.Extent.Next
}

// withdrawEarlyEnd cancels our End of Session if the source shows that the same take has continued after it.
func (f *filler) withdrawEarlyEnd(ctx context.Context) error {
	end, hasEnded := f.w.View().Ended()
	if !hasEnded || !f.w.MayExtend() || !f.continuesAfter(ctx, end) {
		return nil
	}
	hasLast, err := f.compareLast(ctx)
	if hasLast {
		f.w.Withdraw()
		f.w.Expect(end) // Withdraw forgets the numbers that the end has announced, but those messages exist.
	}
	if errors.Is(err, errOtherTake) { // That is expected after an end.
		return nil
	}
	return err
}

// continuesAfter reports whether the source has numbers beyond our end, and these may be of our take.
// If we have received a later take, they are of that one, unless a list rules out a restart.
// A request server does not say where it ends, and gets no request beyond the end that its sender has announced.
func (f *filler) continuesAfter(ctx context.Context, end moldcast.Seq) bool {
	isNewest := f.isNewestTake()
	if f.isPaired() {
		theirs := f.pair.theirs
		mayHaveRestarted := !theirs.Declared(moldcast.Only(end).Widen()).Empty()
		isOfSameTime := overlap(f.pair.ours, theirs) >= -skew // A negative overlap is a pause, and the two clocks may differ by skew.
		return theirs.Extent.Next > end && isOfSameTime && (isNewest || !mayHaveRestarted)
	}
	if !isNewest {
		return false
	}
	theirs := f.src.Describe(ctx)
	return theirs != nil && theirs.Extent.Next > end
}

// compareLast reports whether the source has the highest message that both may hold, from the same day.
func (f *filler) compareLast(ctx context.Context) (bool, error) {
	last := lastOf(intersect(f.src.Coverage(), f.held), f.src.Edge())
	if err := f.compare(ctx, []moldcast.Range{last}, nil); err != nil {
		return false, err
	}
	if areOfTwoDays(f.theirLastTime, pieceAt(f.w.View(), last.Next-1).Time) && !f.isPaired() {
		f.log.Warn("the supplier has received the last messages on another day, so its later ones are not fetched", "recording", f.w.Ref(), "supplier", f.src.Name())
		return false, nil
	}
	return f.confirmed.Contains(last.Next - 1), nil
}

// isLoss reports whether d is a loss that a source may explain. Unexplained is none: it records files that a person has
// accepted.
func isLoss(d moldcast.Doubt) bool {
	return !d.IsDiscontinuity() && !d.ConcernsStrays() && d.Reason != moldcast.Unexplained
}

// adoptEnd turns the further messages of a source into a hole, and copies its End of Session.
//
// It also settles our losses of unknown size, if the source has seen the end, or has received a packet after the loss, or if
// its next take explains the loss. A recovery stream without a list settles none, because it does not show its own losses.
func (f *filler) adoptEnd(theirs *listing.Recording) {
	ours := f.w.View().Info()
	if ours.HeadSeq == 0 { // We know no number of this take yet.
		f.w.Start(theirs.Extent.First)
	}
	f.w.Expect(theirs.Extent.Next)
	further := moldcast.Range{First: min(ours.HeadSeq, theirs.Extent.Next), Next: theirs.Extent.Next}
	if mayHaveRestarted := !theirs.Declared(further.Widen()).Empty(); mayHaveRestarted {
		return // The end of the source may be that of a later take, so it says nothing about ours.
	}
	hasEnded := theirs.End == theirs.Extent.Next && theirs.End >= f.w.View().Extent().Next
	if hasEnded {
		f.addEnd(theirs.End, theirs.To)
	}
	showsLosses := theirs.Take != 0 // Only a source with a list sets the take.
	for _, d := range ours.Doubts {
		isExplained := hasEnded || theirs.To > d.Time || f.pair.wasOfSuccessor(d)
		if isLoss(d) && showsLosses && isExplained {
			f.settle(d)
		}
	}
}

// wasOfSuccessor reports whether the packets that d has lost belonged to the next take, and so are not missing from ours. A
// capture holds back packets whose take is undecided, and loses them if it is killed. They were of the next take if the other
// site was already receiving that take when they began to wait.
func (p pair) wasOfSuccessor(d moldcast.Doubt) bool {
	wasRunning := func(next store.Times) bool { return next.From <= d.Time && d.Time < next.To }
	return d.Reason == moldcast.Undecided && slices.ContainsFunc(p.successors, wasRunning)
}

// addEnd stores a fetched End of Session. The time may be 0.
func (f *filler) addEnd(next moldcast.Seq, at moldcast.Stamp) {
	last := f.w.View().Activity().LastTime
	f.w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: next, Stamp: max(at, last), Line: moldcast.AnswerLine})
}

// noteEndMessage stores an End of Session if the last message announces the end, as it does in some feeds.
func (f *filler) noteEndMessage() {
	v := f.w.View()
	last := pieceAt(v, v.Extent().Next-1)
	if _, hasEnded := v.Ended(); !hasEnded && feed.EndsSession(v.Feed().Name, last.Msgs) {
		f.addEnd(v.Extent().Next, 0)
	}
}

// extendForwards stores the messages of a request server that follow our last one. That server does not say
// where the take ends, so a loss stays open.
func (f *filler) extendForwards(ctx context.Context) error {
	held := f.w.View().Held()
	endsWithHole := f.held.Bounds().Next != held.HighWaterMark
	if held.Ended || endsWithHole {
		return nil
	}
	hasLast, err := f.compareLast(ctx)
	if !hasLast {
		return err
	}
	// A running session grows during the repair, so the repair must not follow it for ever. It works in turns, and begins the
	// last one when the server is ahead by less than one turn has fetched.
	for isBehind := true; isBehind; {
		from := f.held.Bounds().Next
		if isDone, err := f.extendFor(ctx, turnTime, held.HeadTime); isDone {
			return err
		}
		if err := f.fillHoles(ctx); err != nil {
			return err
		}
		next := f.held.Bounds().Next
		isBehind, err = f.sourceHas(ctx, next+(next-from)) // This turn has fetched next-from messages.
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

// turnTime is the length of one turn of extendForwards. It is much longer than a request waits for a message that the server
// lacks, so a turn can notice that the server has no more.
const turnTime = 5 * time.Second

// extendFor stores the messages after the head, with the time at, for at most the limit. It is done if the server has no more,
// or fails.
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
