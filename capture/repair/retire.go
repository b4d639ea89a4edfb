package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/span"
)

// This file retires a redundant recording: one of ours that mixes two takes, or repeats another recording. Retiring deletes
// nothing, but takes the recording out of the verdict. That is safe only once our other recordings hold all its messages.
// A take has the messages between two restarts of the sender, and a doubt marks a place where a restart is possible.
//
// Until then, the date has those messages twice. So each message must find a place, even if no source knows its take.
// The recording is cut into parts wherever its take may change, and a message goes to the first of these that fits:
//
//	1. the take for which the other site has that message
//	2. the take that has a common message with its part
//	3. a new recording for its part
//	4. within a doubt: the take of its neighbour, or else a new recording
//
// A pairing has matched our recordings of a channel (s.ours) with those of another site (s.theirs), and has set the redundant
// ones aside. A channelSync acts on that result (c.pairing), and writes to c.Archive.
//
// A listing.Recording describes a recording of either site. From and To are the times of its first and last packet. Held has its
// stored messages, and Extent those that should be stored. Declared returns its doubts between the messages of a range. Its
// witnesses say what each site has observed, such as heartbeats. The clocks of two sites may differ by skew.

// partsOf cuts a redundant recording wherever its take may change: at its doubts, where a take of the other site begins,
// and where it becomes equal to one of our takes.
// The parts become sources, because they may have messages that the other site lacks.
func (s *pairing) partsOf(ctx context.Context, listed *listing.Recording) (parts []*listing.Recording) {
	redundant := withNarrowDoubts(ctx, listed, listed.Doubts...)
	var cuts moldcast.Set
	for _, d := range redundant.View.Info().Doubts {
		cuts.Add(narrow(ctx, redundant.View, d.Range))
	}
	for _, r := range s.theirs {
		q, _ := span.SeqAt(redundant.View, 0, r.From) // our message when r began; the later comparison reports a read error
		beginsWithin := haveOneSession(r, redundant) && r.From > redundant.From+skew && r.From < redundant.To
		if beginsWithin && !hasOnlyJoined(redundant, r, q) {
			cuts.Add(moldcast.Range{First: q - 1, Next: q + 1}) // Like a doubt, it has the last message before the cut and the first after it.
		}
	}
	for _, take := range s.takesBeside(listed) {
		p := pair{ours: take, theirs: listed, source: ArchiveSite(take.View.Archive(), "").open(listed)}
		_ = p.compare(ctx) // The later comparison reports a read error.
		if q := p.Unequal.Next; p.becomesEqual() {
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

// withNarrowDoubts returns a copy of r that has only the given doubts, each reduced by narrow. It leaves out the heartbeats
// within the doubts of r, because those may still be of any take.
func withNarrowDoubts(ctx context.Context, r *listing.Recording, doubts ...moldcast.Range) *listing.Recording {
	narrowed := *r
	narrowed.Doubts = nil
	for _, d := range doubts {
		if rest := narrow(ctx, r.View, d); !rest.Empty() {
			narrowed.Doubts = append(narrowed.Doubts, rest)
		}
	}
	isPlaced := func(p store.Observation) bool { return !p.Seqs().Empty() || r.Declared(p.Seqs().Widen()).Empty() }
	witnesses := r.Witnesses()
	for i, w := range witnesses {
		witnesses[i].Packets = filter(w.Packets, isPlaced)
	}
	narrowed.Witness = witnesses[0] // The site's own evidence is first.
	narrowed.Relayed = witnesses[1:]
	return &narrowed
}

// narrow returns the part of a doubted range in which the take may really change. A sender cannot restart between
// two packets that a line has delivered without a gap or a pause. For example, the doubt 20..90 becomes 20..60 if an imported
// file has since supplied 60..89. Without that, each split would pass on doubts that only a further repair can settle.
func narrow(ctx context.Context, v *store.View, doubted moldcast.Range) moldcast.Range {
	if v.Info().Fault != "" || slices.ContainsFunc(v.Info().Doubts, needsSource) {
		return doubted
	}
	// ofLines has the messages whose times were measured on a line, by our capture or in an imported file.
	ofLines, other := listing.Received(v), listing.OtherTimesOf(v)
	ofLines.AddAll(setOf(other.Invented.Missing(other.Imported.Ranges()...)))
	// open has the boundaries at which a restart is still possible. Boundary n lies between the messages n-1 and n.
	open := setOf([]moldcast.Range{continuity.Boundaries(doubted.Intersect(v.Extent()))})
	var previous moldcast.Piece
	for block, err := range v.Scan(doubted.First).HeldBelow(ctx, doubted.Next) {
		if err != nil { // The comparison reports it.
			return doubted
		}
		for _, p := range block {
			if p.Flags&moldcast.Repaired != 0 || !ofLines.Includes(p.Range()) {
				continue
			}
			linked := p.Range()
			if previous.Range().Next == p.First && haveOneTime(previous.Time, p.Time) {
				linked.First-- // The packet continues the previous one without a pause.
			}
			open.Remove(continuity.Boundaries(linked))
			previous = p
		}
	}
	if open.Len() == 0 {
		return moldcast.Range{}
	}
	// The range begins with the message before the first open boundary.
	return moldcast.Range{First: open.Bounds().First - 1, Next: open.Bounds().Next}
}

// needsSource reports whether a doubt concerns even packets that follow each other, as after a conflict or a failover.
func needsSource(d moldcast.Doubt) bool {
	isAcrossGap := d.Reason == moldcast.Skipped && d.Range.Len() > 2 // A skip between two adjacent messages is a failover.
	return !isAcrossGap && d.Reason != moldcast.Source && d.Reason != moldcast.Replaced
}

// haveOneTime reports whether two times differ by no more than two clocks may.
func haveOneTime(a, b moldcast.Stamp) bool { return max(a-b, b-a) <= skew }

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
	origin, _, _ := strings.Cut(originOf(redundant), listing.PartMark) // A part of a part keeps the origin, whose copies are limited.
	part.CopyOf = fmt.Sprint(origin, listing.PartMark, part.Extent.First)
	part.Inherited = slices.DeleteFunc(slices.Clone(part.Inherited), moldcast.Doubt.ConcernsStrays) // The strays themselves move.
	part.Site = store.ThisSite
	part.Relayed = withoutUptimes(part.Witnesses()) // When a capture was running holds only for the whole take.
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
		return fmt.Errorf("%v mixes or repeats takes, but the other recordings hold only %d of its messages; repair from another supplier", w.Ref(), contained)
	}
	if err := c.keepLosses(ctx, listed); err != nil {
		return fmt.Errorf("%v mixes or repeats takes, but no other recording knows of the messages that it has lost: %w", w.Ref(), err)
	}
	if err := c.copyUnsequenced(ctx, listed); err != nil {
		return err
	}
	if err := c.keepOneCurrent(listed); err != nil {
		return err
	}
	const reason = "it mixes or repeats takes; other recordings now hold all its messages, so it is not judged any more"
	if err := c.Archive.Audit(store.AuditEntry{Event: store.AuditRepair, Session: w.Ref().String(), By: c.By, Reason: reason}); err != nil {
		return err
	}
	w.MarkRedundant()
	w.SetCurrent(false) // Another take answers for the session from now on.
	c.Redundant = append(c.Redundant, w.Ref())
	return w.Close()
}

// keepOneCurrent lets the take with the latest packet answer for the session, if no remaining one does.
// A capture would otherwise continue the take that was copied last, which may be an earlier one.
func (c *channelSync) keepOneCurrent(redundant *listing.Recording) error {
	takes := filter(c.pairing.takesBeside(redundant), func(r *listing.Recording) bool { return r.Session == redundant.Session })
	isCurrent := func(r *listing.Recording) bool { return !r.View.Activity().Superseded || r.View.Activity().Writing }
	if !isCurrent(redundant) || len(takes) == 0 || slices.ContainsFunc(takes, isCurrent) {
		return nil
	}
	latest := slices.MaxFunc(takes, func(a, b *listing.Recording) int { return cmp.Compare(a.To, b.To) })
	w, err := c.Archive.Record(latest.Ref())
	if err != nil {
		return err
	}
	w.SetCurrent(true)
	return w.Close()
}

// containAll places the messages that only a redundant recording has. It returns how many of its messages our other recordings then hold.
func (c *channelSync) containAll(ctx context.Context, redundant *listing.Recording) (uint64, error) {
	var contained moldcast.Set
	if err := c.addContained(ctx, &contained, redundant, redundant.View.Extent()); err != nil {
		return 0, err
	}

	// The take of the remaining messages must be guessed. That waits while the recording or the peer may still receive more. And
	// if no message is stored twice, a guess would only copy the whole recording.
	isStoredOnce := contained.Count() == 0
	if redundant.View.Activity().Writing || c.awaitsPeer(redundant) || isStoredOnce {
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

// awaitsPeer reports whether the lines of the peer may not have delivered the last messages of r yet. A running capture then
// waits for its next search instead of guessing their take, because the peer would copy that guess.
func (c *channelSync) awaitsPeer(r *listing.Recording) bool {
	isCapture := c.Feed != nil // Only a running capture checks the feed of its peer.
	return isCapture && c.Archive.Now().Sub(r.View.Activity().LastTime.Time()).Abs() < moldcast.LongestLag
}

// addContained adds the packets within a range of a redundant recording that another of our recordings holds too, or has pruned.
func (c *channelSync) addContained(ctx context.Context, contained *moldcast.Set, redundant *listing.Recording, within moldcast.Range) error {
	takes := c.pairing.takesBeside(redundant)
	oldest := oldestAfterPruning(takes, redundant)
	for block, err := range redundant.View.Scan(within.First).HeldBelow(ctx, within.Next) {
		if err != nil {
			return err
		}
		for _, p := range block {
			isInTake := slices.ContainsFunc(takes, func(take *listing.Recording) bool { return holds(take, p) })
			if isInTake || isOfPrunedPart(redundant, p, oldest) {
				contained.Add(p.Range())
			}
		}
	}
	return nil
}

// holds reports whether p has messages, and a take has them all.
func holds(take *listing.Recording, p moldcast.Piece) bool {
	c, _ := compare.Messages(take.View, p.First, p.Msgs, mayReadDisk) // What cannot be read is not the same.
	return c.Same > 0 && c.Same == p.Msgs.Len()
}

// oldestAfterPruning returns the oldest message that retention has left of a take, if a redundant recording has the same one. Otherwise it returns 0.
func oldestAfterPruning(takes []*listing.Recording, redundant *listing.Recording) (oldest moldcast.Seq) {
	for _, take := range takes {
		floor := take.View.Held().Floor // Retention has deleted the messages below it.
		if p := pieceAt(redundant.View, floor); p.First == floor && holds(take, p) {
			oldest = max(oldest, floor)
		}
	}
	return oldest
}

// isOfPrunedPart reports whether a packet of a redundant recording belongs to the pruned beginning of a take, which cannot store it again.
// A packet of our lines does not if a doubt separates it from the oldest remaining message, because it may be the only sign of another take.
func isOfPrunedPart(redundant *listing.Recording, p moldcast.Piece, oldest moldcast.Seq) bool {
	isFetched := p.Flags&moldcast.Repaired != 0
	isLinked := redundant.Declared(moldcast.Range{First: p.First, Next: oldest + 1}).Empty()
	return p.Range().Next <= oldest && (isFetched || isLinked)
}

// unmatchedParts returns the parts that have no message in common with any of our takes, after those are filled. Both sites
// have then lost the messages that would link them. Each keeps the hole before it, so its day cannot pass until another source
// fills that.
func (s *pairing) unmatchedParts() (unmatched []*listing.Recording) {
	for _, part := range filter(s.parts, s.lacks) {
		unmatched = append(unmatched, asOwnRecording(part))
	}
	return unmatched
}

// asOwnRecording describes the new recording for a part.
func asOwnRecording(part *listing.Recording) *listing.Recording {
	own := *part
	own.Times = store.Times{}
	own.Add(pieceAt(part.View, part.Extent.First).Time, pieceAt(part.View, part.Extent.Next-1).Time)
	own.Extent.First = part.View.Extent().First
	own.Relayed = withoutUptimes(part.Relayed)
	for i, w := range own.Relayed {
		own.Relayed[i].Packets = filter(w.Packets, func(p store.Observation) bool { return part.Extent.Overlaps(p.Seqs()) })
	}
	return &own
}

// placeRest stores the messages of a range that no source could place. That needs a guess, so they stay in doubt.
func (c *channelSync) placeRest(ctx context.Context, redundant *listing.Recording, rest moldcast.Range) error {
	doubted := *redundant
	doubted.Doubts = []moldcast.Range{rest.Widen()}
	var unplaced moldcast.Range
	for _, r := range intersect([]moldcast.Range{rest}, setOf(redundant.View.Coverage())) {
		neighbour := nearerNeighbour(redundant.View, r)
		fitting := filter(c.pairing.takesBeside(redundant), func(take *listing.Recording) bool { return holds(take, neighbour) && hasPlaceFor(take.View, r) })
		if len(fitting) == 0 {
			unplaced = unplaced.Span(r)
		} else if err := c.fillFromPart(ctx, fitting[0], partOf(&doubted, r.Span(neighbour.Range()))); err != nil {
			return err
		}
	}
	if unplaced.Empty() {
		return nil
	}
	own := asOwnRecording(partOf(withNarrowDoubts(ctx, redundant, unplaced), unplaced))
	if err := c.create(c.self(), own); err != nil {
		return err
	}
	created := c.pairing.ours[len(c.pairing.ours)-1] // create has appended it.
	return c.fillFromPart(ctx, created, own)
}

// hasPlaceFor reports whether a recording has no message of r, and has not ended before them.
func hasPlaceFor(v *store.View, r moldcast.Range) bool {
	end, hasEnded := v.Ended()
	return moldcast.CountIn(v.Coverage(), r) == 0 && (!hasEnded || r.Next <= end)
}

// self returns our archive, as the source of the parts.
func (c *channelSync) self() Site { return ArchiveSite(c.Archive, c.Archive.Dir()) }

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
