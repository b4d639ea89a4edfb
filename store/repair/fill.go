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
)

const (
	edgeMessages = 4096  // An edge of a hole extends to the next multiple of this.
	stepMessages = 16384 // of the messages before a late join, so many are in memory at a time
	logEvery     = 5 * time.Second
)

// A source holds messages of the session. Lists of ranges are sorted and disjoint.
type source interface {
	// Name is recorded with each fill.
	Name() string

	// Reach precedes Fetch. It fails if the source answers for none of the ranges.
	Reach(ctx context.Context, edges, holes []moldcast.Range) error

	// Fetch passes each wanted message that the source holds to fn once, in any
	// order. Piece.Time is 0 if it is unknown. An error of fn ends the call.
	Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error

	// Coverage lists what the source may hold.
	Coverage() []moldcast.Range
}

// ConflictError means that a source has different messages under the same numbers.
type ConflictError struct {
	Session, Source string
	Seq             moldcast.Seq // the first message that was found to differ
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("%s: message %d of %s differs from the stored one; the source has another take, so it is not used", e.Session, e.Seq, e.Source)
}

// Filled is a range that was stored. Both ends are inclusive.
type Filled struct {
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Source   string       `json:"source"`
}

// Hole is a range that is still missing. Both ends are inclusive.
type Hole struct {
	FirstSeq moldcast.Seq        `json:"first_seq"`
	LastSeq  moldcast.Seq        `json:"last_seq"`
	Reason   moldcast.HoleReason `json:"reason"`
}

// Result describes the messages that a repair has stored, and those that it lacks.
type Result struct {
	Holes         int      `json:"holes"`    // before the repair
	Messages      uint64   `json:"messages"` // stored
	Compared      uint64   `json:"compared"` // stored messages that a source was found to match
	Filled        []Filled `json:"filled"`
	Remaining     []Hole   `json:"hole_list"`
	NeverRecorded uint64   `json:"never_recorded"` // the messages 1..NeverRecorded precede the recording

	failures []error // of sources
}

// A filler stores messages in one recording.
type filler struct {
	Result
	w        *store.Recording
	log      *slog.Logger
	progress rate.Sometimes
	fatal    error // ends the repair; other errors end only the use of one source
}

// fill uses each source in turn. A *ConflictError or an error of the archive ends
// it. The result is always valid, and it is durable once w is closed.
func fill(ctx context.Context, w *store.Recording, sources []source, log *slog.Logger) (Result, error) {
	f := &filler{w: w, log: log, progress: rate.Sometimes{Interval: logEvery}}
	f.Result = Result{Holes: len(w.View().Holes()), Filled: []Filled{}, Remaining: []Hole{}}
	f.progress.Do(func() {}) // A short repair logs no progress.
	for _, src := range sources {
		err := f.fillHoles(ctx, src)
		if err == nil {
			f.fillBeginning(ctx, src)
		}
		if f.fatal = cmp.Or(f.fatal, ctx.Err()); f.fatal != nil {
			break
		}
		if err != nil {
			f.failures = append(f.failures, err)
		}
	}
	for _, h := range w.View().Holes() {
		f.Remaining = append(f.Remaining, Hole{h.Range.First, h.Range.Next - 1, h.Reason})
	}
	if len(f.Remaining) == 0 && len(f.failures) > 0 {
		log.Warn("a source has failed, but others had all missing messages", "session", w.Ref(), "err", errors.Join(f.failures...))
	}
	f.NeverRecorded = w.View().Info().NeverRecorded
	return f.Result, f.fatal
}

func (f *filler) fillHoles(ctx context.Context, src source) error {
	holes := mergeAdjacent(f.w.Held().Holes)
	if len(holes) == 0 {
		return nil
	}
	var missing []moldcast.Range
	for _, h := range holes {
		missing = append(missing, h.Range)
	}
	compared, err := f.compare(ctx, src, edgesOf(missing, intersect(f.w.View().Coverage(), src.Coverage())), missing)
	if errors.As(err, new(*ConflictError)) {
		f.fatal = err
	}
	if err != nil {
		return err
	}
	if !compared {
		f.log.Warn("the source has none of the messages next to the holes, so it cannot be compared", "session", f.w.Ref(), "source", src.Name())
	}
	var stored moldcast.Set
	defer f.recordSource(&stored, src)
	return src.Fetch(ctx, missing, func(p moldcast.Piece) error {
		// Without a comparison, only the times can show that messages are from another day.
		if p.Time == 0 {
			p.Time = interpolate(holes, p.First, p.Arrival)
		} else if apart := time.Duration(p.Time - interpolate(holes, p.First, p.Time)).Abs(); !compared && apart >= arbiter.NewDay {
			return fmt.Errorf("%s is probably another take: its message %d was received %v from the messages next to the hole", src.Name(), p.First, apart.Round(time.Minute))
		}
		return f.store(p, &stored)
	})
}

// fillBeginning fetches the messages before a late join, unless retention has
// deleted the beginning of the recording.
func (f *filler) fillBeginning(ctx context.Context, src source) {
	info := f.w.View().Info()
	if info.NeverRecorded == 0 || info.FirstTime == nil || f.w.Floor() > 0 {
		return
	}
	if err := f.extendBackwards(ctx, src, info); err != nil && f.fatal == nil && ctx.Err() == nil {
		f.log.Warn("the messages before the late join were not fetched", "session", f.w.Ref(), "err", err)
	}
}

// extendBackwards stores only messages that adjoin the recording. A source that
// lacks some of the earlier messages therefore creates no hole.
func (f *filler) extendBackwards(ctx context.Context, src source, info store.Info) error {
	edge := []moldcast.Range{{First: info.FirstSeq, Next: info.FirstSeq + min(edgeMessages, info.HeadSeq-info.FirstSeq)}}
	if compared, err := f.compare(ctx, src, intersect(edge, f.w.View().Coverage()), nil); err != nil {
		return err
	} else if !compared {
		return fmt.Errorf("%s has none of the first stored messages, so it cannot be compared", src.Name())
	}
	var stored moldcast.Set
	defer f.recordSource(&stored, src)
	for next := info.FirstSeq; next > 1; {
		step := moldcast.Range{First: next - min(next-1, stepMessages), Next: next}
		pieces, err := fetchEnd(ctx, src, step)
		if err != nil {
			return err
		}
		for _, p := range pieces {
			p.Time = cmp.Or(p.Time, moldcast.StampOf(*info.FirstTime))
			if err := f.store(p, &stored); err != nil {
				return err
			}
		}
		if next = step.First; len(pieces) == 0 || pieces[0].First > next {
			break
		}
	}
	return nil
}

// fetchEnd returns the longest end of r that src holds without a gap, in order.
func fetchEnd(ctx context.Context, src source, r moldcast.Range) (pieces []moldcast.Piece, err error) {
	err = src.Fetch(ctx, []moldcast.Range{r}, func(p moldcast.Piece) error {
		p.Msgs = moldcast.MessagesOf(slices.Clone(p.Msgs.Framed()), p.Msgs.Len())
		pieces = append(pieces, p)
		return nil
	})
	slices.SortFunc(pieces, func(a, b moldcast.Piece) int { return cmp.Compare(a.First, b.First) })
	i := len(pieces)
	for ; i > 0 && pieces[i-1].Range().Next == r.Next; i-- {
		r.Next = pieces[i-1].First
	}
	return pieces[i:], err
}

// compare reports whether src holds any message of edges. It returns a
// *ConflictError if one of them differs from the stored message.
func (f *filler) compare(ctx context.Context, src source, edges, holes []moldcast.Range) (compared bool, err error) {
	if err := src.Reach(ctx, edges, holes); err != nil {
		return false, err
	}
	err = src.Fetch(ctx, edges, func(p moldcast.Piece) error {
		c, err := f.w.View().Compare(p.First, p.Msgs, true)
		if err != nil {
			f.fatal = fmt.Errorf("cannot compare %v: %w", p.Range(), err)
			return f.fatal
		}
		if c.Different > 0 {
			return &ConflictError{f.w.Ref().String(), src.Name(), c.At}
		}
		f.Compared, compared = f.Compared+uint64(c.Same), compared || c.Same > 0
		f.logProgress()
		return nil
	})
	return compared, err
}

func (f *filler) store(p moldcast.Piece, stored *moldcast.Set) error {
	n, err := f.w.Append(p)
	if err != nil {
		f.fatal = fmt.Errorf("cannot store %v: %w", p.Range(), err)
		return f.fatal
	}
	if f.Messages += uint64(n); n > 0 {
		stored.Add(p.Range())
	}
	f.logProgress()
	return nil
}

func (f *filler) recordSource(stored *moldcast.Set, src source) {
	for _, r := range stored.Ranges() {
		f.w.Filled(r, src.Name())
		f.Filled = append(f.Filled, Filled{r.First, r.Next - 1, src.Name()})
	}
}

func (f *filler) logProgress() {
	f.progress.Do(func() { f.log.Info("repairing", "session", f.w.Ref(), "compared", f.Compared, "filled", f.Messages) })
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

// edgesOf returns the parts of common that are nearest to each hole, on both sides.
func edgesOf(holes, common []moldcast.Range) []moldcast.Range {
	var near moldcast.Set
	for _, h := range holes {
		i := sort.Search(len(common), func(i int) bool { return common[i].First >= h.Next })
		if i > 0 {
			next := common[i-1].Next
			near.Add(moldcast.Range{First: max(1, (next-1)&^(edgeMessages-1)), Next: next})
		}
		if i < len(common) {
			first := common[i].First
			near.Add(moldcast.Range{First: first, Next: min(first|(edgeMessages-1), math.MaxUint64-1) + 1})
		}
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
	h := holes[sort.Search(len(holes), func(i int) bool { return holes[i].Range.Next > q })]
	if h.Before == 0 || h.After == 0 {
		return cmp.Or(h.Before, h.After, fallback)
	}
	step := float64(h.After-h.Before) / (float64(h.Range.Len()) + 1)
	return h.Before + moldcast.Stamp(step*float64(q-h.Range.First+1))
}
