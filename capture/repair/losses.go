package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// Each restart of the sender begins a new take, which should have its own recording. A recording that mixes takes is redundant:
// a repair replaces it with one recording for each take, and it no longer counts in the verdict on its date.
// But it may be the only record of a loss, and a lossy day would then pass. For example, a heartbeat has shown that the first
// take reached message 100, but no site has stored more than 1..90.
//
// This file keeps such losses. Holes between messages need no care, because the new recordings have them too. A lost beginning
// becomes a hole of its take. A lost end that no take accounts for gets a recording that consists only of the hole,
// called a kept end. The other site copies it, because that site may have proved its hours with our heartbeats.
//
// A channelSync runs the repair of one channel, and its pairing has sorted our recordings into takes (ours) and redundant ones.
// A listing.Recording describes one: From and To are the times of its first and last packet, and Extent has the numbers that it
// should hold. A doubt is a stored note that the sender may have restarted within a range.

// A lostEnd says that some take has reached a number, although its last messages were not stored.
type lostEnd struct {
	next        moldcast.Seq // one past the last message that is known to exist
	store.Times              // The take was running at From, and had reached the number by To.

	// isUntimed says that only a source's list has shown the number, so the take may have reached it after To.
	isUntimed bool
}

// lostEndsOf returns the hole after the last message, and each hole that the messages of a later take may have filled.
func lostEndsOf(r *listing.Recording) (ends []lostEnd) {
	if isKeptEnd(r) {
		return []lostEnd{{next: r.Extent.Next, Times: r.Times}}
	}
	since := r.From
	// A doubt with the reason Replaced marks a hole that a source has filled without any comparison. The first one may cover
	// only the messages before our capture started, which are no loss, unless a full disk has refused them.
	for i, d := range filter(r.View.Info().Doubts, isReplaced) {
		until := min(d.Time, r.To) // A repair may have caused the doubt on a later day.
		isLateJoin := i == 0 && r.HasStartedLate() && listing.RefusedTime(r.View) == 0
		if !isLateJoin {
			reached := min(until, firstAnnounced(r, d.Range.Next, since))
			ends = append(ends, lostEnd{next: d.Range.Next, From: since, To: reached})
		}
		since = until
	}
	next := r.View.Extent().Next
	endsWithHole := next > max(setOf(r.View.Coverage()).Bounds().Next, r.View.Extent().First)
	if endsWithHole {
		announced := firstAnnounced(r, next, 0)
		isCopy := r.CopyOf != "" // A repair has created it from the list of a source.
		hadFullDisk := listing.RefusedTime(r.View) != 0
		isUntimed := isCopy && !hadFullDisk && announced == store.Forever
		reached := min(announced, r.To)
		ends = append(ends, lostEnd{next: next, From: reached, To: reached, isUntimed: isUntimed})
	}
	return ends
}

// firstAnnounced returns when a packet has first shown next as the next number, or Forever. It ignores the packets before since.
// The last packet of r does not show that time, because it may be of the later take that has filled a part of the hole.
func firstAnnounced(r *listing.Recording, next moldcast.Seq, since moldcast.Stamp) moldcast.Stamp {
	first := store.Forever
	for _, seen := range r.Witnessed().Packets {
		if seen.Next == next && seen.Time >= since {
			first = min(first, seen.Time)
		}
	}
	return first
}

// isOf reports whether a take accounts for e. It must have reached that number in time, and must end with it or have passed
// it at about that time. The number alone shows nothing, because a later take may have copied the hole, or may just be passing it.
func (e lostEnd) isOf(take *listing.Recording, tolerance moldcast.Stamp) bool {
	storedBelow := intersect([]moldcast.Range{{First: 1, Next: e.next}}, setOf(take.View.Coverage()))
	highest := lastOf(storedBelow, 1)
	hadReached := e.isUntimed || highest.Empty() || pieceAt(take.View, highest.First).Time <= e.To+tolerance
	if next := take.View.Extent().Next; next <= e.next {
		return next == e.next && hadReached
	}
	hadBegun := take.From <= e.From+tolerance
	hadPassed := cmp.Or(pieceAt(take.View, e.next).Time, take.To) < e.From-tolerance
	return hadBegun && hadReached && !hadPassed
}

// unknownEndsOf returns the lost ends that belong to none of our takes.
func (s *pairing) unknownEndsOf(r *listing.Recording) []lostEnd {
	return s.unaccountedEnds(r, slices.DeleteFunc(s.takesBeside(r), isKeptEnd))
}

// unaccountedEnds returns the lost ends of r for which none of the candidates accounts.
func (s *pairing) unaccountedEnds(r *listing.Recording, candidates []*listing.Recording) []lostEnd {
	tolerance := toleranceOf(s.ours)
	return slices.DeleteFunc(lostEndsOf(r), func(end lostEnd) bool {
		return slices.ContainsFunc(candidates, func(take *listing.Recording) bool { return end.isOf(take, tolerance) })
	})
}

// toleranceOf returns how far the copied times of some recordings may differ from our own ones: the usual skew of two clocks,
// plus the largest offset that was measured. It assumes no unmeasured lag. Too small a tolerance only keeps a loss by mistake,
// and that loss ends after the next measurement.
func toleranceOf(takes []*listing.Recording) moldcast.Stamp {
	tolerance := skew
	for _, take := range takes {
		for _, w := range store.Witnesses(take.View) {
			if w.Offset != nil {
				tolerance = max(tolerance, skew+max(*w.Offset, -*w.Offset))
			}
		}
	}
	return tolerance
}

// keepLosses stores the losses of a redundant recording elsewhere. Each take of the same time is extended down to the first
// number of the redundant one, because the source of that take may have joined later than we. A lost end of an unknown take
// becomes a kept end.
func (c *channelSync) keepLosses(ctx context.Context, redundant *listing.Recording) error {
	for _, take := range c.pairing.takesBeside(redundant) {
		if overlap(take, redundant) < 0 || take.View.Extent().First <= redundant.Extent.First {
			continue
		}
		err := withWriter(ctx, c.Dial, take.View, func(_ context.Context, w writer) error {
			w.Start(redundant.Extent.First) // The numbers from there up to its first message become a hole.
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, end := range c.pairing.unknownEndsOf(redundant) {
		if err := c.create(c.self(), end.asRecording(redundant)); err != nil {
			return err
		}
	}
	return nil
}

// asRecording describes a recording that consists of the hole. Two heartbeats stand for its times, because a loss without a
// time would fail no date. It is never filled. A site that has its take adds another recording, and this one is then retired.
func (e lostEnd) asRecording(redundant *listing.Recording) *listing.Recording {
	r := partOf(redundant, moldcast.Range{})
	// Each lost end has an origin of its own, so that the limit on the copies of one origin cannot leave out another loss.
	r.CopyOf = strings.Replace(r.CopyOf, listing.PartMark, fmt.Sprint(" below ", e.next, listing.PartMark), 1)
	r.Extent = moldcast.Range{First: redundant.View.Extent().First, Next: e.next}
	r.Times = e.Times
	r.Bytes = 0
	heartbeats := []store.Observation{{First: e.next, Next: e.next, Time: e.From}, {First: e.next, Next: e.next, Time: e.To}}
	r.Relayed = []store.Witness{{Site: store.ThisSite, Packets: slices.Compact(heartbeats)}}
	return r
}

// isKeptEnd reports whether r is a kept end that still has no message. asRecording makes it from an empty part of the
// redundant recording, so the name of its origin ends with the first number 0.
func isKeptEnd(r *listing.Recording) bool {
	isOfEmptyPart := strings.HasSuffix(r.CopyOf, listing.PartMark+"0")
	wasFilled := r.View != nil && r.View.Info().PrunedMessages > 0 // The list of another node has no pruned recording.
	return isOfEmptyPart && len(r.Held) == 0 && !wasFilled
}

// lacksLoss reports whether none of our recordings accounts for a kept end of the other site. That may be a take, or a kept end.
func (s *pairing) lacksLoss(keptEnd *listing.Recording) bool {
	return len(s.unaccountedEnds(keptEnd, s.takesBeside(keptEnd))) > 0
}

// isNeedlessEnd reports whether r only keeps a loss, and one of our takes now accounts for that.
func (s *pairing) isNeedlessEnd(r *listing.Recording) bool {
	return isKeptEnd(r) && len(s.unknownEndsOf(r)) == 0
}
