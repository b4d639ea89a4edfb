package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

// A pair is one of our recordings and one of another site, with the result of comparing them. Each is meant to hold one take:
// one run of a session's numbers, between two restarts of the sender. A pairing (pairing.go) has a pair for each combination
// that could be the same take. The methods here answer its questions about a single pair.
//
// Equal bytes are the best evidence, but they are not always there or conclusive. The two may have no common number, retention
// may have deleted ours, and different takes often begin alike. The times and the numbers of the packets then decide.
//
// A doubt marks a place where the sender may have restarted, and Declared returns the doubts of a recording within a range.
// Times of two sites may differ by skew because of their clocks, and by up to longestLag because of a slow line.
//
// A listing.Recording describes a recording without its bytes. From and To are the times of its packets, Extent has the numbers
// that it should hold, and Held those that it does hold. End is the number in its End of Session, or 0.
//
// A pair is also a source, which reads theirs. So a filler that gets one knows what the pairing has found.
type pair struct {
	ours, theirs   *listing.Recording
	source                        // reads theirs
	earlierTakeEnd moldcast.Stamp // Their packets up to this time may be of an earlier take that begins alike; see endOfEarlier.

	// Equal and Unequal of the Match span the compared messages that were equal and different.
	compare.Match

	isAtMissedChange  bool // theirs borders on a restart, and we have missed the other side of it
	continuesPruned   bool // theirs continues the take that retention has deleted here; see outlastsPruned
	isContinuedByOurs bool // ours continues the last message of theirs; see hasUnbrokenSeam
	hasGivenWay       bool // the other site has seen theirs end at a confirmed change to its next take

	// sourcesOf sets these.
	originals  []*original   // our mixed or repeated recordings that may have our own packets of their take
	successors []store.Times // when the other site has received the takes after theirs
}

func (p pair) has(r *listing.Recording) bool { return p.ours == r || p.theirs == r }

// hasOneNameAndGroup reports whether both sites have received a session of that name on the same multicast group. It is false for the zero pair.
// If the feed has no names, a site names a take after the day on which it has joined. Receiving at the same time then counts too.
func (p pair) hasOneNameAndGroup() bool {
	if p.theirs == nil {
		return false
	}
	hasOneName := p.ours.Session == p.theirs.Session || overlap(p.ours, p.theirs) > skew
	return hasOneName && p.hasOneGroup()
}

func (p pair) hasOneGroup() bool {
	return slices.ContainsFunc(p.theirs.Lines, func(group string) bool { return slices.Contains(p.ours.Lines, group) })
}

// clashes reports whether the two have different messages at the same time.
func (p pair) clashes() bool {
	return p.Agreement == compare.Different && overlap(p.ours, p.theirs) > skew
}

// becomesEqual reports whether the two differ, but only before their last common messages.
func (p pair) becomesEqual() bool { return !p.Unequal.Empty() && p.Equal.Next > p.Unequal.Next }

// showsOtherFeed reports whether the lines of the two sites have delivered different messages at the same time. Heartbeats do not
// count, because a recording may begin with those of a take whose messages it has missed.
func (p pair) showsOtherFeed() bool {
	return p.clashes() && !p.differsAfterOurDoubt() && messageTimesOf(p.ours).Overlap(messageTimesOf(p.theirs)) > skew
}

// messageTimesOf returns the times of the first and the last listed packet with messages, or else those of all packets.
func messageTimesOf(r *listing.Recording) (times store.Times) {
	for _, seen := range r.Witnessed().Packets {
		if !seen.Seqs().Empty() {
			times.Add(seen.Time)
		}
	}
	return cmp.Or(times, r.Times)
}

// endsAlike reports whether the two become equal after a clash. One of them then mixes takes, and a copy would repeat the equal messages.
func (p pair) endsAlike() bool { return p.clashes() && p.becomesEqual() }

// differsAfterOurDoubt reports whether the two are equal up to one of our doubts. Ours has then continued in a take that the other site has not received.
func (p pair) differsAfterOurDoubt() bool {
	// between reaches from the last equal message to the first different one, both included.
	between := moldcast.Range{First: p.Equal.Next - 1, Next: p.Unequal.First + 1}
	return !p.Equal.Empty() && p.Equal.Next <= p.Unequal.First && !p.ours.Declared(between).Empty()
}

// cannotBeFilled reports whether ours has no message, and its heartbeats or its end leave no place for theirs.
// It must then not stand for theirs, which would never be fetched.
func (p pair) cannotBeFilled() bool {
	isEmpty := len(p.ours.Held) == 0 && len(p.theirs.Held) > 0
	mayBeLaterTake := p.outlastsPruned() && !p.continuesPruned
	return isEmpty && (endsBefore(p.ours, p.theirs) || skipBetween(p.ours, p.theirs) > 0 || mayBeLaterTake)
}

// isCatchingUp reports whether the other site is still receiving messages below ours. Either its lines lag, or the sender has
// restarted. Only the bytes can tell, and those can be compared as soon as theirs reaches one of our messages.
func (p pair) isCatchingUp(now moldcast.Stamp) bool {
	hasNewMessages := func(seen store.Observation) bool {
		return !seen.Seqs().Empty() && time.Duration(now-seen.Time).Abs() < moldcast.LongestLag
	}
	isBelow := p.theirs.Extent.Next < setOf(p.ours.Held).Bounds().Next
	return isBelow && slices.ContainsFunc(p.theirs.Witnessed().Packets, hasNewMessages)
}

// endsBefore reports whether a has an End of Session below the last message of b.
func endsBefore(a, b *listing.Recording) bool { return a.End != 0 && a.End < b.Extent.Next }

// isTail reports whether theirs consists of the heartbeats or ends after our last message, as after a late start.
// A receiver would add those to our take, so they need no recording of their own.
func (p pair) isTail() bool {
	next := p.ours.Extent.Next
	followsOurLast := announcedBy(p.theirs) == next && setOf(p.ours.Held).Contains(next-1)
	followsSoon := p.ours.From < p.theirs.From && overlap(p.ours, p.theirs) >= -longestLag // A negative overlap is a pause.
	return mayBeTail(p.theirs) && followsOurLast && followsSoon
}

// mayBeTail reports whether r has joined a take after its last message, and knows of no loss.
func mayBeTail(r *listing.Recording) bool {
	return r.Extent.Empty() && announcedBy(r) > 1 && len(r.Doubts)+len(r.Inherited) == 0
}

// announcedBy returns the number of the next message. In a copy without messages, only the witnessed packets show it.
func announcedBy(r *listing.Recording) moldcast.Seq {
	next := r.Extent.Next
	for _, seen := range r.Witnessed().Packets {
		next = max(next, seen.Next)
	}
	return next
}

// wasPruned reports whether retention has deleted all messages of ours, and theirs was received at the same time. Nothing can
// be compared then, and ours may have covered several of their takes. A recording that a person has deleted does not count.
func (p pair) wasPruned() bool {
	info := p.ours.View.Info()
	isWithinTheirs := p.theirs.From <= p.ours.From && p.ours.To <= p.theirs.To // Only the time of one packet may be left of ours.
	return info.PrunedMessages > 0 && info.Messages == 0 && !info.Deleted && (overlap(p.ours, p.theirs) > skew || isWithinTheirs)
}

// outlastsPruned reports whether theirs has further messages, after all that retention has deleted here. If hasOurLastPacket
// shows one take, ours gets only those. Otherwise theirs needs a recording of its own, although pruned messages may then return.
func (p pair) outlastsPruned() bool {
	endsLater := p.theirs.To > p.ours.To && p.theirs.Extent.Next != p.ours.Extent.Next
	// If a server has supplied their last messages, those may have the time of the last received one.
	endsHigher := haveOneTime(p.theirs.To, p.ours.To) && p.theirs.Extent.Next > p.ours.Extent.Next
	return p.wasPruned() && (endsLater || endsHigher)
}

// hasOurLastPacket reports whether the other site has received the number of our last pruned message at the same time, and
// continues it without a doubt. No bytes are left to compare, and a mere overlap of the times may be due to a lag or a clock.
func (p pair) hasOurLastPacket(ctx context.Context) (bool, error) {
	next := p.ours.Extent.First // After pruning, the extent begins just above the last deleted message.
	// A bucket may hold the copies of several sites. Each function finds a packet that one site has received on its own lines.
	for _, lastReceived := range sitesOf(p.source) {
		seen, err := lastReceived(ctx, next)
		if err != nil {
			return false, err
		}
		if seen.Next == next && haveOneTime(seen.Time, p.ours.View.Activity().LastTime) {
			return p.theirs.Declared(moldcast.Range{First: next - 1, Next: next + 1}).Empty(), nil
		}
	}
	return false, nil
}

// haveOneSession reports whether two recordings may be takes of the same session. In a feed without session names, all
// recordings of a unit may be.
func haveOneSession(a, b *listing.Recording) bool {
	return a.Channel == b.Channel && a.Feed == b.Feed && (a.Session == b.Session || feed.IsDated(a.Feed))
}

// overlap returns for how long both were received at the same time. If it is negative, they were that far apart.
func overlap(a, b *listing.Recording) moldcast.Stamp { return a.Overlap(b.Times) }

// skipBetween returns how many numbers the later recording skips. It is negative if they go back, and 0 for recordings of the same time.
func skipBetween(a, b *listing.Recording) int64 {
	if b.From < a.From {
		a, b = b, a
	}
	// One packet reaches two sites at slightly different times, so a recording of only that packet may end before the other begins.
	beginTogether := b.From-a.From <= moldcast.Stamp(continuity.ReorderWindow)
	if overlap(a, b) >= 0 || beginTogether {
		return 0
	}
	return int64(b.Extent.First - a.Extent.Next)
}

// compare sets the Match, continuesPruned and isContinuedByOurs.
func (p *pair) compare(ctx context.Context) (err error) {
	if p.outlastsPruned() {
		p.continuesPruned, err = p.hasOurLastPacket(ctx)
		if err != nil {
			return err
		}
	}
	p.Match, err = compare.Takes(ctx, p.ours, p.theirs, p.read)
	if errors.Is(err, errOtherTake) {
		return nil // That is a result of the comparison, and no failure.
	}
	if err != nil {
		return err
	}
	p.isContinuedByOurs, err = p.hasUnbrokenSeam(ctx)
	hasGoneBack := skipBetween(p.ours, p.theirs) < 0 && !p.isContinuedByOurs
	if hasGoneBack && !p.IsSameTake() {
		p.Agreement = compare.Different // Numbers go back only after a restart.
	}
	return err
}

// read is the compare.Reader of the source.
func (p *pair) read(ctx context.Context, want []moldcast.Range, use func(moldcast.Piece) error) error {
	if err := p.Reach(ctx, want, nil); err != nil {
		return err
	}
	return p.Fetch(ctx, query{want: want}, func(a answer) error {
		for _, piece := range a.pieces {
			if err := use(piece); err != nil {
				return err
			}
		}
		return nil
	})
}

func (p pair) partnerOf(r *listing.Recording) *listing.Recording {
	if r == p.ours {
		return p.theirs
	}
	return p.ours
}
