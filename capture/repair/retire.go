package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

// This file replaces a redundant recording. Until it is retired, the date has its messages twice. So each message
// finds a place, even if no source knows its take. The first of these that fits is used:
//
//	1. the take for which the other site has that message
//	2. the take that has a common message with its part
//	3. a new recording for its part
//	4. within a doubt: the take of its neighbour, or else a new recording

// partsOf cuts a redundant recording wherever its take may change. The parts may have what the other site lacks.
func (s *survey) partsOf(redundant *listing.Recording) (parts []*listing.Recording) {
	cuts := messagesOf(redundant.View.Info().Doubts)
	for _, r := range s.theirs {
		q, _ := store.SeqAt(redundant.View, 0, r.From) // The comparison reports an error.
		beginsWithin := haveOneSession(r, redundant) && r.From > redundant.From+skew && r.From < redundant.To
		if beginsWithin && !hasOnlyJoined(redundant, r, q) {
			cuts.Add(moldcast.Range{First: q - 1, Next: q + 1})
		}
	}
	for _, r := range cuts.Missing(redundant.Extent) {
		if setOf(redundant.Held).Overlaps(r) {
			parts = append(parts, partOf(redundant, r.Widen())) // A cut includes one message of each side.
		}
	}
	return parts
}

// hasOnlyJoined reports whether theirs begins late, in a take that ours continues without a pause at its message q.
func hasOnlyJoined(ours, theirs *listing.Recording, q moldcast.Seq) bool {
	before := pieceAt(ours.View, q-1).Time
	pause := pieceAt(ours.View, q).Time - before
	return setOf(theirs.Held).Bounds().First > 1 && before != 0 && 0 <= pause && pause <= skew
}

// partOf describes the stored messages of a range as a recording of their own.
func partOf(redundant *listing.Recording, r moldcast.Range) *listing.Recording {
	part := *redundant
	part.Held = intersect([]moldcast.Range{r}, setOf(redundant.Held))
	part.Extent = setOf(part.Held).Bounds()
	origin, _, _ := strings.Cut(originOf(redundant), listing.PartMark) // A part of a part counts towards the same maxCopies.
	part.CopyOf = fmt.Sprint(origin, listing.PartMark, part.Extent.First)
	part.Site = store.ThisSite
	part.Relayed = withoutUptimes(part.Witnesses())
	part.Witness = store.Witness{Site: store.ThisSite}
	return &part
}

// retire takes a redundant recording out of the verdict, once all its messages are in our other ones.
func (c *channelSync) retire(ctx context.Context, listed *listing.Recording) error {
	redundant := listed.View
	messages := redundant.Info().Messages
	contained, err := c.containAll(ctx, listed)
	if err != nil {
		return err
	}
	w, err := c.Archive.Record(redundant.Ref()) // It cannot grow from here on.
	if err != nil {
		return err
	}
	defer w.Close()
	if info := redundant.Info(); contained < max(messages, info.Messages) || info.Fault != "" {
		return fmt.Errorf("%v mixes or repeats takes, but the other recordings hold only %d of its messages; repair from another source", w.Ref(), contained)
	}
	if err := c.keepEnd(listed); err != nil {
		return fmt.Errorf("%v mixes or repeats takes, but no other recording knows of its last messages: %w", w.Ref(), err)
	}
	if err := c.copyUnsequenced(ctx, listed); err != nil {
		return err
	}
	const reason = "it mixes or repeats takes; other recordings now hold all its messages, so it is not judged any more"
	if err := c.Archive.Audit(store.AuditEntry{Event: store.AuditRepair, Session: w.Ref().String(), By: c.By, Reason: reason}); err != nil {
		return err
	}
	w.MarkRedundant()
	w.SetCurrent(false) // Version 1.1 must not continue it either.
	c.Redundant = append(c.Redundant, w.Ref())
	return w.Close()
}

// containAll places the messages that only a redundant recording has. It returns how many of its messages our other recordings then hold.
func (c *channelSync) containAll(ctx context.Context, redundant *listing.Recording) (uint64, error) {
	var contained moldcast.Set
	if err := c.addContained(ctx, &contained, redundant, redundant.View.Extent()); err != nil {
		return 0, err
	}
	isGrowing := redundant.View.Activity().Writing // The sources will have its newest messages in the next round.
	isStoredOnce := contained.Count() == 0         // A guess would only copy the whole recording.
	if isGrowing || isStoredOnce {
		return contained.Count(), nil
	}
	for _, rest := range contained.Missing(setOf(redundant.Held).Bounds()) {
		if err := c.placeRest(ctx, redundant, rest); err != nil {
			return 0, fmt.Errorf("%v mixes or repeats takes, but its messages %v are not copied: %w", redundant.Ref(), rest, err)
		}
		if err := c.addContained(ctx, &contained, redundant, rest); err != nil {
			return 0, err
		}
	}
	return contained.Count(), nil
}

// addContained adds the packets within a range of a redundant recording that another of our recordings holds too.
func (c *channelSync) addContained(ctx context.Context, contained *moldcast.Set, redundant *listing.Recording, within moldcast.Range) error {
	takes := c.found.takesBeside(redundant)
	for block, err := range redundant.View.Scan(within.First).HeldBelow(ctx, within.Next) {
		if err != nil {
			return err
		}
		for _, p := range block {
			if slices.ContainsFunc(takes, func(take *listing.Recording) bool { return holds(take, p) }) {
				contained.Add(p.Range())
			}
		}
	}
	return nil
}

// holds reports whether p has messages, and a take has them all.
func holds(take *listing.Recording, p moldcast.Piece) bool {
	c, _ := compare.Messages(take.View, p.First, p.Msgs, true) // What cannot be read is not the same.
	return c.Same > 0 && c.Same == p.Msgs.Len()
}

// strayParts returns the parts that have no message in common with any of our takes, after those are filled. Both sites have then lost
// the messages that would link them. Each keeps the hole before it, so its day cannot pass until another source fills that.
func (s *survey) strayParts() (strays []*listing.Recording) {
	for _, part := range only(s.parts, s.lacks) {
		strays = append(strays, asStray(part))
	}
	return strays
}

// asStray describes the new recording for a part.
func asStray(part *listing.Recording) *listing.Recording {
	stray := *part
	stray.Times = store.Times{}
	stray.Add(pieceAt(part.View, part.Extent.First).Time, pieceAt(part.View, part.Extent.Next-1).Time)
	stray.Extent.First = part.View.Extent().First
	stray.Relayed = withoutUptimes(part.Relayed)
	for i, w := range stray.Relayed {
		stray.Relayed[i].Packets = only(w.Packets, func(p store.Sighting) bool { return part.Extent.Overlaps(p.Seqs()) })
	}
	return &stray
}

// placeRest stores the messages of a range that no source could place. That needs a guess, so they stay in doubt.
func (c *channelSync) placeRest(ctx context.Context, redundant *listing.Recording, rest moldcast.Range) error {
	doubted := *redundant
	doubted.Doubts = []moldcast.Range{rest.Widen()}
	var unplaced moldcast.Range
	for _, r := range intersect([]moldcast.Range{rest}, setOf(redundant.View.Coverage())) {
		neighbour := nearerNeighbour(redundant.View, r)
		fitting := only(c.found.takesBeside(redundant), func(take *listing.Recording) bool { return holds(take, neighbour) && hasPlaceFor(take.View, r) })
		if len(fitting) == 0 {
			unplaced = unplaced.Span(r)
		} else if err := c.fillFromPart(ctx, fitting[0], partOf(&doubted, r.Span(neighbour.Range()))); err != nil {
			return err
		}
	}
	if unplaced.Empty() {
		return nil
	}
	stray := asStray(partOf(&doubted, unplaced))
	if err := c.create(c.self(), stray); err != nil {
		return err
	}
	created := c.found.ours[len(c.found.ours)-1]
	return c.fillFromPart(ctx, created, stray)
}

// hasPlaceFor reports whether a recording has no message of r, and has not ended before them.
func hasPlaceFor(v *store.View, r moldcast.Range) bool {
	end, hasEnded := v.Ended()
	return moldcast.CountIn(v.Coverage(), r) == 0 && (!hasEnded || r.Next <= end)
}

// self returns our archive, as the source of the parts.
func (c *channelSync) self() Site { return ArchiveSite(c.Archive, c.Archive.Dir()) }

// keepEnd keeps a loss that only the last heartbeats of a redundant recording show. Their take is unknown, so they get a recording without messages.
func (c *channelSync) keepEnd(redundant *listing.Recording) error {
	if c.found.knowsEndOf(redundant) {
		return nil
	}
	end := partOf(redundant, moldcast.Range{})
	end.Extent = redundant.View.Extent()
	end.From = redundant.To
	end.Bytes = 0
	for i, w := range end.Relayed {
		end.Relayed[i].Packets = only(w.Packets, func(p store.Sighting) bool { return p.Next == end.Extent.Next })
	}
	if len(end.Witnessed().Packets) == 0 { // Without a time, the loss would fail no date.
		return errors.New("their time is unknown; repair from another source")
	}
	return c.create(c.self(), end)
}

// knowsEndOf reports whether another of our recordings reaches as far as r.
func (s *survey) knowsEndOf(r *listing.Recording) bool {
	return slices.ContainsFunc(s.takesBeside(r), func(take *listing.Recording) bool {
		return take != r && !isKeptEnd(take) && take.View.Extent().Next >= r.View.Extent().Next
	})
}

// isKeptEnd reports whether r is a recording of keepEnd that still has no message.
func isKeptEnd(r *listing.Recording) bool {
	return r.IsPart() && r.View.Info().Messages+r.View.Info().PrunedMessages == 0
}

// isNeedlessEnd reports whether a source has since shown the loss that r has kept.
func (s *survey) isNeedlessEnd(r *listing.Recording) bool { return isKeptEnd(r) && s.knowsEndOf(r) }

func (c *channelSync) fillFromPart(ctx context.Context, take, part *listing.Recording) error {
	return c.fill(ctx, take.View, []source{pair{ours: take, theirs: part, source: c.self().open(part)}})
}

// nearerNeighbour returns the message just before or just after r, whichever has the shorter pause. It returns none if both are missing.
func nearerNeighbour(v *store.View, r moldcast.Range) (nearer moldcast.Piece) {
	shortest := store.Forever
	for _, side := range []struct{ inner, outer moldcast.Seq }{{r.First, r.First - 1}, {r.Next - 1, r.Next}} {
		outer := pieceAt(v, side.outer)
		pause := outer.Time - pieceAt(v, side.inner).Time
		if outer.Range().Contains(side.outer) && max(pause, -pause) < shortest {
			shortest = max(pause, -pause)
			nearer = outer.Cut(1)
		}
	}
	return nearer
}
