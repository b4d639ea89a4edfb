package repair

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// This file compares the clock of a source with ours, because its times may prove our trading hours.

const (
	maxProbes  = 16                    // Each one skips an outage of each site.
	sameOffset = 10 * time.Millisecond // The delays of two lines differ by so much.
)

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
	stored, wasUsed := storedOffset(f.w.View(), f.src.Name())
	isDue := adds || wasUsed && stored == nil
	if !isDue {
		return nil
	}
	offset, err := measureOffset(ctx, f.w.View(), src)
	if err != nil {
		return fmt.Errorf("the clock of %s cannot be compared with ours: %w; run the repair again", f.src.Name(), err)
	}
	isNew := offset != nil && (stored == nil || time.Duration(*offset-*stored).Abs() > sameOffset)
	if isNew {
		f.w.AddWitness(store.Witness{Source: f.src.Name(), Offset: offset})
	}
	return nil
}

// storedOffset returns the last offset of a source or nil, and whether a recording has anything from that source.
func storedOffset(v *store.View, source string) (offset *moldcast.Stamp, wasUsed bool) {
	for f := range v.Files() {
		wasUsed = wasUsed || slices.ContainsFunc(f.Fills, func(fill store.Fill) bool { return fill.Source == source })
		for _, w := range f.Witnesses {
			if w.Source == source {
				wasUsed = true
				offset = cmp.Or(w.Offset, offset)
			}
		}
	}
	return offset, wasUsed
}

// measureOffset uses the highest message that both have received from a line. Each side in turn skips what
// it has not. The result is nil without such a message.
func measureOffset(ctx context.Context, v *store.View, src timedSource) (*moldcast.Stamp, error) {
	theirs := store.Sighting{Next: math.MaxUint64}
	for range maxProbes {
		ours, err := listing.LastReceived(ctx, v, theirs.Next)
		if err != nil || ours.Time == 0 {
			return nil, err
		}
		theirs, err = src.lastReceived(ctx, ours.Next)
		if err != nil {
			return nil, err
		}
		if theirs.Next == ours.Next {
			return new(theirs.Time - ours.Time), nil
		}
	}
	return nil, nil
}
