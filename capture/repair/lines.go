package repair

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// This file applies the rule for lines to the packets of two sites together. By that rule, a message with exactly the next
// number needs no proof within 12 hours, and heartbeats extend that time. Each site may have missed a packet of such a step:
//
//	                  Monday                   Tuesday
//	ours     message 5   heartbeats   (down)
//	theirs   (down)          heartbeats   heartbeats   message 6
//
// Both then suspect a restart between 5 and 6, so no answer can show that boundary. But one capture with the lines of both sites
// would have had no doubt. A filler (fill.go) notes the result in f.shownBoundaries, with which prove.go ends the discontinuities.
//
// The two recordings may also have no common message, because theirs ends with 5, and ours has a hole below 6. The place where
// they meet is called their seam. An unbroken step there makes them one take, so that theirs may fill that hole.

// A step has the times at which lines have delivered two neighbouring messages, and the heartbeats that announce the upper one.
// The time of a message is 0 if no line has delivered it.
type step struct {
	lower, upper moldcast.Stamp
	heartbeats   []moldcast.Stamp
}

// join returns the step that the lines of two sites have delivered together.
func (s step) join(other step) step {
	return step{
		lower:      cmp.Or(s.lower, other.lower),
		upper:      cmp.Or(s.upper, other.upper),
		heartbeats: slices.Concat(s.heartbeats, other.heartbeats),
	}
}

func (s step) pause() time.Duration { return time.Duration(s.upper - s.lower) }

// isUnbroken reports whether both messages have arrived in their order, without a silence of 12 hours between them.
func (s step) isUnbroken() bool {
	if s.lower == 0 || s.upper == 0 || s.pause() < -moldcast.ClockSkew {
		return false
	}
	idleUntil := s.lower
	for _, at := range slices.Sorted(slices.Values(s.heartbeats)) {
		if at-idleUntil < newDay {
			idleUntil = max(idleUntil, at)
		}
	}
	return s.upper-idleUntil < newDay
}

// combineLines shows the boundaries that both sites doubt only because each has missed other packets.
func (f *filler) combineLines(ctx context.Context) error {
	theirs := f.listedSource()
	if theirs == nil {
		return nil
	}
	if f.pair.isContinuedByOurs {
		f.shownBoundaries.Add(continuity.Boundaries(f.pair.seam()))
	}
	if theirs.View != nil { // Its verification may have found a fault since it was listed.
		theirs = listing.Describe(theirs.View)
	}
	ours := listing.Describe(f.w.View())
	for _, ourDoubt := range ours.Bridgeable {
		for _, theirDoubt := range theirs.Bridgeable {
			common := ourDoubt.Intersect(theirDoubt)
			if common.Len() != 2 || f.isShown(common) {
				continue
			}
			// Equal messages on both sides of their doubt show that the sites have received the same take.
			compared := setOf(intersect([]moldcast.Range{common}, setOf(theirs.Held)))
			compared.Add(moldcast.Only(theirDoubt.First))
			compared.Add(moldcast.Only(theirDoubt.Next - 1))
			if err := f.compare(ctx, intersect(compared.Ranges(), f.held), nil); err != nil {
				return err
			}
			if len(f.confirmed.Missing(compared.Ranges()...)) > 0 {
				continue
			}
			isUnbroken, err := pair{ours: ours, theirs: theirs, source: f.src}.hasUnbrokenStep(ctx, common.First+1, f.lastReceived)
			if err != nil {
				return err
			}
			if isUnbroken {
				f.shownBoundaries.Add(continuity.Boundaries(common))
			}
		}
	}
	return nil
}

// seam returns the last stored message of theirs and the one after it.
func (p pair) seam() moldcast.Range {
	next := setOf(p.theirs.Held).Bounds().Next
	return moldcast.Range{First: next - 1, Next: next + 1}
}

// hasUnbrokenSeam reports whether theirs has the messages of a hole of ours, and ours continues them by an unbroken step.
// They are then of one take, although they have no common message.
func (p pair) hasUnbrokenSeam(ctx context.Context) (bool, error) {
	if len(p.theirs.Held) == 0 || !p.hasOneGroup() || !p.Unequal.Empty() {
		return false, nil
	}
	seam, held := p.seam(), setOf(p.ours.Held)
	hasUpperSide := p.ours.View.Extent().Includes(seam) && held.Contains(seam.Next-1)
	isOpenHere := !held.Contains(seam.First) || !p.ours.Declared(seam).Empty() // An interrupted repair leaves a doubt.
	isOpenThere := !endsBefore(p.theirs, p.ours) && p.theirs.Declared(seam).Empty()
	if !hasUpperSide || !isOpenHere || !isOpenThere {
		return false, nil
	}
	return p.hasUnbrokenStep(ctx, seam.Next-1, listing.ReceivedBy(p.ours.View))
}

// hasUnbrokenStep reports whether the packets of both sites together form an unbroken step to the message q.
func (p pair) hasUnbrokenStep(ctx context.Context, q moldcast.Seq, receivedHere listing.ReceivedFunc) (bool, error) {
	ours, theirs := p.ours, p.theirs
	ourStep, err := stepOf(ctx, ours, q, receivedHere)
	if err != nil {
		return false, err
	}
	for _, lastReceived := range sitesOf(p.source) {
		theirStep, err := stepOf(ctx, theirs, q, lastReceived)
		if err != nil {
			return false, err
		}
		both := ourStep.join(theirStep)

		// A site that has received the whole step has another reason for its doubt. So a copy of our packets proves nothing.
		hasOtherReason := ourStep.isUnbroken() || theirStep.isUnbroken()

		// A failover after a silence needs two witnesses of the whole step; see combineSites.
		mayHaveFailedOver := both.pause() > max(ours.Quiet, time.Second) && hasSeveralSenders(ours, theirs)

		// A restarted sender may have reached q just when the lines of one site returned. A capture compares with its peer
		// after every outage, so it would meet that coincidence some day. Both sites must then have seen the sender idle at q.
		isPeer := theirs.View == nil
		mayBeCoincidence := isPeer && min(len(ourStep.heartbeats), len(theirStep.heartbeats)) == 0
		if both.isUnbroken() && !hasOtherReason && !mayHaveFailedOver && !mayBeCoincidence {
			return true, nil
		}
	}
	return false, nil
}

// lastReceived is the listing.ReceivedFunc of our recording. Its View may not show yet which messages this repair has copied.
func (f *filler) lastReceived(ctx context.Context, below moldcast.Seq) (store.Observation, error) {
	if f.added.Contains(below - 1) {
		return store.Observation{}, nil
	}
	return listing.LastReceived(ctx, f.w.View(), below)
}

// stepOf returns what the lines of one site have delivered of the step to the message q.
func stepOf(ctx context.Context, r *listing.Recording, q moldcast.Seq, lastReceived listing.ReceivedFunc) (s step, err error) {
	s.lower, err = receivedAt(ctx, lastReceived, q-1)
	if err != nil {
		return s, err
	}
	s.upper, err = receivedAt(ctx, lastReceived, q)
	if err != nil {
		return s, err
	}
	addHeartbeat := func(seen store.Observation) {
		if seen.Seqs().Empty() && seen.Next == q && !seen.IsEnd {
			s.heartbeats = append(s.heartbeats, seen.Time)
		}
	}
	if r.View != nil {
		_, err = r.View.ReadObservations(ctx, 0, addHeartbeat)
		return s, err
	}
	for _, seen := range r.Packets { // A peer lists only the heartbeats next to each midnight, open and close.
		addHeartbeat(seen)
	}
	return s, nil
}

// receivedAt returns when a line of a site has delivered the message q, or 0.
func receivedAt(ctx context.Context, lastReceived listing.ReceivedFunc, q moldcast.Seq) (moldcast.Stamp, error) {
	seen, err := lastReceived(ctx, q+1)
	if err != nil || seen.First != q {
		return 0, err
	}
	return seen.Time, nil
}

// hasSeveralSenders reports whether two sites have received a take from more than one address. An archive does not store
// which line had which address, so two addresses may always be those of a failover.
func hasSeveralSenders(a, b *listing.Recording) bool {
	senders := slices.Concat(a.Senders, b.Senders)
	return slices.ContainsFunc(senders, func(addr netip.Addr) bool { return addr != senders[0] })
}
