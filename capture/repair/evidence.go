package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// Messages alone do not prove that a date is complete. If our capture was down in a quiet hour, only another site can show
// that the venue sent nothing then. So this file copies the evidence of a listed source: which packets it has seen at which
// times, and when its capture was running. That is a store.Witness.
//
// The source may relay the evidence of further sites. Each site's stays apart, with that site's restarts and clock offsets. So
// a copy is judged like its source.
//
// In a Witness, Watched is when the capture was running, Repeated is when the venue repeated its End of Session, and Timed has
// the messages whose stored times are from that site's clock. An empty Site means that the name of the site is unknown.
//
// A filler repairs one recording from one source after another. It calls this file after it has fetched the messages of the
// current source (f.src). f.added then has those messages, and f.w writes to our recording. f.pair describes our recording and
// that of the source ("theirs"). They should be of one take: the messages between two restarts of
// the sender. f.isSameTake says that this was shown. The stored witnesses are later read by the verdict on a date.

// nameSites converts the site names in a listed recording to those that our archive stores. self is the ID of our archive.
func nameSites(r *listing.Recording, self string) {
	if r.Site == self { // This is our backup, or a clone of our disk on a host with another clock.
		r.Site = "" // So its clock counts as an unknown one.
	}
	for i, w := range r.Relayed {
		r.Relayed[i] = listing.StoredAs(self, w)
	}
	// A peer's measurement of our own clock is dropped. If the peer's clock is wrong, it would spoil what our own times prove.
	r.Relayed = slices.DeleteFunc(r.Relayed, func(w store.Witness) bool { return w.Offset != nil && w.Site == store.ThisSite })
}

// withoutUptimes removes the times in which a capture was running or kept receiving packets without messages. What remains also holds for a part
// of the take.
func withoutUptimes(all []store.Witness) (kept []store.Witness) {
	for _, w := range all {
		w.Watched = nil
		w.Repeated = nil
		w.Awaited = nil
		kept = append(kept, w)
	}
	return kept
}

// addWitness stores evidence of the current source.
func (f *filler) addWitness(w store.Witness) {
	if !w.IsEmpty() {
		w.Source = f.src.Name()
		f.w.AddWitness(w)
	}
}

// storeTimed records which site's clock has stamped the messages that the current source has added. It runs even if the source
// has failed afterwards. The messages of a recovery stream need no record, because they are marked as repaired. f.ownPackets are
// those added messages for which we have stored packets of our own, so their times are from our clock.
func (f *filler) storeTimed() {
	f.addWitness(store.Witness{Site: store.ThisSite, Timed: slices.Clone(f.ownPackets.Ranges())})
	if isArchive := f.isPaired() && f.pair.theirs.View != nil; !isArchive {
		return
	}
	for _, w := range f.pair.theirs.Witnesses() {
		copied := f.ownPackets.Missing(intersect(w.Timed, &f.added)...) // added, except where we have stored our own packets
		f.addWitness(store.Witness{Site: w.Site, Timed: copied})
	}
}

// adoptEvidence stores the evidence of each site that has seen something which we have not.
func (f *filler) adoptEvidence(ctx context.Context) error {
	if !f.isPaired() {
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
	if known := min(ours.Extent.First, theirs.Extent.First); f.mayHaveJoinedLate() && known > v.Extent().First {
		f.w.JoinAt(known) // Neither site has seen earlier messages, so they no longer count as a hole.
	}
	var news []store.Witness
	for _, listed := range theirs.Witnesses() {
		stored := storedOf(v, listed.Site)
		w := difference(f.validPart(listed), stored)
		if !w.IsEmpty() && f.needs(w, stored) {
			news = append(news, w)
		}
	}
	if len(news) == 0 {
		return nil
	}
	// The offsets of the clocks come first, because without them these times would be trusted as they are.
	const adds = true
	if err := f.storeOffsets(ctx, adds); err != nil {
		return err
	}
	for _, w := range news {
		f.addWitness(w)
	}
	return nil
}

// mayHaveJoinedLate reports whether our hole before the first packet of both sites may be only a late join. Our receiver has
// then opened it because the peer might have had those messages. In a copy, that hole is a real loss of its source, or of the
// recording that it replaces. f.beginning.IsOptional says that the capture accepts a late join if the other site was late too.
func (f *filler) mayHaveJoinedLate() bool {
	ours, theirs := f.pair.ours, f.pair.theirs
	isPeer := theirs.View == nil // Only the recording of an archive can be opened here.
	isCopy := ours.CopyOf != ""
	mayBeLostToFullDisk := listing.RefusedTime(f.w.View()) != 0 && ours.From < theirs.From
	return f.beginning.IsOptional && isPeer && !isCopy && !mayBeLostToFullDisk
}

// validPart returns the evidence of one site that holds for our recording.
func (f *filler) validPart(listed store.Witness) store.Witness {
	ours, theirs := f.w.View().Extent(), f.pair.theirs
	w := store.Witness{Site: listed.Site, Restarts: listed.Restarts}
	w.Packets = filter(listed.Packets, func(s store.Observation) bool {
		// The packet may be of another take if we still received an earlier one then.
		isInDoubt := s.Time <= f.pair.earlierTakeEnd || f.mayBeOfOtherTake(s)
		isOurs := slices.ContainsFunc(f.pair.ours.Packets, isNear(s, 0)) // A source without site names may have copied it from us.
		return ours.Intersect(theirs.Extent).Includes(s.Seqs()) && !isInDoubt && !(isOurs && listed.Site == "")
	})

	// The running times of the site show that the venue has sent nothing but the messages that the source knows.
	// So they are evidence for us only if we know of all those. If we know of later ones, they count only until its last message.
	// If retention has deleted the first ones here, as in a session of a week, they count only from what we still have.
	known := ours
	if pruned := f.w.View().Pruned(); len(pruned) > 0 {
		known.First = pruned[0].First
	}
	if known.Includes(theirs.Extent) {
		valid := store.Times{To: store.Forever}
		if theirs.Extent.First < ours.First {
			valid.From = firstTimeFrom(listed.Packets, ours.First)
		}
		if theirs.Extent.Next < ours.Next {
			valid.To = lastMessageTime(listed.Packets)
		}
		w.Watched = store.TimeSetOf(listed.Watched).Within(valid)
		w.Repeated = listed.Repeated
		w.Awaited = listed.Awaited
	}
	return w
}

// mayBeOfOtherTake reports whether the doubts of the source concern one of its packets. If its messages equal ours, the source
// must suspect a restart on both sides of the packet. For any other packet, one side is enough.
func (f *filler) mayBeOfOtherTake(s store.Observation) bool {
	around := s.Seqs().Widen()
	isDoubted := func(r moldcast.Range) bool { return !f.pair.theirs.Declared(r).Empty() }
	if isEqual := !s.Seqs().Empty() && f.confirmed.Includes(s.Seqs()); !isEqual {
		return isDoubted(around)
	}
	isDoubtedBelow := isDoubted(moldcast.Range{First: around.First, Next: s.Next})
	isDoubtedAbove := isDoubted(moldcast.Range{First: s.First, Next: around.Next})
	return isDoubtedBelow && isDoubtedAbove
}

// needs reports whether the new evidence w of a site is worth storing, given what is stored of that site. On a day without a
// fault it is not, because a peer has seen only what we have.
func (f *filler) needs(w, stored store.Witness) bool {
	ours := f.pair.ours.Witnessed()
	if w.Site == store.ThisSite { // We still have our own evidence, unless the disk was restored or the recording was split.
		var seen store.Times
		for _, s := range f.pair.ours.Packets {
			seen.Add(s.Time)
		}
		return slices.ContainsFunc(w.Packets, func(s store.Observation) bool { return s.Time < seen.From || s.Time > seen.To })
	}
	hasItsMessages := len(stored.Timed) > 0 || f.added.Len() > 0 // now or from an earlier repair
	if !hasItsMessages && f.pair.mayHaveBegunAgain() {
		return false
	}
	isInUse := !stored.IsEmpty() || f.added.Len() > 0
	addsPacket := slices.ContainsFunc(w.Packets, func(s store.Observation) bool { return !hasSamePacket(ours.Packets, s) })
	addsTime := slices.ContainsFunc(w.Watched, store.Watched(f.w.View()).Lacks) || slices.ContainsFunc(w.Repeated, store.TimeSetOf(ours.Repeated).Lacks)
	awaited := store.TimeSetOf(ours.Awaited)
	fillsOpening := slices.ContainsFunc(w.Awaited, func(t store.Times) bool {
		return awaited.Lacks(store.Times{From: t.From + skew, To: t.To - skew}) // Two sites never begin and end at the same instant.
	})

	// If we have missed one side of a restart, the verdict must measure the pause between the two takes on the clock of that site
	// alone, because ours may differ or step. So it needs even the packets that we have seen too.
	return isInUse || addsPacket || addsTime || fillsOpening || f.pair.isAtMissedChange
}

// mayHaveBegunAgain reports whether theirs has continued after our last packet, but with numbers that we had long passed.
// It may have missed a reset, and be within the identical beginning of the next take. Its times would then spoil both takes.
func (p pair) mayHaveBegunAgain() bool {
	passed := pieceAt(p.ours.View, p.theirs.Extent.Next).Time // when we received the number after their last one, or 0
	// The order must be: passed, our last time, their last time. skew is how far the clocks of two sites may differ.
	return passed != 0 && passed+skew < p.ours.To && p.ours.To+skew < p.theirs.To
}

// storedOf returns the evidence of one site that a recording has.
func storedOf(v *store.View, site string) (all store.Witness) {
	for _, w := range store.Witnesses(v) {
		if w.Site == site {
			all.Include(w)
		}
	}
	return all
}

// difference returns w without the evidence that is stored.
func difference(w, stored store.Witness) store.Witness {
	w.Packets = filter(w.Packets, func(s store.Observation) bool { return !slices.Contains(stored.Packets, s) })
	w.Restarts = filter(w.Restarts, func(r store.Restart) bool { return !slices.Contains(stored.Restarts, r) })
	w.Watched = filter(w.Watched, store.TimeSetOf(stored.Watched).Lacks)
	w.Repeated = filter(w.Repeated, store.TimeSetOf(stored.Repeated).Lacks)
	w.Awaited = filter(w.Awaited, store.TimeSetOf(stored.Awaited).Lacks)
	return w
}

// firstTimeFrom returns the earliest time of the packets that begin at the number from or later, or Forever.
func firstTimeFrom(packets []store.Observation, from moldcast.Seq) moldcast.Stamp {
	first := store.Forever
	for _, s := range packets {
		if s.First >= from {
			first = min(first, s.Time)
		}
	}
	return first
}

func lastMessageTime(packets []store.Observation) (last moldcast.Stamp) {
	for _, s := range packets {
		if !s.Seqs().Empty() {
			last = max(last, s.Time)
		}
	}
	return last
}

// hasSamePacket reports whether a list has a packet that another site has seen at about the same time.
func hasSamePacket(list []store.Observation, other store.Observation) bool {
	return slices.ContainsFunc(list, isNear(other, continuity.ReorderWindow))
}

// isNear returns a function that recognizes the packet a, with a time that differs by at most a tolerance.
func isNear(a store.Observation, tolerance time.Duration) func(store.Observation) bool {
	return func(b store.Observation) bool {
		return a.Seqs() == b.Seqs() && a.IsEnd == b.IsEnd && time.Duration(a.Time-b.Time).Abs() <= tolerance
	}
}
