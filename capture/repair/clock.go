package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// This file compares the clock of a source with ours, because its times may prove our trading hours.

const sameOffset = 10 * time.Millisecond // The delays of two lines differ by so much.

// A timedSource can tell the times of its own lines from those that it has copied; see listing.LastReceived.
type timedSource interface {
	lastReceived(ctx context.Context, below moldcast.Seq) (store.Sighting, error)
}

func (s *archiveSource) lastReceived(ctx context.Context, below moldcast.Seq) (store.Sighting, error) {
	return listing.LastReceived(ctx, s.View, below)
}

// lastReceived needs a list, because a stream does not mark the messages that its site has fetched.
func (s *server) lastReceived(ctx context.Context, below moldcast.Seq) (none store.Sighting, _ error) {
	if s.listed == nil {
		return none, nil
	}
	probe := listing.Probe{Recording: s.listed.Ref().String(), Below: below}
	list, err := PeerSite(s.config, s.timeout).List(ctx, listing.Query{Channel: s.listed.Channel, Times: s.listed.Times, IsBrief: true, Probe: probe})
	for _, r := range list {
		if r.Ref() == s.listed.Ref() {
			return r.Probed, nil
		}
	}
	return none, err
}

// storeOffsets measures the clock of the current source if that adds something now, or has done so without a measurement.
func (f *filler) storeOffsets(ctx context.Context, adds bool) error {
	src, isTimed := f.src.(timedSource)
	if !isTimed {
		return nil
	}
	if _, isLocal := f.w.(local); isLocal { // Its View shows only the fills and witnesses that are written.
		if err := f.w.View().Archive().Flush(ctx); err != nil {
			return err
		}
	}
	stored, wasUsed := storedOffsets(f.w.View(), f.src.Name())
	isDue := adds || wasUsed && len(stored) == 0
	if !isDue {
		return nil
	}
	own := listing.OwnTimes(f.w.View())
	measured, err := listing.MeasureOffsets(ctx, f.w.View(), src.lastReceived, own.Bounds())
	if err != nil {
		return fmt.Errorf("the clock of %s cannot be compared with ours: %w; run the repair again", f.src.Name(), err)
	}
	f.addOffsets(f.src.Name(), measured)

	// Relayed times must prove the hours with the same offsets as at the source. Otherwise our copy could be better than the source.
	if relay := f.relay(); relay != nil {
		if len(measured) == 0 { // The verdict then trusts the clock of the source.
			measured = []moldcast.Stamp{0}
		}
		f.addOffsets("the sources of "+f.src.Name(), []moldcast.Stamp{slices.Min(measured) + relay.Lowest, slices.Max(measured) + relay.Highest})
	}
	return nil
}

// addOffsets stores those offsets of a source that the recording does not have yet.
func (f *filler) addOffsets(source string, offsets []moldcast.Stamp) {
	stored, _ := storedOffsets(f.w.View(), source)
	for _, offset := range offsets {
		isSame := func(other moldcast.Stamp) bool { return time.Duration(offset-other).Abs() <= sameOffset }
		if !slices.ContainsFunc(stored, isSame) {
			stored = append(stored, offset)
			f.w.AddWitness(store.Witness{Source: source, Offset: &offset})
		}
	}
}

// relay returns what the current source has learned from other clocks than its own and ours, or nil.
func (f *filler) relay() *listing.Relay {
	if !f.isListed() {
		return nil
	}
	return f.pair.theirs.Relayed
}

// storedOffsets returns those of a source, and whether a recording has anything from that source.
func storedOffsets(v *store.View, source string) (offsets []moldcast.Stamp, wasUsed bool) {
	for f := range v.Files() {
		wasUsed = wasUsed || slices.ContainsFunc(f.Fills, func(fill store.Fill) bool { return fill.Source == source })
		for _, w := range f.Witnesses {
			wasUsed = wasUsed || w.Source == source
			if w.Source == source && w.Offset != nil {
				offsets = append(offsets, *w.Offset)
			}
		}
	}
	return offsets, wasUsed
}
