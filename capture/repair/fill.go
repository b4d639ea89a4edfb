package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sort"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/verify"
)

const (
	edgeMessages = 4096  // the usual result of source.Edge
	stepMessages = 16384 // of the messages before a late join, so many are in memory at a time
	logEvery     = 5 * time.Second

	// The messages for holes wait in a batch until their source is checked again.
	batchBytes = 4 << 20
	batchTime  = time.Second
	pieceBytes = 64 // the memory of a piece without its messages

	witnessMessages = 32 // They usually fit into one answer.
)

// errOtherTake is wrapped by each error that shows a source to have other messages.
var errOtherTake = errors.New("another take")

// A source holds messages of the session. Lists of ranges are sorted and disjoint.
type source interface {
	// Name is recorded with each fill.
	Name() string

	// Reach precedes Fetch. It fails if the source answers for none of the ranges.
	Reach(ctx context.Context, edges, holes []moldcast.Range) error

	// Fetch passes each wanted message that the source holds to fn once, in any
	// order. Piece.Time is 0 if it is unknown. An error of fn ends the call.
	Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error

	// Edge is a power of 2. The messages from a hole to its next multiple are compared.
	Edge() uint64

	// Coverage lists what the source may hold.
	Coverage() []moldcast.Range

	// Doubts lists the ranges in which the source itself may be wrong, in any order.
	Doubts() []moldcast.Range
}

// ConflictError means that a source has different messages under the same numbers.
type ConflictError struct {
	Session, Source string
	Seq             moldcast.Seq // the first message that was found to differ
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("%s: message %d of %s differs from the stored one; the source has another take, so it is not used", e.Session, e.Seq, e.Source)
}

func (e *ConflictError) Unwrap() error { return errOtherTake }

// Result describes the messages that a repair has stored, and those that it lacks.
type Result struct {
	Holes         int               `json:"holes"`    // before the repair
	Messages      uint64            `json:"messages"` // stored
	Compared      uint64            `json:"compared"` // stored messages that a source was found to match
	Filled        []store.Fill      `json:"filled"`
	Proved        []moldcast.Doubt  `json:"proved,omitempty"`
	Remaining     moldcast.HoleList `json:"hole_list"`
	NeverRecorded uint64            `json:"never_recorded"` // the messages 1..NeverRecorded precede the recording

	failures []error // of sources
}

// A filler stores messages in one recording.
type filler struct {
	Result
	w        *store.Recording
	by       string
	found    verify.Report // before the repair
	proof    verify.Proof
	log      *slog.Logger
	progress rate.Sometimes
	fatal    error // ends the repair; other errors end only the use of one source
	refused  error // of the first source that has another take before a late join

	// witnesses are the highest stored messages that the current source has sent. Two takes
	// may begin with the same messages, and a server forgets its highest ones last.
	witnesses moldcast.Set

	// These describe the current source, too.
	before      []moldcast.Range        // were stored before its use
	joins       []moldcast.Doubt        // were open then
	delivered   moldcast.Set            // it has these messages as they are stored now
	stored      moldcast.Set            // the part of them that it has added
	matched     moldcast.Seq            // one past the highest message that was stored before, and is equal
	matchedTime moldcast.Stamp          // its time at the source, or 0
	ownJoins    map[moldcast.Range]bool // it has caused these, so it cannot prove them
}

func newFiller(w *store.Recording, log *slog.Logger, by string, found verify.Report) *filler {
	f := &filler{w: w, by: by, found: found, log: log, progress: rate.Sometimes{Interval: logEvery}}
	f.Result = Result{Holes: len(w.View().Holes()), Filled: []store.Fill{}}
	f.progress.Do(func() {}) // A short repair logs no progress.
	return f
}

// run uses each source in turn. A *ConflictError next to a hole, or an error of the archive,
// ends it. It also fails if the beginning is still missing and a source of it has another
// take. The result is always valid, and it is durable once the recording is closed.
func (f *filler) run(ctx context.Context, sources []source) error {
	w, log := f.w, f.log
	for _, d := range w.Held().WidenedJoins() {
		w.AddDoubt(d)
	}
	for _, src := range sources {
		err := f.useSource(ctx, src)
		if f.fatal == nil {
			f.fatal = ctx.Err()
		}
		if f.fatal != nil {
			break
		}
		if err != nil {
			f.failures = append(f.failures, err)
		}
	}
	f.Remaining = w.View().Holes()
	for i := range f.Remaining {
		f.Remaining[i].Awaited = false // This repair is their writer.
	}
	if len(f.Remaining) == 0 && len(f.failures) > 0 {
		log.Warn("a source has failed, but no message is missing", "recording", w.Ref(), "err", errors.Join(f.failures...))
	}
	f.NeverRecorded = w.View().Info().NeverRecorded
	if f.NeverRecorded > 0 && f.refused != nil {
		return cmp.Or(f.fatal, fmt.Errorf("the messages before the late join were not fetched: %w", f.refused))
	} else if f.refused != nil {
		log.Warn("a source was refused, but another had the messages before the late join", "recording", w.Ref(), "err", f.refused)
	}
	return f.fatal
}

// useSource runs the steps that need the same source. A failure to prove something only
// leaves the doubt.
func (f *filler) useSource(ctx context.Context, src source) error {
	f.delivered.Clear()
	f.matched = 0
	f.ownJoins = map[moldcast.Range]bool{}
	f.before = f.w.View().Coverage()
	f.joins = f.w.Held().Joins
	if v, ok := src.(*venue); ok {
		v.stored = f.w.View()
	}
	defer f.reportFills(src)
	endErr := f.findEnd(ctx, src)
	if f.fatal != nil || errors.Is(endErr, errOtherTake) {
		return endErr
	}
	if err := f.fillHoles(ctx, src); err != nil {
		return err
	}
	f.fillBeginning(ctx, src)
	if f.fatal != nil || ctx.Err() != nil {
		return nil
	}
	proofErr := f.prove(ctx, src)
	if proofErr != nil {
		return fmt.Errorf("%s proves nothing: %w", src.Name(), proofErr)
	}
	return endErr
}

func (f *filler) fillHoles(ctx context.Context, src source) error {
	holes := mergeAdjacent(f.w.Held().Holes)
	if len(holes) == 0 {
		return nil
	}
	missing := rangesOf(holes)
	edges := edgesOf(missing, intersect(f.w.View().Coverage(), src.Coverage()), moldcast.Seq(src.Edge()))
	if err := src.Reach(ctx, edges, missing); err != nil {
		return err
	}
	same, err := f.compare(ctx, src, edges, 0)
	if errors.As(err, new(*ConflictError)) {
		f.fatal = err
	}
	if err != nil {
		return err
	}
	if same == 0 && f.w.View().Feed().Name != moldcast.DefaultFeed {
		// Other channels and days of a venue's feed use the same numbers, and often the same name.
		return fmt.Errorf("%s has none of the messages next to the holes, so it may hold another channel or day", src.Name())
	} else if same == 0 {
		f.log.Warn("the source has none of the messages next to the holes, so it cannot be compared", "recording", f.w.Ref(), "source", src.Name())
	}
	isJudged := map[moldcast.Range]bool{}
	var batch []moldcast.Piece
	var size int
	var due time.Time // The first piece is stored at once, so that there is a witness.
	err = src.Fetch(ctx, missing, func(p moldcast.Piece) error {
		// Without a comparison, only the times can show that messages are from another day.
		if p.Time == 0 {
			p.Time = interpolate(holes, p.First, p.Arrival)
		} else if apart := time.Duration(p.Time - interpolate(holes, p.First, p.Time)).Abs(); same == 0 && apart >= arbiter.NewDay {
			return fmt.Errorf("%s is probably another take: its message %d was received %v from the messages next to the hole", src.Name(), p.First, apart.Round(time.Minute))
		}
		if hole := holeOf(holes, p.First); !isJudged[hole.Range] {
			isJudged[hole.Range] = true
			f.noteJoin(hole)
		}
		batch = append(batch, clonePiece(p))
		size += pieceBytes + len(p.Msgs.Framed())
		if size < batchBytes && time.Now().Before(due) {
			return nil
		}
		err := f.store(ctx, src, batch)
		batch, size = batch[:0], 0
		due = time.Now().Add(batchTime)
		return err
	})
	if err != nil {
		return err
	}
	return f.store(ctx, src, batch)
}

// fillBeginning fetches the messages before a late join, unless retention has
// deleted the beginning of the recording.
func (f *filler) fillBeginning(ctx context.Context, src source) {
	info := f.w.View().Info()
	if info.NeverRecorded == 0 || info.FirstTime == nil || f.w.Floor() > 0 {
		return
	}
	if err := f.extendBackwards(ctx, src, info); errors.Is(err, errOtherTake) {
		f.refused = cmp.Or(f.refused, err)
	} else if err != nil && f.fatal == nil && ctx.Err() == nil {
		f.log.Warn("the messages before the late join were not fetched", "recording", f.w.Ref(), "err", err)
	}
}

// extendBackwards stores only messages that adjoin the recording. A source that
// lacks some of the earlier messages therefore creates no hole. Nor does a crash,
// because the highest piece is stored first. The seal restores the order.
func (f *filler) extendBackwards(ctx context.Context, src source, info store.Info) error {
	var edge moldcast.Set
	for _, r := range f.w.View().Coverage() {
		edge.Add(moldcast.Range{First: r.First, Next: r.First + moldcast.Seq(min(r.Len(), src.Edge()-edge.Count()))})
	}
	if edge.Count() == 0 {
		return errors.New("no stored message is readable, so no source can be compared")
	}
	if err := src.Reach(ctx, edge.Ranges(), nil); err != nil {
		return err
	}
	// Only one side can be compared, so all of it is required.
	joined := moldcast.StampOf(*info.FirstTime)
	if same, err := f.compare(ctx, src, edge.Ranges(), joined); err != nil {
		return err
	} else if same < edge.Count() {
		return fmt.Errorf("%s has only %d of the first %d stored messages, so it cannot be compared", src.Name(), same, edge.Count())
	}
	for next := info.FirstSeq; next > 1; {
		step := moldcast.Range{First: next - min(next-1, stepMessages), Next: next}
		pieces, err := fetchEnd(ctx, src, step)
		if err != nil {
			return err
		}
		if n := len(pieces); n > 1 && step.First > 1 && pieces[n-1].First == step.First {
			// The step may have cut the lowest packet, so the next step fetches it whole.
			step.First = pieces[n-2].First
			pieces = pieces[:n-1]
		}
		for i := range pieces {
			pieces[i].Time = cmp.Or(pieces[i].Time, joined)
		}
		if err := f.store(ctx, src, pieces); err != nil {
			return err
		}
		next = step.First
		if !f.stored.Contains(next) {
			break
		}
	}
	return nil
}

// fetchEnd returns the longest end of r that src holds without a gap, highest piece first.
func fetchEnd(ctx context.Context, src source, r moldcast.Range) (pieces []moldcast.Piece, err error) {
	err = src.Fetch(ctx, []moldcast.Range{r}, func(p moldcast.Piece) error {
		pieces = append(pieces, clonePiece(p))
		return nil
	})
	slices.SortFunc(pieces, func(a, b moldcast.Piece) int { return cmp.Compare(b.First, a.First) })
	n := 0
	for ; n < len(pieces) && pieces[n].Range().Next == r.Next; n++ {
		r.Next = pieces[n].First
	}
	return pieces[:n], err
}

func clonePiece(p moldcast.Piece) moldcast.Piece {
	p.Msgs = moldcast.MessagesOf(slices.Clone(p.Msgs.Framed()), p.Msgs.Len())
	return p
}

// compare begins the use of a source, and counts the messages of edges that it holds. It
// returns a *ConflictError if one of them differs from the stored message. Unless firstTime
// is 0, the source must have received the first of them at about that time.
func (f *filler) compare(ctx context.Context, src source, edges []moldcast.Range, firstTime moldcast.Stamp) (same uint64, err error) {
	f.witnesses.Clear()
	err = src.Fetch(ctx, edges, func(p moldcast.Piece) error {
		n, err := f.match(src, p)
		if err != nil {
			return err
		}
		holdsFirst := firstTime != 0 && p.Time != 0 && p.First <= edges[0].First
		if apart := time.Duration(p.Time - firstTime).Abs(); holdsFirst && apart >= arbiter.NewDay {
			return fmt.Errorf("%s is probably %w: its message %d was received %v from the stored one", src.Name(), errOtherTake, p.First, apart.Round(time.Minute))
		}
		if n == p.Range().Len() {
			f.addWitnesses(p.Range())
			f.delivered.Add(p.Range())
			if !f.stored.Contains(p.First) && p.Range().Next > f.matched {
				f.matched = p.Range().Next
				f.matchedTime = p.Time
			}
		}
		f.Compared += n
		same += n
		f.logProgress()
		return nil
	})
	return same, err
}

// match counts the messages of p that equal stored ones. It returns a *ConflictError if one differs.
func (f *filler) match(src source, p moldcast.Piece) (same uint64, err error) {
	c, err := compare.Messages(f.w.View(), p.First, p.Msgs, true)
	if err != nil {
		f.fatal = fmt.Errorf("cannot compare %v: %w", p.Range(), err)
		return 0, f.fatal
	}
	if c.Different > 0 {
		return 0, &ConflictError{f.w.Ref().String(), src.Name(), c.At}
	}
	return uint64(c.Same), nil
}

func (f *filler) addWitnesses(r moldcast.Range) {
	f.witnesses.Add(r)
	for f.witnesses.Count() > witnessMessages {
		lowest := f.witnesses.Ranges()[0]
		lowest.Next = lowest.First + moldcast.Seq(min(lowest.Len(), f.witnesses.Count()-witnessMessages))
		f.witnesses.Remove(lowest)
	}
}

// recheck compares the witnesses again. A server may restart with other messages between
// any two answers, so only a later comparison shows that an answer belongs to this take.
func (f *filler) recheck(ctx context.Context, src source) error {
	if _, isArchive := src.(*archiveSource); isArchive {
		return nil
	}
	var same uint64
	err := src.Fetch(ctx, f.witnesses.Ranges(), func(p moldcast.Piece) error {
		n, err := f.match(src, p)
		same += n
		return err
	})
	if conflict, ok := errors.AsType[*ConflictError](err); ok {
		return errRestarted(src, conflict.Seq)
	} else if err == nil && same < f.witnesses.Count() {
		return fmt.Errorf("the server %s no longer has the messages %v, so it cannot be compared again", src.Name(), f.witnesses.Bounds())
	}
	return err
}

func errRestarted(src source, changed moldcast.Seq) error {
	return fmt.Errorf("the server %s has restarted with %w: message %d has changed", src.Name(), errOtherTake, changed)
}

// store appends pieces in their order, if src still has the same take.
func (f *filler) store(ctx context.Context, src source, pieces []moldcast.Piece) error {
	if len(pieces) == 0 {
		return nil
	}
	if err := f.recheck(ctx, src); err != nil {
		return err
	}
	f.doubtUnlinked(src, pieces)
	var added moldcast.Set
	defer f.recordSource(&added, src)
	for _, p := range pieces {
		n, err := f.w.Append(p)
		if err != nil {
			f.fatal = fmt.Errorf("cannot store %v: %w", p.Range(), err)
			return f.fatal
		}
		f.Messages += uint64(n)
		if n > 0 {
			added.Add(p.Range())
			f.addWitnesses(p.Range())
		}
	}
	f.logProgress()
	return nil
}

// recordSource stores from where some messages came.
func (f *filler) recordSource(added *moldcast.Set, src source) {
	for _, r := range added.Ranges() {
		f.w.Filled(store.Fill{FirstSeq: r.First, LastSeq: r.Next - 1, Source: src.Name(), By: f.by})
		f.stored.Add(r)
		f.delivered.Add(r)
	}
}

// reportFills ends the use of a source.
func (f *filler) reportFills(src source) {
	for _, r := range f.stored.Ranges() {
		f.Filled = append(f.Filled, store.Fill{FirstSeq: r.First, LastSeq: r.Next - 1, Source: src.Name()})
	}
	f.stored.Clear()
}

func (f *filler) logProgress() {
	f.progress.Do(func() { f.log.Info("repairing", "recording", f.w.Ref(), "compared", f.Compared, "filled", f.Messages) })
}

// mergeAdjacent merges holes that touch, whatever their reasons.
func mergeAdjacent(holes []moldcast.Hole) (merged []moldcast.Hole) {
	for _, h := range holes {
		if n := len(merged); n > 0 && merged[n-1].Range.Next == h.Range.First {
			merged[n-1].Range.Next, merged[n-1].After = h.Range.Next, h.After
		} else {
			merged = append(merged, h)
		}
	}
	return merged
}

func rangesOf(holes []moldcast.Hole) (ranges []moldcast.Range) {
	for _, h := range holes {
		ranges = append(ranges, h.Range)
	}
	return ranges
}

// holeOf returns the hole that contains q.
func holeOf(holes []moldcast.Hole, q moldcast.Seq) moldcast.Hole {
	return holes[sort.Search(len(holes), func(i int) bool { return holes[i].Range.Next > q })]
}

// edgesOf returns the parts of common that are nearest to each hole, on both sides.
func edgesOf(holes, common []moldcast.Range, size moldcast.Seq) []moldcast.Range {
	var near moldcast.Set
	for _, h := range holes {
		i := sort.Search(len(common), func(i int) bool { return common[i].First >= h.Next })
		if i > 0 {
			next := common[i-1].Next
			near.Add(moldcast.Range{First: max(1, (next-1)&^(size-1)), Next: next})
		}
		if i < len(common) {
			first := common[i].First
			near.Add(moldcast.Range{First: first, Next: min(first|(size-1), math.MaxUint64-1) + 1})
		}
	}
	if size < edgeMessages { // Short edges may be equal on each day, but the highest messages are not.
		near.Add(lastOf(common, uint64(size)))
	}
	return intersect(common, near.Ranges())
}

// intersect returns the ranges that lie in both a and b.
func intersect(a, b []moldcast.Range) (both []moldcast.Range) {
	for i, j := 0, 0; i < len(a) && j < len(b); {
		if part := a[i].Intersect(b[j]); !part.Empty() {
			both = append(both, part)
		}
		if a[i].Next < b[j].Next {
			i++
		} else {
			j++
		}
	}
	return both
}

// interpolate estimates the time of message q from the neighbours of its hole.
// It returns fallback if the hole has none.
func interpolate(holes []moldcast.Hole, q moldcast.Seq, fallback moldcast.Stamp) moldcast.Stamp {
	h := holeOf(holes, q)
	if h.Before == 0 || h.After == 0 {
		return cmp.Or(h.Before, h.After, fallback)
	}
	step := float64(h.After-h.Before) / (float64(h.Range.Len()) + 1)
	return h.Before + moldcast.Stamp(step*float64(q-h.Range.First+1))
}
