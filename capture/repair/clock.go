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

// storeOffset measures the clock of the current source if that adds something now, or has done so without a measurement.
func (f *filler) storeOffset(ctx context.Context, adds bool) error {
	src, isTimed := f.src.(timedSource)
	if !isTimed {
		return nil
	}
	if _, isLocal := f.w.(local); isLocal { // Its View shows only the fills and witnesses that are written.
		if err := f.w.View().Archive().Flush(ctx); err != nil {
			return err
		}
	}
	v := f.w.View()
	stored, wasUsed := storedOffsets(v, f.src.Name())
	isDue := adds || wasUsed && len(stored) == 0
	if !isDue {
		return nil
	}
	own := listing.OwnTimes(v)
	for _, below := range []moldcast.Seq{own.Bounds().First + 1, own.Bounds().Next} { // A clock may step between our first message and the last.
		offset, err := listing.MeasureOffset(ctx, v, src.lastReceived, below)
		if err != nil {
			return fmt.Errorf("the clock of %s cannot be compared with ours: %w; run the repair again", f.src.Name(), err)
		}
		isSame := func(other moldcast.Stamp) bool { return time.Duration(*offset-other).Abs() <= sameOffset }
		if offset != nil && !slices.ContainsFunc(stored, isSame) {
			stored = append(stored, *offset)
			f.w.AddWitness(store.Witness{Source: f.src.Name(), Offset: offset})
		}
	}
	return nil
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
