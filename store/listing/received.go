package listing

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file says whose clock has timed each stored message, and measures how far the clocks of two sites differ.
//
// Not every time in a recording is from its own capture. A repair copies messages with the times of another site, an import
// adds those of a file, and a file without times gets invented ones. A verdict must not mix these clocks. Two clocks can be
// compared on a message that both sites have received from a line (the venue's multicast feed): if message 500 has
// 09:30:00.2 here and 09:30:02.2 there, the offset is 2 s.
//
// Each file of a recording lists what repairs (Fills) and imports (Imports) have added to it. A View is a recording that is open
// for reading, and its Coverage has the ranges of all stored messages.

// A Probe requests the result of LastReceived for one recording, so that two sites can compare their clocks.
type Probe struct {
	Recording string       `json:"recording"`
	Below     moldcast.Seq `json:"below"`
}

// OwnTimes returns the messages whose times are neither invented, nor copied by a repair or by an import into a
// captured recording. It does no I/O, so the caller must still skip the retransmitted packets (flag moldcast.Repaired).
func OwnTimes(v *store.View) (own moldcast.Set) {
	files := slices.Collect(v.Files())
	isCaptured := slices.ContainsFunc(files, store.File.IsCaptured)
	own = moldcast.SetOf(v.Coverage())
	for _, f := range files {
		for _, fill := range f.Fills { // the ranges that repairs have copied
			own.Remove(fill.Seqs())
		}
		// Without a capture, the clock of the imported files counts as the recording's own, provided that they have times.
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

// Received is OwnTimes plus the messages that this site has received itself, and that a repair has stored again after a
// split or a restore. A witness, which is a stored note about a site's observations, says which those are.
func Received(v *store.View) moldcast.Set {
	own := OwnTimes(v)
	for _, w := range store.Witnesses(v) {
		if w.Site == store.ThisSite {
			own.AddAll(new(moldcast.SetOf(w.Timed)))
		}
	}
	return own
}

// IsCaptured reports whether a recording is from a capture, ours or that of a source.
func IsCaptured(v *store.View) bool {
	files := slices.Collect(v.Files())
	isImported := slices.ContainsFunc(files, func(f store.File) bool { return len(f.Imports) > 0 })
	// A recording that a repair has copied from another site's capture has only that site's observations to show it.
	return slices.ContainsFunc(files, store.File.IsCaptured) || !isImported && len(v.Witnessed().Packets) > 0
}

// OtherTimes has the messages whose times are not from the recording's own clock, besides those that are marked as repaired.
// Each set includes the next one.
type OtherTimes struct {
	Copied   moldcast.Set // from another archive or from a file
	Imported moldcast.Set // from a file
	Invented moldcast.Set // from a file without times

	importedControls []uint64 // the numbers of the files to which an import has added heartbeats or other control packets
}

// IsImported reports whether an import has added a packet to a recording with another clock.
// Version 1.2 has not marked the heartbeats, so one that follows an imported message is taken to be from the same file.
func (o *OtherTimes) IsImported(s store.Observation) bool {
	return o.Imported.Contains(s.Next-1) || slices.Contains(o.importedControls, s.File)
}

// HasImported reports whether IsImported holds for any packet.
func (o *OtherTimes) HasImported() bool { return o.Imported.Len() > 0 || len(o.importedControls) > 0 }

// OtherTimesOf sorts the messages of a recording by the origin of their times. It does no I/O. If a recording is imported
// from several files, the first file counts as the recording's own clock.
func OtherTimesOf(v *store.View) (other OtherTimes) {
	var imports []store.Fill
	var isCaptured bool
	isCompared := map[string]bool{} // the sources whose clock a witness describes, so that it is not the recording's own
	for f := range v.Files() {
		imports = append(imports, f.Imports...)
		isCaptured = isCaptured || f.IsCaptured()
		for _, w := range f.Witnesses {
			isCompared[w.Source] = true
		}
		if len(f.ControlImports) > 0 {
			other.importedControls = append(other.importedControls, f.Number)
		}
	}
	own := OwnTimes(v)
	for _, fill := range imports {
		if isCompared[fill.Source] && !isCaptured {
			own.Remove(fill.Seqs())
		}
	}
	other.Copied = moldcast.SetOf(own.Missing(v.Coverage()...))
	for _, fill := range imports {
		for r := range other.Copied.Parts(fill.Seqs(), true) { // the imported messages that are in Copied
			other.Imported.Add(r)
			if fill.Untimed {
				other.Invented.Add(r)
			}
		}
	}
	return other
}

// FileOf returns the number of the file in which a capture has stored a packet, or 0 if no capture has. Unlike a time, that
// number shows on which side of a restart the packet has arrived.
func FileOf(s store.Observation, files []store.File) uint64 {
	for _, f := range files {
		hasMessages := slices.ContainsFunc(f.Spans(), func(r ledger.TimedRange) bool { return r.Seqs().Overlaps(s.Seqs()) })
		// A new journal does not show its capture yet, so each file without repairs and imports counts as received too.
		isReceived := f.IsOfLines() || len(f.Fills)+len(f.Imports) == 0
		if isReceived && (hasMessages || s.File == f.Number) {
			return f.Number
		}
	}
	return 0
}

// PartsOf divides a recording in a bucket into parts: what each node has uploaded, with the times of that node's clock. A
// recording in a directory has one part, whose Node is empty.
func PartsOf(v *store.View) []store.Part {
	parts := v.Parts()
	switch len(parts) {
	case 0:
		parts = []store.Part{{View: v}}
	case 1:
		parts[0].View = v // Its files are open already.
	}
	return parts
}

// LastReceived returns the highest message below a number that a recording has received from its own lines, or the zero value.
func LastReceived(ctx context.Context, v *store.View, below moldcast.Seq) (last store.Observation, _ error) {
	const step = 1 << 16 // messages that are read at a time
	own := Received(v)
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
						last = store.Observation{First: p.Range().Next - 1, Next: p.Range().Next, Time: p.Time}
					}
				}
			}
			rest.Next = from
		}
	}
	return last, nil
}

// A ReceivedFunc is LastReceived for the copy of a recording at another site.
type ReceivedFunc func(ctx context.Context, below moldcast.Seq) (store.Observation, error)

// ReceivedBy returns the ReceivedFunc of a recording that is open here.
func ReceivedBy(v *store.View) ReceivedFunc {
	return func(ctx context.Context, below moldcast.Seq) (store.Observation, error) {
		return LastReceived(ctx, v, below)
	}
}

// OffsetsBetween compares the clocks of each two nodes that have uploaded one recording. Each result has only an Offset: how far
// the clock of its Site is ahead of that of its Base.
func OffsetsBetween(ctx context.Context, parts []store.Part) (offsets []store.Witness, _ error) {
	for i, x := range parts {
		for _, y := range parts[:i] {
			ofX, ofY := Received(x.View), Received(y.View)
			measured, err := MeasureOffsets(ctx, x.View, ReceivedBy(y.View), ofX.Bounds().Intersect(ofY.Bounds()))
			if err != nil {
				return nil, err
			}
			for _, ahead := range measured {
				offsets = append(offsets, store.Witness{Site: y.Node, Base: x.Node, Offset: &ahead})
				offsets = append(offsets, store.Witness{Site: x.Node, Base: y.Node, Offset: new(-ahead)})
			}
		}
	}
	return offsets, nil
}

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

// measureOffset compares the times of the highest message below a number that both sites have received. The sites take turns
// to name their highest one, until they agree. The result is nil without such a message.
func measureOffset(ctx context.Context, v *store.View, other ReceivedFunc, below moldcast.Seq) (*moldcast.Stamp, error) {
	const maxProbes = 16 // Each round skips one outage of each site, and may cost a request over the network.
	theirs := store.Observation{Next: below}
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
