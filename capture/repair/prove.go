package repair

import (
	"context"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

// This file ends discontinuities (possible restarts of the sender), and collects the proof that ends faults (damaged or
// missing files). Both need a source that has the same messages, and shows them to be of one take, which means
// that no restart lies between them. An answer, which the source has sent in one piece, is always of one take.
//
// A boundary lies between two neighbouring messages, and an equal answer shows each boundary within it. A discontinuity ends
// when all its boundaries are shown. That may take several answers, which must overlap:
//
//	discontinuity   3 4 5 6 7
//	answer          3 4 5
//	answer              5 6 7       after 6 7 alone, the boundary between 5 and 6 would stay in doubt
//
// A filler completes one recording, f.w, from one source after the other, and prove runs after the current source, f.src, has
// filled the holes. f.held has the messages that we store, f.confirmed those that f.src has too with equal bytes, and
// f.shownBoundaries the boundaries that any source has shown. If the source was chosen from the list of another site's
// recordings, f.pair describes our recording and theirs. Declared returns the part of a range in which such a recording itself
// suspects a restart. Discontinuities are ended here, while f.proof is left for the Job, which ends faults with it.

// verifySource verifies a source that is an archive, if it may have to prove something. Its faults then count as doubts, so a
// damaged source proves nothing there.
func (f *filler) verifySource(ctx context.Context) error {
	archive, isArchive := f.src.(*archiveSource)
	if !isArchive {
		return nil
	}
	if len(f.storedDiscontinuities())+len(f.needsOfFaults()) > 0 {
		if _, err := verify.Inspect(ctx, archive.View.Archive(), []store.Ref{archive.Ref()}); err != nil {
			return err
		}
	}

	// The source may be a part of one of our own recordings that is being split. partsOf has narrowed the doubts of such a part
	// on purpose, so they are widened again only if it has a fault.
	isSoundPart := archive.Site == store.ThisSite && archive.View.Info().Fault == ""
	if !isSoundPart {
		archive.Doubts = slices.Concat(archive.Doubts, listing.Describe(archive.View).Doubts)
	}
	return nil
}

// storedDiscontinuities returns the open and the accepted discontinuities that answers can end. Replaced is not
// among them: a source has then supplied all messages, so an answer could only confirm that source.
func (f *filler) storedDiscontinuities() []moldcast.Doubt {
	return slices.DeleteFunc(f.w.View().Info().Doubts, func(d moldcast.Doubt) bool {
		return !d.IsDiscontinuity() || d.Reason == moldcast.Replaced
	})
}

// needsOfFaults returns the messages whose comparison may end a fault.
func (f *filler) needsOfFaults() (ranges []moldcast.Range) {
	needed, needsAll := f.verified.Needs()
	if needsAll {
		needed.Add(f.w.View().Extent())
	}
	for _, r := range needed.Ranges() {
		ranges = append(ranges, r.Widen()) // A single message has no boundary.
	}
	return ranges
}

// prove compares what is in doubt with the source, and ends the discontinuities that it confirms.
func (f *filler) prove(ctx context.Context) error {
	stored := f.storedDiscontinuities()
	links := linker{extent: f.w.View().Extent(), trusted: messagesOf(stored).Missing(f.held.Ranges()...)}
	wanted := f.needsOfFaults()
	for _, d := range stored {
		wanted = append(wanted, links.of(d)...)
	}
	if err := f.showBoundaries(ctx, wanted); err != nil {
		return err
	}
	// A server may have changed its take between two answers that only adjoin. Their boundary is pending until a further answer.
	if s, isServer := f.src.(*server); isServer && s.grouper.HasPending() {
		if err := f.showBoundaries(ctx, wanted); err != nil {
			return err
		}
	}
	linesErr := f.combineLines(ctx) // A request that fails there does not undo what the answers have shown.
	if errors.Is(linesErr, errOtherTake) {
		return linesErr
	}
	if theirs := f.listedSource(); theirs != nil {
		f.proof.AllUntil = max(f.proof.AllUntil, f.equalsAllUntil(theirs))
	}
	f.combineSites()
	isProved := func(d moldcast.Doubt) bool { return slices.ContainsFunc(links.of(d), f.isShown) }
	f.discontinuities.End(func(open *continuity.Discontinuity) bool { return isProved(open.Doubt) })
	for _, d := range f.storedDiscontinuities() {
		if isProved(d) && f.isIndependentOf(ctx, d) { // A mere copy of our own messages cannot settle a conflict.
			f.settle(d)
		} else {
			f.narrowToSource(d)
		}
	}
	return linesErr
}

// narrowToSource gives a copy the doubt of its source instead of a wider one. For example, we join at message 485, and fetch
// 1..484 from a site with the doubt 448..459. No answer links message 1 to our lines, so all of 1..485 is in doubt at first.
// The days before message 448 would then fail here, although they pass at that site. The same holds if that site has lost or
// pruned the first messages of our doubt: only the part that it cannot show stays in doubt.
func (f *filler) narrowToSource(d moldcast.Doubt) {
	if !d.HasTwoSides() || d.State != moldcast.Open || !f.isPaired() || !f.isSameTake {
		return
	}
	unshown := setOf(f.shownBoundaries.Missing(continuity.Boundaries(d.Range))).Bounds()
	rest := moldcast.Range{First: unshown.First - 1, Next: unshown.Next}

	// A skip between two adjacent messages is how a failover is recorded. Ours would look like a second, independent sighting of
	// the source's failover, and combineSites would settle both.
	looksLikeFailover := d.Reason == moldcast.Skipped && rest.Len() == 2
	isDoubtedBySource := !f.pair.theirs.Declared(rest).Empty()
	// A source that lacks the end of d narrows nothing. It may hold a later take, whose first messages have filled our hole.
	lacksBeginning := rest.First == d.Range.First && !setOf(f.pair.theirs.Held).Contains(rest.First)
	if rest != d.Range && (isDoubtedBySource || lacksBeginning) && !looksLikeFailover {
		f.discontinuities.Open(d.Reason, rest) // It precedes the end of d, so that a crash leaves both.
		f.settle(d)
	}
}

// isShown reports whether r is shown to be of one take.
func (f *filler) isShown(r moldcast.Range) bool {
	return f.shownBoundaries.Includes(continuity.Boundaries(r))
}

func messagesOf(doubts []moldcast.Doubt) *moldcast.Set {
	s := new(moldcast.Set)
	for _, d := range doubts {
		s.Add(d.Range)
	}
	return s
}

// A linker says which range must be shown to be of one take to end a discontinuity.
type linker struct {
	extent  moldcast.Range
	trusted []moldcast.Range // the stored messages that are in no discontinuity
}

// of returns some ranges, of which any one suffices. Usually that is the range of d, whose ends our own lines have delivered.
// But in some discontinuities any message may be wrong, and the source may be where those came from. The range then reaches to
// a trusted message on either side.
func (l linker) of(d moldcast.Doubt) (links []moldcast.Range) {
	r := d.Range.Intersect(l.extent) // One side may be pruned, or may never have existed.
	switch {
	case d.HasTwoSides() && r.Len() > 1: // Its two ends are trusted, and both still exist.
		return []moldcast.Range{r}
	case len(l.trusted) == 0:
		return []moldcast.Range{l.extent}
	}
	for _, anchor := range neighboursOf(r, l.trusted) {
		links = append(links, r.Span(anchor))
	}
	return links
}

// showBoundaries fetches and compares the messages around those boundaries of some ranges that no answer has shown yet. The
// ranges may be in any order.
func (f *filler) showBoundaries(ctx context.Context, ranges []moldcast.Range) error {
	var boundaries moldcast.Set
	for _, r := range intersect(intersect(setOf(ranges).Ranges(), f.held), setOf(f.src.Coverage())) {
		boundaries.Add(continuity.Boundaries(r))
	}
	want := f.shownBoundaries.Missing(boundaries.Ranges()...)
	return f.fetchStored(ctx, query{want: want, stored: f.held.Bounds(), isForBoundaries: true}, nil)
}

// equalsAllUntil returns the time until which the source has the same messages as we, and has seen no others. That is
// store.Forever if the source has seen the take end, and 0 if it proves nothing. CME and NYSE send no End of Session, so their
// takes end at a confirmed change to the next one. Any other recording is proved up to the last packet of the source.
func (f *filler) equalsAllUntil(theirs *listing.Recording) moldcast.Stamp {
	v := f.w.View()
	compared := moldcast.Range{First: v.Extent().First, Next: theirs.Extent.Next}
	isComparable := v.Info().Unsequenced == 0 && theirs.IsAllNumbered // Packets without a number cannot be compared.
	isEqual := len(f.confirmed.Missing(compared)) == 0 && theirs.Declared(compared.Widen()).Empty()
	end, hasEnded := v.Ended()
	hasOurEnd := hasEnded && end == theirs.End
	hasCommonMessage := !compared.Empty() // Without one, the source may hold a later take.
	hasSeenEnd := hasOurEnd || f.pair.hasGivenWay && hasCommonMessage
	switch {
	case !isComparable || !isEqual:
		return 0
	case hasSeenEnd && compared == v.Extent():
		return store.Forever
	case !hasCommonMessage:
		return 0
	}
	return theirs.To
}

// combineSites shows two kinds of boundaries that no answer can. A listed recording is of one take wherever it has no doubt,
// even across a hole that both sites have. And two sites settle a failover that both have seen: another address has
// continued with the next number. An equal time for that doubt means that the other site has only a copy of our own.
func (f *filler) combineSites() {
	if !f.isPaired() {
		return
	}
	for _, hole := range f.confirmed.Missing(f.confirmed.Bounds()) {
		if !f.held.Overlaps(hole) && f.pair.theirs.Declared(hole.Widen()).Empty() {
			f.shownBoundaries.Add(continuity.Boundaries(hole.Widen()))
		}
	}
	for _, ours := range f.pair.ours.Failovers {
		confirms := func(theirs moldcast.Doubt) bool { return theirs.Range == ours.Range && theirs.Time != ours.Time }
		if slices.ContainsFunc(f.pair.theirs.Failovers, confirms) && f.confirmed.Includes(ours.Range) {
			f.shownBoundaries.Add(continuity.Boundaries(ours.Range))
		}
	}
}
