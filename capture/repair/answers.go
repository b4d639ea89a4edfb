package repair

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store"
)

// This file stores the answers of a source of repairs. An answer is a range of messages that the source has sent together.
// The danger is a source with another take: after a restart of the sender, its messages have the same numbers as ours but other
// content. One answer is always of one take, so an answer that repeats a stored neighbour of its hole shows that its new
// messages fit:
//
//	stored    1 2 3 - - - 7 8
//	answer        3 4 5 6 7       repeats 3 and 7, so 4..6 are stored without a doubt
//	answer          4 5           repeats nothing, so 4..5 are stored with a discontinuity: a recorded doubt that the sender may have restarted
//
// Package continuity has the exact rule. Each answer passes four steps: checkEqual compares it with the stored messages, admit
// opens a discontinuity if it needs one, storeWanted stores it, and noteShown ends the discontinuities that it rules out.
//
// A filler completes one recording, f.w, from the current source, f.src. It keeps three sets of messages: f.held has all that
// are stored, f.added those that this source has supplied, and f.confirmed those that it has too with equal bytes.
// f.shownBoundaries and f.proof collect the evidence for prove.go. An error ends only the use of this source, unless it is
// also put into f.fatal, which ends the repair.

// A target is the holes that one fetch may fill.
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

// recordDiscontinuity stores that a discontinuity has begun or ended. If the current source has both caused and ended it, it
// is removed without a trace. The end of an older one is left to filler.prove, which keeps a record of the proof.
func (f *filler) recordDiscontinuity(d moldcast.Doubt) {
	isOfCurrentSource := d.Time == 0 // Only a doubt that was loaded from the recording has a time.
	switch {
	case d.State != moldcast.Proved:
		f.w.AddDoubt(d)
	case isOfCurrentSource:
		d.State = moldcast.Open // as it was added
		f.w.EndDoubt(d)
	}
}

// settle records that a stored doubt is proved.
func (f *filler) settle(d moldcast.Doubt) {
	d.State = moldcast.Proved
	f.w.SettleDoubt(d)
	f.Proved = append(f.Proved, d)
}

// compare fetches stored messages from the source, and returns a *ConflictError if one differs. It skips those that are
// confirmed already, which means found equal at this source. It also fails if the source answers neither for them nor for the holes.
func (f *filler) compare(ctx context.Context, stored, holes []moldcast.Range) error {
	return f.fetchStored(ctx, query{want: f.confirmed.Missing(stored...)}, holes)
}

func (f *filler) fetchStored(ctx context.Context, q query, holes []moldcast.Range) error {
	if len(q.want)+len(holes) == 0 {
		return nil
	}
	if err := f.src.Reach(ctx, q.want, holes); err != nil {
		f.unreachable = append(f.unreachable, f.src.Name())
		return err
	}
	return f.src.Fetch(ctx, q, f.compareAnswer)
}

// compareAnswer compares an answer with the recording, and stores none of it.
func (f *filler) compareAnswer(a answer) error {
	if err := f.checkEqual(a.pieces, f.held); err != nil {
		return err
	}
	f.theirLastTime = a.pieces[len(a.pieces)-1].Time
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

// storeAnswers stores answers in their order. Each was compared with the recording when it arrived, but is compared again with
// what the earlier ones of the batch have added.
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

// admit opens a discontinuity if the missing messages r need one, given what their answer has shown to be of one take. It must
// precede their storing, so that a crash cannot leave the messages without their doubt.
func (f *filler) admit(r moldcast.Range, to *target, shown continuity.Shown) {
	fill := continuity.Fill{New: r, Hole: holeOf(to.holes, r.First).Range, Shown: shown}
	if f.held.Len() == 0 { // The recording has no message that the answer could repeat.
		switch doubted := shown.Declared.Intersect(r); {
		case !f.isSameTake: // Nothing else has shown that the source has our take either.
			f.discontinuities.Open(moldcast.Replaced, fill.Hole)
		case doubted.Len() > 1: // The source has our take, but itself suspects a restart between two of these messages.
			f.discontinuities.Open(moldcast.Source, doubted)
		}
		return
	}
	// Earlier answers may have filled a part of the hole, so it now reaches only to the nearest stored messages.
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

// appendPiece stores a piece that lies in a hole. A packet that another site has received by multicast keeps its time.
// For any other one, Hole.Place chooses a time that fits between the neighbours of the hole.
func (f *filler) appendPiece(p moldcast.Piece, hole moldcast.Hole) error {
	hasTimeOfLine := p.Flags&moldcast.Repaired == 0 && p.Time != 0
	if hasTimeOfLine {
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

// noteShown notes which stored messages an equal answer has confirmed and shown to be of one take. That may end
// discontinuities.
func (f *filler) noteShown(a answer) {
	for _, stored := range intersect([]moldcast.Range{a.shown.Range}, f.held) {
		shown := continuity.Shown{Range: stored, Declared: a.shown.Declared}
		f.confirmed.Add(stored)
		f.discontinuities.Show(shown)
		// Boundary n lies between the messages n-1 and n.
		for _, boundaries := range shown.Boundaries() {
			f.shownBoundaries.Add(boundaries)
			f.proof.Messages.Add(moldcast.Range{First: boundaries.First - 1, Next: boundaries.Next})
		}
	}
}
