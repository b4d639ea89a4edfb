package repair

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
)

// This file applies the rule of package continuity. Each answer is compared, admitted, stored and shown.

// A target is what one fetch may store.
type target struct {
	holes      []moldcast.Hole
	wanted     *moldcast.Set // the part of them that is still missing
	unrecorded moldcast.Set  // stored messages whose source is not recorded yet
}

func newTarget(holes []moldcast.Hole) *target {
	return &target{holes: holes, wanted: setOf(rangesOf(holes))}
}

func (f *filler) loadDiscontinuities() {
	f.discontinuities = continuity.New(f.recordDiscontinuity)
	for _, d := range f.w.View().Held().Discontinuities {
		f.discontinuities.Load(d)
	}
}

// recordDiscontinuity stores a discontinuity that has begun or ended. One of the current source ends without a trace.
// An older one has a time, and is left to prove.
func (f *filler) recordDiscontinuity(d moldcast.Doubt) {
	switch {
	case d.State != moldcast.Proved:
		f.w.AddDoubt(d)
	case d.Time == 0:
		d.State = moldcast.Open
		f.w.EndDoubt(d)
	}
}

// settle ends a stored doubt.
func (f *filler) settle(d moldcast.Doubt) {
	d.State = moldcast.Proved
	f.w.SettleDoubt(d)
	f.Proved = append(f.Proved, d)
}

// compare fetches the stored messages that the source has not delivered yet, without their neighbours.
// It returns a *ConflictError if one differs. The source must answer for them, or for the holes.
func (f *filler) compare(ctx context.Context, stored, holes []moldcast.Range) error {
	return f.fetchStored(ctx, query{want: f.confirmed.Missing(stored...)}, holes)
}

func (f *filler) fetchStored(ctx context.Context, q query, holes []moldcast.Range) error {
	if len(q.want)+len(holes) == 0 {
		return nil
	}
	if err := f.src.Reach(ctx, q.want, holes); err != nil {
		f.silent = append(f.silent, f.src.Name())
		return err
	}
	return f.src.Fetch(ctx, q, f.compareAnswer)
}

// compareAnswer uses an answer without storing any of it.
func (f *filler) compareAnswer(a answer) error {
	if err := f.checkEqual(a.pieces, f.held); err != nil {
		return err
	}
	f.lastTime = a.pieces[len(a.pieces)-1].Time
	before := f.confirmed.Count()
	f.noteShown(a)
	f.Compared += f.confirmed.Count() - before
	f.logProgress()
	return nil
}

// checkEqual compares the pieces that have a message of stored. It returns a *ConflictError if one differs.
func (f *filler) checkEqual(pieces []moldcast.Piece, stored *moldcast.Set) error {
	for _, p := range pieces {
		if !stored.Overlaps(p.Range()) {
			continue
		}
		c, err := f.w.Compare(p)
		if err != nil {
			f.fatal = fmt.Errorf("cannot compare %v: %w", p.Range(), err)
			return f.fatal
		}
		if c.Different > 0 {
			return &ConflictError{f.w.Ref().String(), f.src.Name(), c.At}
		}
	}
	return nil
}

// storeAnswers stores answers in their order. They have matched what was stored when they arrived.
func (f *filler) storeAnswers(batch []answer, to *target) error {
	var bytes int
	for _, a := range batch {
		bytes += a.bytes
	}
	if err := checkRoom(f.archive, bytes); err != nil {
		f.fatal = err
		return err
	}
	defer f.recordSource(to)
	for _, a := range batch {
		if err := f.checkEqual(a.pieces, &f.added); err != nil {
			return err
		}
		for _, r := range intersect([]moldcast.Range{a.shown.Range}, to.wanted) {
			f.admit(r, to, a.shown)
		}
		for _, p := range a.pieces {
			if err := f.storeWanted(p, to); err != nil {
				return err
			}
		}
		f.noteShown(a)
	}
	return nil
}

// admit precedes the storing of the missing messages r, and opens a discontinuity if they need one.
func (f *filler) admit(r moldcast.Range, to *target, shown continuity.Shown) {
	fill := continuity.Fill{New: r, Hole: holeOf(to.holes, r.First).Range, Shown: shown}
	if f.held.Len() == 0 {
		switch doubted := shown.Declared.Intersect(r); {
		case !f.isSameTake:
			f.discontinuities.Open(moldcast.Replaced, fill.Hole)
		case doubted.Len() > 1: // The first answer needs no link to a stored message, but it keeps the doubts of its source.
			f.discontinuities.Open(moldcast.Source, doubted)
		}
		return
	}
	for _, q := range neighboursOf(r, f.held.Ranges()) {
		if q.First < r.First {
			fill.HasLower = true
			fill.Hole.First = q.Next
		} else {
			fill.HasUpper = true
			fill.Hole.Next = q.First
		}
	}
	f.discontinuities.Admit(fill)
}

// storeWanted stores the wanted messages of p.
func (f *filler) storeWanted(p moldcast.Piece, to *target) error {
	for p.Msgs.Len() > 0 {
		r, isWanted := to.wanted.Cut(p.Range())
		part := p.Cut(int(r.Len()))
		if !isWanted {
			continue
		}
		if err := f.appendPreferringOurs(part, holeOf(to.holes, r.First)); err != nil {
			f.fatal = fmt.Errorf("cannot store %v: %w", r, err)
			return f.fatal
		}
		to.wanted.Remove(r)
		to.unrecorded.Add(r)
		f.held.Add(r)
		f.added.Add(r)
		f.Messages += r.Len()
	}
	return nil
}

// appendPiece stores a piece that lies in a hole. A packet of another archive's lines stays as it is.
func (f *filler) appendPiece(p moldcast.Piece, hole moldcast.Hole) error {
	if p.Flags&moldcast.Repaired == 0 && p.Time != 0 {
		_, err := f.w.Append(p)
		return err
	}
	for p.Msgs.Len() > 0 {
		if _, err := f.w.Append(hole.Place(&p)); err != nil {
			return err
		}
	}
	return nil
}

// recordSource stores from where the newest messages came.
func (f *filler) recordSource(to *target) {
	for _, r := range to.unrecorded.Ranges() {
		f.w.AddFill(store.Fill{FirstSeq: r.First, LastSeq: r.Next - 1, Source: f.src.Name(), By: f.by})
	}
	to.unrecorded.Clear()
	f.logProgress()
}

// noteShown notes an answer whose messages equal all stored ones, and ends the discontinuities that it completes.
func (f *filler) noteShown(a answer) {
	for _, run := range intersect([]moldcast.Range{a.shown.Range}, f.held) {
		shown := continuity.Shown{Range: run, Declared: a.shown.Declared}
		f.confirmed.Add(run)
		f.discontinuities.Show(shown)
		for _, boundaries := range shown.Boundaries() {
			f.shown.Add(boundaries)
			f.proof.Messages.Add(moldcast.Range{First: boundaries.First - 1, Next: boundaries.Next})
		}
	}
}
