package compare

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file is the core of `moldtape diff`. It compares two sites' recordings of one take (a session up to a restart of its
// sender), message by message.
//
// The sites may have packed the same messages into different packets, and each has its own holes. So a walk reads both sides in
// step, and cuts the sequence numbers at each edge of a packet or a hole. Within a step, each side has either all messages or
// none:
//
//	here    [1 2 3][4 5]  hole  [8 9]
//	there   [1 2][3 4 5 6 7 8 9]
//	steps   1-2, 3, 4-5, 6-7 (only there), 8-9

// Diff compares each pair message by message. Its memory does not grow with the messages.
// A pair that cannot be read is Unknown, so the only error is that of ctx. The function
// progress may be nil.
func Diff(ctx context.Context, pairs []Pair, progress func(store.Progress)) (Report, error) {
	m := &background.Meter{Report: progress}
	for _, p := range pairs {
		if p.Here != nil && p.There != nil {
			m.Total += p.Here.Info().BytesRaw + p.There.Info().BytesRaw
		}
	}
	report := Report{Outcome: Unknown}
	for _, p := range pairs {
		r := diffPair(ctx, p, m)
		if err := ctx.Err(); err != nil {
			return Report{}, err
		}
		report.Add(r)
	}
	return report, nil
}

// Add adds results. The report gets their worst outcome: Differs is worse than Unknown, which is worse than Same.
func (report *Report) Add(results ...Result) {
	for _, r := range results {
		if len(report.Recordings) == 0 || r.Outcome == Differs || report.Outcome == Same {
			report.Outcome = r.Outcome
		}
		report.Recordings = append(report.Recordings, r)
	}
}

// everything is the range of all sequence numbers.
var everything = ledger.Onward(1)

func diffPair(ctx context.Context, p Pair, m *background.Meter) Result {
	if p.Here == nil || p.There == nil {
		return Result{Outcome: Differs, Here: summaryOf(p.Here), There: summaryOf(p.There)}
	}
	within := cmp.Or(p.Within, everything)
	w := walk{here: newSide("here", p.Here, within), there: newSide("there", p.There, within), meter: m}
	// A segment that one site has copied from the other has the same times at both, so it cannot show which is earlier.
	for _, r := range SharedSegments(p.Here, p.There) {
		w.result.SharedSegments++
		w.untimed.Add(r)
	}
	addUntimed(&w.untimed, p.Here)
	addUntimed(&w.untimed, p.There)
	err := w.run(ctx, within.Intersect(moldcast.Range{Next: max(p.Here.Extent().Next, p.There.Extent().Next)}))
	return w.judge(err)
}

func summaryOf(v *store.View) *store.Summary {
	if v == nil {
		return nil
	}
	return new(v.Summary())
}

// addUntimed adds the messages whose times were invented, or measured by another site. They cannot show which site receives a
// message earlier.
func addUntimed(untimed *moldcast.Set, v *store.View) {
	for f := range v.Files() {
		for _, fill := range f.Fills { // what repairs have added
			untimed.Add(fill.Seqs())
		}
		for _, fill := range f.Imports {
			if fill.Untimed { // The imported file had no times.
				untimed.Add(fill.Seqs())
			}
		}
	}
}

// A side reads a range of one recording. The next sequence number lies either in piece or in absent.
type side struct {
	name   string
	view   *store.View
	within moldcast.Range
	cursor *store.Cursor
	piece  moldcast.Piece // the rest of the current packet
	absent moldcast.Hole  // the latest range without messages, with its reason
	read   uint64         // the number of messages so far
}

func newSide(name string, v *store.View, within moldcast.Range) *side {
	origin := moldcast.Seq(v.Info().NeverRecorded + 1) // above 1 if the capture has joined the session late
	beforeJoin := moldcast.Hole{Range: moldcast.Range{First: 1, Next: origin}, Reason: BeforeJoin}
	return &side{name: name, view: v, within: within, cursor: v.Scan(max(origin, within.First)), absent: beforeJoin}
}

func (s *side) hasMessages() bool { return s.piece.Msgs.Len() > 0 }

// advanceTo makes the packet or the hole at a sequence number the current one, and returns its end.
func (s *side) advanceTo(at moldcast.Seq) (moldcast.Seq, error) {
	if !s.hasMessages() && at >= s.absent.Range.Next {
		p, err := s.cursor.Next()
		switch hole, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole:
			s.absent = hole.Hole
		case err == io.EOF && s.view.Info().State == store.Live:
			s.absent = moldcast.Hole{Range: ledger.Onward(at), Reason: StillLive}
		case err == io.EOF:
			s.absent = moldcast.Hole{Range: ledger.Onward(at), Reason: AfterEnd}
		case err != nil:
			return 0, fmt.Errorf("the recording %s cannot be read: %w", s.name, err)
		case p.First != at:
			return 0, s.errChanged()
		}
		s.piece = p
	}
	if s.hasMessages() {
		return s.piece.Range().Next, nil
	}
	return s.absent.Range.Next, nil
}

func (s *side) errChanged() error {
	return fmt.Errorf("the recording %s has changed during the comparison; repeat the command", s.name)
}

// consume removes the messages of r from the current packet, and returns them. Within a hole, it returns none.
func (s *side) consume(r moldcast.Range) (messages moldcast.Messages) {
	if s.hasMessages() {
		messages, s.piece.Msgs = s.piece.Msgs.Split(int(r.Len()))
		s.piece.First = r.Next
		s.read += r.Len()
	}
	return messages
}

// awaitedOf returns the length of r, which the side lacks, if the side is live and may yet receive it. Otherwise it returns 0.
func (s *side) awaitedOf(r moldcast.Range) uint64 {
	if s.absent.Reason == StillLive {
		return r.Len()
	}
	return 0
}

// checkWhole returns why the messages that were read may not be the whole recording, or nil.
func (s *side) checkWhole(summary *store.Summary) error {
	isDamaged := func(h moldcast.Hole) bool { return h.Reason == moldcast.Damaged }
	switch {
	case summary.Fault != "" || slices.ContainsFunc(summary.HoleList, isDamaged):
		return fmt.Errorf("the recording %s has damage or a fault; run `moldtape verify`", s.name)
	case moldcast.CountIn(s.view.Coverage(), s.within) != s.read:
		return s.errChanged()
	}
	return nil
}

// A walk compares two sides. Each step ends at the next edge of a packet or a hole.
type walk struct {
	here, there *side
	untimed     moldcast.Set // messages that are left out of leads
	awaited     uint64       // messages of one side that the other may yet receive
	leads       leads        // by how much each message arrived earlier here than there
	meter       *background.Meter
	result      Result
}

func (w *walk) run(ctx context.Context, seqs moldcast.Range) error {
	const stepsPerCheck = 1024
	for at, steps := seqs.First, 0; at < seqs.Next; steps++ {
		if steps%stepsPerCheck == 0 {
			w.meter.Add(0) // Each step only adds to Done. This call reports the progress.
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		edgeHere, err := w.here.advanceTo(at)
		if err != nil {
			return err
		}
		edgeThere, err := w.there.advanceTo(at)
		if err != nil {
			return err
		}
		r := moldcast.Range{First: at, Next: min(edgeHere, edgeThere, seqs.Next)}
		w.step(r)
		at = r.Next
	}
	return nil
}

// step compares a range in which each side has either all messages or none.
func (w *walk) step(r moldcast.Range) {
	x := w.here.consume(r)
	y := w.there.consume(r)
	w.meter.Done += uint64(len(x.Framed()) + len(y.Framed()))
	switch {
	case x.Len() == 0 && y.Len() == 0:
		w.result.Neither.add(r, w.here.absent.Reason, w.there.absent.Reason)
	case y.Len() == 0:
		w.result.OnlyHere.add(r, "", w.there.absent.Reason)
		w.awaited += w.there.awaitedOf(r)
	case x.Len() == 0:
		w.result.OnlyThere.add(r, w.here.absent.Reason, "")
		w.awaited += w.here.awaitedOf(r)
	case bytes.Equal(x.Framed(), y.Framed()):
		w.addEqual(r)
	default:
		for q := r.First; q < r.Next; q++ { // Some message differs, so find out which.
			w.compareOne(q, x.Next(), y.Next())
		}
	}
}

func (w *walk) compareOne(q moldcast.Seq, here, there []byte) {
	r := moldcast.Range{First: q, Next: q + 1}
	if bytes.Equal(here, there) {
		w.addEqual(r)
		return
	}
	if w.result.First == nil {
		w.result.First = newDifference(q, here, there)
	}
	w.result.Different.add(r, "", "")
}

// addEqual counts equal messages of the current packets. If both sites have measured their arrival, it also counts by how much
// one was earlier.
func (w *walk) addEqual(r moldcast.Range) {
	w.result.Equal += r.Len()
	x, y := &w.here.piece, &w.there.piece
	isRepaired := (x.Flags|y.Flags)&moldcast.Repaired != 0
	if isRepaired || x.Time == 0 || y.Time == 0 {
		return
	}
	for timed := range w.untimed.Parts(r, false) { // the parts of r that are not in the set
		w.leads.add(int64(y.Time-x.Time), timed.Len())
	}
}

// judge completes the result. The error is the one that has ended the walk.
func (w *walk) judge(err error) Result {
	r := w.result
	r.Here = summaryOf(w.here.view) // Reading may have revealed damage, so the summary is taken afterwards.
	r.There = summaryOf(w.there.view)
	r.Lead = w.leads.summary()
	unequal := r.Different.Messages + r.OnlyHere.Messages + r.OnlyThere.Messages
	if err == nil && unequal > 0 {
		err = checkNumbering(r.Here.Info, r.There.Info)
	}
	if err != nil { // The ranges and counts would be wrong.
		return Result{Outcome: Unknown, Here: r.Here, There: r.There, Doubts: []string{err.Error()}}
	}
	for _, doubt := range []error{w.here.checkWhole(r.Here), w.there.checkWhole(r.There)} {
		if doubt != nil {
			r.Doubts = append(r.Doubts, doubt.Error())
		}
	}
	if w.awaited > 0 {
		r.Doubts = append(r.Doubts, "a side is still live, and may yet receive the newest messages")
	}
	if unequal+r.Equal == 0 {
		r.Doubts = append(r.Doubts, "neither side holds a numbered message")
	}
	switch {
	case unequal > w.awaited: // Messages that a live side may yet receive prove no difference.
		r.Outcome = Differs
	case len(r.Doubts) > 0:
		r.Outcome = Unknown
	default:
		r.Outcome = Same
	}
	return r
}

// checkNumbering returns an error unless one number means one message at both sides.
func checkNumbering(here, there store.Info) error {
	switch {
	case here.Feed != there.Feed:
		return fmt.Errorf("the recordings are not equal, and their feeds %q and %q cannot be compared by number", here.Feed, there.Feed)
	case here.IsRaw():
		return errors.New("the recordings are not equal, and a raw feed cannot be compared by number: each site counts its own arrivals")
	}
	return nil
}
