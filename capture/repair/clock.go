package repair

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// The verdict of a date may rely on the times of another site, to prove that the trading hours were covered while our capture
// was down. That is only sound if we know how its clock differs from ours. So this file compares the times of messages that
// both sites have received on their own lines, and stores the offset with the recording, as a store.Witness.
//
// In such a Witness, Offset is the clock of Site minus that of Base. An empty Base is our own clock. An empty Site is one whose
// name is unknown, so only Source identifies it.
//
// A filler completes one of our recordings, which it writes through f.w, from the current source f.src. If that source was
// chosen from the list of another site (isPaired), f.pair.theirs is its entry in that list. The entry has the time From at
// which the recording begins, and in Relayed the witnesses that the site passes on.

// Offsets that differ by at most sameOffset count as equal, because the delays of two lines differ by so much.
const sameOffset = 10 * time.Millisecond

// sitesOf returns, for each site behind a source, a function that finds the packets which that site has received on its own
// lines. A bucket may have several sites. A server that does not list its recordings has none.
func sitesOf(of source) map[string]listing.ReceivedFunc {
	sites := map[string]listing.ReceivedFunc{}
	switch src := of.(type) {
	case *archiveSource:
		copies := listing.PartsOf(src.View) // one for each node that has uploaded the recording; a directory has one
		copies[0].Node = src.Site           // The first node is the one that the list names as its site.
		for _, c := range copies {
			sites[c.Node] = listing.ReceivedBy(c.View)
		}
	case *server:
		if src.listEntry != nil {
			sites[src.listEntry.Site] = src.lastReceived
		}
	}
	return sites
}

// lastReceived is the listing.ReceivedFunc of a peer. It requests a list, because a recovery stream does not mark the messages
// that its site has only copied.
func (s *server) lastReceived(ctx context.Context, below moldcast.Seq) (none store.Observation, _ error) {
	probe := listing.Probe{Recording: s.listEntry.Ref().String(), Below: below}
	list, err := PeerSite(s.config, s.timeout).List(ctx, listing.Query{Channel: s.listEntry.Channel, Times: s.listEntry.Times, IsBrief: true, Probe: probe})
	for _, r := range list {
		if r.Ref() == s.listEntry.Ref() {
			return r.Probed, nil
		}
	}
	return none, err
}

// storeOffsets measures and stores the offsets of the current source's clocks. It does so if the source adds something now, as
// adds says, or if it has added something earlier without a measurement.
func (f *filler) storeOffsets(ctx context.Context, adds bool) error {
	clocks := sitesOf(f.src)
	if len(clocks) == 0 {
		return nil
	}
	if _, isLocal := f.w.(localWriter); isLocal { // Its View shows only the fills and witnesses that are written.
		if err := f.w.View().Archive().Flush(ctx); err != nil {
			return err
		}
	}
	wasUsed, wasMeasured := useOf(f.w.View(), f.src.Name())
	if !adds && !wasUsed {
		return nil
	}
	// The source's own offsets are copied too, so that its times prove the hours here just as they do there.
	if f.isPaired() {
		f.addOffsets(filter(f.pair.theirs.Relayed, func(w store.Witness) bool { return w.Offset != nil }))
	}
	if wasMeasured && !adds {
		return nil
	}
	own := listing.Received(f.w.View())
	compared := own.Bounds()
	// If the source began while we still received an earlier take (before a restart of the sender), its first messages may be of
	// that take although they equal ours. Their times would give a false offset, so only our last message is used.
	if f.isPaired() && f.pair.theirs.From <= f.pair.earlierTakeEnd {
		compared = lastOf(own.Ranges(), 1)
	}
	delete(clocks, store.ThisSite) // Our own clock needs no offset.
	for _, site := range slices.Sorted(maps.Keys(clocks)) {
		measured, err := listing.MeasureOffsets(ctx, f.w.View(), clocks[site], compared)
		if err != nil {
			return fmt.Errorf("the clock of %s cannot be compared with ours: %w; run the repair again", f.src.Name(), err)
		}
		var offsets []store.Witness
		for _, offset := range measured {
			offsets = append(offsets, store.Witness{Site: site, Offset: &offset})
		}
		f.addOffsets(offsets)
	}
	return nil
}

// addOffsets stores the offsets that the recording does not have yet.
func (f *filler) addOffsets(offsets []store.Witness) {
	var stored []store.Witness
	for _, w := range store.Witnesses(f.w.View()) {
		isOtherSource := w.Site == "" && w.Source != f.src.Name()
		if w.Offset != nil && !isOtherSource {
			stored = append(stored, w)
		}
	}
	for _, w := range offsets {
		isSame := func(o store.Witness) bool {
			return o.Site == w.Site && o.Base == w.Base && time.Duration(*o.Offset-*w.Offset).Abs() <= sameOffset
		}
		if !slices.ContainsFunc(stored, isSame) {
			stored = append(stored, w)
			f.addWitness(w)
		}
	}
}

// useOf reports whether a recording has anything from a source, and whether it has an offset that we have measured there.
func useOf(v *store.View, source string) (wasUsed, wasMeasured bool) {
	for f := range v.Files() {
		wasUsed = wasUsed || slices.ContainsFunc(f.Fills, func(fill store.Fill) bool { return fill.Source == source })
		for _, w := range f.Witnesses {
			wasUsed = wasUsed || w.Source == source
			isOffsetToOurClock := w.Offset != nil && w.Base == ""
			wasMeasured = wasMeasured || w.Source == source && isOffsetToOurClock
		}
	}
	return wasUsed, wasMeasured
}
