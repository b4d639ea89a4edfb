package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

// A restore must lose no message that any source has. But a repair refuses messages that it cannot show to be of one of our
// takes. This file is the last resort for those: it finds what no restored recording accounts for, and stores it in a new
// take. A take is one recording of a session; "theirs" is a take of a source, and "ours" is a restored one.
//
// A merge is a running restore, and m.result is the archive that it builds. An addition is one take of a source, and its
// wanted numbers are those that no restored file accounts for. A hole is a range that a take lacks. A doubt is a stored
// warning that a take may mix two runs of the sender.

// keepRest stores the wanted messages that none of the takes has in a new take. It relies on no repair. The new take has a
// doubt, and a hole for what cannot be read, so its date cannot be complete.
func (m merge) keepRest(ctx context.Context, x addition, takes []*store.View) error {
	rest := x.wanted
	for _, ours := range takes {
		known, err := m.known(ctx, ours, x.theirs, rest)
		if err != nil {
			return err
		}
		rest = without(rest, known)
	}
	if len(rest) == 0 {
		return nil
	}
	m.to.space.Allow(0)                                               // The guard has not counted what the repairs have written.
	if err := m.to.space.Claim(bytesOf(x.theirs, rest)); err != nil { // The disk must have room for the copy.
		return err
	}
	w, err := m.result.RecordNew(x.theirs.Ref().Channel, x.theirs.Ref().Session)
	if err != nil {
		return err
	}
	copyErr := copyRest(ctx, w, x.theirs, rest)
	if err := errors.Join(copyErr, w.Close()); err != nil {
		return err
	}
	if err := w.View().CopySchemasFrom(x.theirs); err != nil {
		return err
	}
	reason := fmt.Sprintf("these messages of %v in %s fit no restored take, so they are kept in this one", x.theirs.Ref(), x.theirs.Archive().Dir())
	if !isWholeRaw(x.theirs, rest) {
		m.addFault(w.Ref(), w.Ref().Dir(), w.View().Extent(), reason+", with a doubt")
	}
	return m.result.Audit(store.AuditEntry{Event: store.AuditRepair, Session: w.Ref().String(), By: m.By, Messages: w.View().Info().Messages, Reason: shortened(reason)})
}

// bytesOf estimates the size of some messages by the files that have them.
func bytesOf(v *store.View, ranges []moldcast.Range) (bytes int) {
	wanted := moldcast.SetOf(ranges)
	for f := range v.Files() {
		if wanted.Overlaps(f.Bounds.Seqs()) {
			bytes += int(f.Size)
		}
	}
	return bytes
}

// known returns the numbers of theirs that need no new take, because ours accounts for them: by equal messages, by the same
// holes, or by a prune.
func (m merge) known(ctx context.Context, ours, theirs *store.View, wanted []moldcast.Range) ([]moldcast.Range, error) {
	// This range spans all packets that differ, because equal messages between two different ones are a coincidence.
	var differing moldcast.Range
	err := eachPacket(ctx, theirs, wanted, func(p moldcast.Piece) error {
		const mayReadDisk = true
		c, err := compare.Messages(ours, p.First, p.Msgs, mayReadDisk)
		if c.Different > 0 {
			differing = differing.Span(p.Range())
		}
		return err
	})
	// Coverage is read only now, because the comparison removes from it the damage that it finds.
	known := without(ours.Coverage(), []moldcast.Range{differing})
	// With the margin 0, the times of the two must overlap. The holes and prunes of a take from another time say nothing
	// about theirs.
	if !areNear(ours, theirs, 0) {
		return known, err
	}
	// What theirs lacks within the extent of ours is either held or reported as a hole there.
	known = append(known, without([]moldcast.Range{ours.Extent()}, theirs.Coverage())...)
	switch {
	case m.Pruned: // The user wants pruned messages back, so a prune accounts for nothing.
		return known, err
	case ours.Info().IsPruned(): // The whole take was deleted on purpose.
		return wanted, err
	}
	belowFloor := moldcast.Range{Next: ours.Held().Floor} // Retention has deleted everything there.
	return slices.Concat(known, ours.Pruned(), []moldcast.Range{belowFloor}), err
}

// eachPacket passes the packets of some ranges to use. It skips what is missing or damaged.
func eachPacket(ctx context.Context, v *store.View, ranges []moldcast.Range, use func(moldcast.Piece) error) error {
	for _, r := range ranges {
		for block, err := range v.Cursor(r.First).HeldBelow(ctx, r.Next) {
			if err != nil {
				return err
			}
			for _, p := range block {
				if err := use(p); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// isWholeRaw reports whether the rest is a whole, undamaged recording of a raw feed, which is one without sequence numbers.
// Its copy needs no doubt: it arrives here only because no repair creates a raw recording, and it is never complete anyway.
func isWholeRaw(theirs *store.View, rest []moldcast.Range) bool {
	i := theirs.Info()
	return i.IsRaw() && len(i.Faults) == 0 && rest[0] == theirs.Extent()
}

// copyRest writes the messages rest of theirs into the new take w, with the facts and the doubts of theirs.
func copyRest(ctx context.Context, w *store.Recording, theirs *store.View, rest []moldcast.Range) error {
	bounds, source := rest[0].Span(rest[len(rest)-1]), theirs.Archive().Dir()+":"+theirs.Ref().String()
	w.SetFeed(theirs.Feed())
	w.SetQuiet(theirs.Quiet())
	w.SetPeriod(theirs.Period())
	w.SetLines(theirs.Groups())
	w.SetCurrent(false) // No capture must continue it.
	w.Start(bounds.First)
	w.Expect(bounds.Next)
	if !isWholeRaw(theirs, rest) {
		w.AddDoubt(moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: bounds})
	}
	err := eachPacket(ctx, theirs, rest, func(p moldcast.Piece) error {
		_, err := w.Append(p)
		return err
	})
	if len(w.View().Coverage()) == 0 { // Nothing was readable. A heartbeat gives the hole a time, and so a date.
		w.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: bounds.Next, Stamp: theirs.PacketTimes().To, Line: moldcast.AnswerLine})
	}
	for _, d := range listing.Describe(theirs).Inherited {
		d.State = moldcast.Open // Each archive needs its own acceptance.
		w.AddDoubt(d)
	}
	w.AddFill(store.Fill{FirstSeq: bounds.First, LastSeq: bounds.Next - 1, Source: source})
	return err
}
