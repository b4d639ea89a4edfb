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

// Offsets that differ by at most sameOffset count as equal, because the delays of two lines differ by so much.
const sameOffset = 10 * time.Millisecond // The delays of two lines differ by so much.

// sitesOf returns, for each site behind a source, a function that finds the packets which that site has received on its own
// lines. A bucket may have several sites. A server without a list has none.
func sitesOf(of source) map[string]listing.ReceivedFunc {
	sites := map[string]listing.ReceivedFunc{}
	switch src := of.(type) {
	case *archiveSource:
		parts := listing.PartsOf(src.View)
		parts[0].Node = src.Site
		for _, part := range parts {
			sites[part.Node] = listing.ReceivedBy(part.View)
		}
	case *server:
		if src.listed != nil {
			sites[src.listed.Site] = src.lastReceived
		}
	}
	return sites
}

// lastReceived is the listing.ReceivedFunc of a peer. It requests a list, because a recovery stream does not mark the messages
// that its site has only copied.
func (s *server) lastReceived(ctx context.Context, below moldcast.Seq) (none store.Observation, _ error) {
	probe := listing.Probe{Recording: s.listed.Ref().String(), Below: below}
	list, err := PeerSite(s.config, s.timeout).List(ctx, listing.Query{Channel: s.listed.Channel, Times: s.listed.Times, IsBrief: true, Probe: probe})
	for _, r := range list {
		if r.Ref() == s.listed.Ref() {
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
	if f.isListed() {
		f.addOffsets(filter(f.pair.theirs.Relayed, func(w store.Witness) bool { return w.Offset != nil }))
	}
	if wasMeasured && !adds {
		return nil
	}
	own := listing.Received(f.w.View())
	compared := own.Bounds()
	if f.isListed() && f.pair.theirs.From <= f.pair.since { // Its first messages may be of an earlier take that begins alike.
		compared = lastOf(own.Ranges(), 1)
	}
	delete(clocks, store.ThisSite)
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
			wasMeasured = wasMeasured || w.Source == source && w.Offset != nil && w.Base == ""
		}
	}
	return wasUsed, wasMeasured
}
