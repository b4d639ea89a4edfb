// Package repair fills the holes of a recording from request servers, recovery
// streams and other archives.
//
// Each source is first compared with up to 4,096 stored messages on each side of
// every hole. One difference ends the repair, because the source then has another
// take. Otherwise its messages are stored, and each fill is recorded with its source.
package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sort"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
)

// leafMessages is the size of the aligned range that is compared at each edge of
// a hole.
const leafMessages = 4096

// Source holds messages of the session. Lists of ranges are sorted and disjoint.
type Source interface {
	// Name is recorded with each fill.
	Name() string

	// Reach precedes Fetch. It fails if the source answers for none of the ranges.
	Reach(ctx context.Context, edges, holes []moldcast.Range) error

	// Fetch passes each wanted message that the source holds to fn once, in any
	// order. Piece.Time is 0 if it is unknown. An error of fn ends the call.
	Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error

	// Coverage lists what the source holds, if that is known.
	Coverage() (held []moldcast.Range, ok bool)
}

// Conflict says that a source holds other messages under the same sequences.
type Conflict struct {
	Session string
	Source  string
	Seq     moldcast.Seq
	Hole    moldcast.Range // that it was to fill
}

func (e *Conflict) Error() string {
	return fmt.Sprintf("%s: message %d of %s is another one than the one held: it is another take, and nothing of it is mixed in (the hole is %v)",
		e.Session, e.Seq, e.Source, e.Hole)
}

// SourcesError says why sources failed.
type SourcesError struct{ Errs []error }

func (e *SourcesError) Error() string {
	var b strings.Builder
	for i, err := range e.Errs {
		if i > 0 {
			b.WriteString("; ")
		}
		b.WriteString(err.Error())
	}
	return b.String()
}

func (e *SourcesError) Unwrap() []error { return e.Errs }

// Filled is a range that was stored.
type Filled struct {
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Source   string       `json:"source"`
}

// Hole is a range that is missing; both ends inclusive.
type Hole struct {
	FirstSeq moldcast.Seq        `json:"first_seq"`
	LastSeq  moldcast.Seq        `json:"last_seq"`
	Reason   moldcast.HoleReason `json:"reason"`
}

// Result is what a repair did.
type Result struct {
	Holes     int      `json:"holes"` // before the repair
	Messages  uint64   `json:"messages"`
	Compared  uint64   `json:"compared"` // messages at the edges of holes, found the same
	Filled    []Filled `json:"filled"`
	Remaining []Hole   `json:"hole_list"` // that are left
}

// Run fills the holes of w from each source in turn. A *Conflict or an error of
// the archive ends it. If a source has failed and holes remain, the error is a
// *SourcesError. The result is always valid, and durable once w is closed.
func Run(ctx context.Context, w *store.Recording, sources []Source, log *slog.Logger) (Result, error) {
	r := &run{w: w, log: log, logged: time.Now(), res: Result{Filled: []Filled{}, Remaining: []Hole{}}}
	r.res.Holes = len(w.Held().Holes)
	var err error
	for _, src := range sources {
		if err = r.from(ctx, src); err != nil {
			break
		}
	}
	for _, h := range w.Held().Holes {
		r.res.Remaining = append(r.res.Remaining, Hole{h.Range.First, h.Range.Next - 1, h.Reason})
	}
	if failed := (&SourcesError{r.failed}); err == nil && len(r.failed) > 0 {
		if len(r.res.Remaining) > 0 {
			err = failed
		} else {
			log.Warn("a source failed; others had all that was missing", "session", w.Ref(), "err", failed)
		}
	}
	return r.res, err
}

type run struct {
	w      *store.Recording
	log    *slog.Logger
	res    Result
	failed []error // of sources
	logged time.Time
}

// stop is an error that ends the repair, not only the source.
type stop struct{ error }

func (e stop) Unwrap() error { return e.error }

func (r *run) from(ctx context.Context, src Source) error {
	holes := joined(r.w.Held().Holes)
	if len(holes) == 0 {
		return nil
	}
	before := r.res.Compared
	err := r.compare(ctx, src, holes)
	if err == nil {
		err = r.fill(ctx, src, holes, r.res.Compared > before)
	}
	var end stop
	switch {
	case errors.As(err, &end):
		return end.error
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		r.log.Debug("source failed", "session", r.w.Ref(), "source", src.Name(), "err", err)
		r.failed = append(r.failed, err)
	}
	return nil
}

// joined merges adjacent holes, whatever their reasons.
func joined(in []moldcast.Hole) (out []moldcast.Hole) {
	for _, h := range in {
		if n := len(out); n > 0 && out[n-1].Range.Next == h.Range.First {
			out[n-1].Range.Next, out[n-1].After = h.Range.Next, h.After
			continue
		}
		out = append(out, h)
	}
	return out
}

// compare compares what both sides hold at the edges of holes.
func (r *run) compare(ctx context.Context, src Source, holes []moldcast.Hole) error {
	edges := r.edges(src, holes)
	if err := src.Reach(ctx, edges, rangesOf(holes)); err != nil {
		return err
	}
	return src.Fetch(ctx, edges, func(p moldcast.Piece) error {
		c, err := r.w.View().Compare(p.First, p.Msgs, true)
		if err != nil {
			return stop{fmt.Errorf("comparing %v: %w", p.Range(), err)}
		}
		if c.Different > 0 {
			return stop{&Conflict{Session: r.w.Ref().String(), Source: src.Name(), Seq: c.At, Hole: closest(holes, c.At)}}
		}
		r.res.Compared += uint64(c.Same)
		r.progress(src)
		return nil
	})
}

// edges returns the stored messages that src may hold and that are nearest to holes.
func (r *run) edges(src Source, holes []moldcast.Hole) []moldcast.Range {
	common := r.w.View().Coverage()
	if theirs, known := src.Coverage(); known {
		common = intersect(common, theirs)
	}
	var near moldcast.Set
	for _, h := range holes {
		i := sort.Search(len(common), func(i int) bool { return common[i].First >= h.Range.Next })
		if i > 0 {
			near.Add(below(common[i-1].Next))
		}
		if i < len(common) {
			near.Add(above(common[i].First))
		}
	}
	return intersect(common, near.Ranges())
}

func rangesOf(holes []moldcast.Hole) (ranges []moldcast.Range) {
	for _, h := range holes {
		ranges = append(ranges, h.Range)
	}
	return ranges
}

// progress logs the state of a long repair.
func (r *run) progress(src Source) {
	if time.Since(r.logged) >= 5*time.Second {
		r.logged = time.Now()
		r.log.Info("repairing", "session", r.w.Ref(), "source", src.Name(), "compared", r.res.Compared, "filled", r.res.Messages)
	}
}

// below is the part of a leaf that ends before next.
func below(next moldcast.Seq) moldcast.Range {
	return moldcast.Range{First: max(1, (next-1)&^(leafMessages-1)), Next: next}
}

// above is the part of a leaf that begins at first.
func above(first moldcast.Seq) moldcast.Range {
	end := (first | (leafMessages - 1))
	if end != ^moldcast.Seq(0) {
		end++
	}
	return moldcast.Range{First: first, Next: end}
}

// intersect is what lies in both of a and b, sorted and disjoint each.
func intersect(a, b []moldcast.Range) (out []moldcast.Range) {
	for i, j := 0, 0; i < len(a) && j < len(b); {
		if part := a[i].Intersect(b[j]); !part.Empty() {
			out = append(out, part)
		}
		if a[i].Next < b[j].Next {
			i++
		} else {
			j++
		}
	}
	return out
}

// closest is the hole that q lies nearest to.
func closest(holes []moldcast.Hole, q moldcast.Seq) moldcast.Range {
	best, far := moldcast.Range{}, ^moldcast.Seq(0)
	for _, h := range holes {
		d := moldcast.Seq(0)
		switch {
		case q < h.Range.First:
			d = h.Range.First - q
		case q >= h.Range.Next:
			d = q - h.Range.Next + 1
		}
		if d < far {
			best, far = h.Range, d
		}
	}
	return best
}

// fill fetches what is missing and stores it. If the source could not be compared,
// only the times of its messages can show that they are from another day.
func (r *run) fill(ctx context.Context, src Source, holes []moldcast.Hole, compared bool) error {
	if !compared {
		r.log.Warn("the source holds none of the messages next to the holes, so it could not be compared", "session", r.w.Ref(), "source", src.Name())
	}
	var got moldcast.Set
	err := src.Fetch(ctx, rangesOf(holes), func(p moldcast.Piece) error {
		if p.Time == 0 {
			p.Time = timeOf(holes, p.First, p.Arrival)
		} else if apart := time.Duration(p.Time - timeOf(holes, p.First, p.Time)).Abs(); !compared && apart >= arbiter.NewDay {
			return fmt.Errorf("%s is probably another take: its message %d was received %v from the messages next to the hole", src.Name(), p.First, apart.Round(time.Minute))
		}
		n, err := r.w.Append(p)
		if err != nil {
			return stop{fmt.Errorf("storing %v: %w", p.Range(), err)}
		}
		r.res.Messages += uint64(n)
		r.progress(src)
		if n > 0 {
			got.Add(p.Range())
		}
		return nil
	})
	r.filled(got.Ranges(), src.Name())
	return err
}

// filled records the source of each range.
func (r *run) filled(ranges []moldcast.Range, source string) {
	for _, f := range ranges {
		r.w.Filled(f, source)
		r.log.Debug("filled", "session", r.w.Ref(), "range", f, "messages", f.Len(), "source", source)
		r.res.Filled = append(r.res.Filled, Filled{f.First, f.Next - 1, source})
	}
}

// timeOf interpolates the time of message q between the neighbours of its hole.
// Without any neighbour it is the time of arrival.
func timeOf(holes []moldcast.Hole, q moldcast.Seq, arrival moldcast.Stamp) moldcast.Stamp {
	h := holes[sort.Search(len(holes), func(i int) bool { return holes[i].Range.Next > q })]
	if h.Before == 0 || h.After == 0 {
		return cmp.Or(h.Before, h.After, arrival)
	}
	step := float64(h.After-h.Before) / (float64(h.Range.Len()) + 1)
	return h.Before + moldcast.Stamp(step*float64(q-h.Range.First+1))
}
