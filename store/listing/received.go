package listing

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// A Probe requests the result of LastReceived for one recording, so that two sites can compare their clocks.
type Probe struct {
	Recording string       `json:"recording"`
	Below     moldcast.Seq `json:"below"`
}

// OwnTimes returns the messages whose times are neither invented, nor copied by a repair or by an import into a
// captured recording. It does no I/O, so the caller must still skip the pieces that are moldcast.Repaired.
func OwnTimes(v *store.View) (own moldcast.Set) {
	files := slices.Collect(v.Files())
	isCaptured := slices.ContainsFunc(files, store.File.IsCaptured)
	own = moldcast.SetOf(v.Coverage())
	for _, f := range files {
		for _, fill := range f.Fills {
			own.Remove(fill.Seqs())
		}
		hasOtherClock := func(fill store.Fill) bool { return isCaptured || fill.Untimed }
		if !slices.ContainsFunc(f.Imports, hasOtherClock) {
			continue
		}
		for _, added := range f.Spans() { // The range of an import also covers the messages between those that it has added.
			own.Remove(added.Seqs())
		}
	}
	return own
}

// LastReceived returns the highest message below a number that a recording has received from its own lines, or the zero value.
func LastReceived(ctx context.Context, v *store.View, below moldcast.Seq) (last store.Sighting, _ error) {
	const step = 1 << 16 // messages that are read at a time
	own := OwnTimes(v)
	own.Remove(moldcast.Range{First: below, Next: max(below, own.Bounds().Next)})
	for _, rest := range slices.Backward(own.Ranges()) {
		for !rest.Empty() && last.Time == 0 {
			from := rest.Next - moldcast.Seq(min(rest.Len(), step))
			for block, err := range v.Cursor(from).HeldBelow(ctx, rest.Next) {
				if err != nil {
					return last, err
				}
				for _, p := range block {
					if p.Flags&moldcast.Repaired == 0 {
						last = store.Sighting{First: p.Range().Next - 1, Next: p.Range().Next, Time: p.Time}
					}
				}
			}
			rest.Next = from
		}
	}
	return last, nil
}

// A ReceivedFunc is LastReceived for the copy of a recording at another site.
type ReceivedFunc func(ctx context.Context, below moldcast.Seq) (store.Sighting, error)

// MeasureOffsets returns the time of another site minus ours, on messages that both have received from a line. A clock may step, so
// it measures at both ends of a range of such messages. The result lacks each end at or below which there is no common message.
func MeasureOffsets(ctx context.Context, v *store.View, other ReceivedFunc, seqs moldcast.Range) (offsets []moldcast.Stamp, _ error) {
	for _, below := range []moldcast.Seq{seqs.First + 1, seqs.Next} {
		offset, err := measureOffset(ctx, v, other, below)
		if err != nil {
			return nil, err
		}
		if offset != nil {
			offsets = append(offsets, *offset)
		}
	}
	return offsets, nil
}

// measureOffset uses the highest common message below a number. The result is nil without such a message.
func measureOffset(ctx context.Context, v *store.View, other ReceivedFunc, below moldcast.Seq) (*moldcast.Stamp, error) {
	const maxProbes = 16 // Each one skips an outage of each site.
	theirs := store.Sighting{Next: below}
	for range maxProbes {
		ours, err := LastReceived(ctx, v, theirs.Next)
		if err != nil || ours.Time == 0 {
			return nil, err
		}
		theirs, err = other(ctx, ours.Next)
		if err != nil {
			return nil, err
		}
		if theirs.Next == ours.Next {
			return new(theirs.Time - ours.Time), nil
		}
	}
	return nil, nil
}
