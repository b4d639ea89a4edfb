package cli

import (
	"cmp"
	"context"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/steady"
	"github.com/moldtape/moldtape/store"
)

// warnDisorder says if a selection by time is wrong. It is one range of sequences,
// which cannot follow times that are out of order.
func (e *env) warnDisorder(s selection, v *store.View) error {
	before := cmp.Or(s.to, math.MaxInt64)
	for _, wrong := range []struct {
		possible      bool
		seqs          moldcast.Range
		since, before moldcast.Stamp
		problem       string
	}{
		{s.from != 0, moldcast.Range{First: s.held.First, Next: s.seqs.First}, s.from, before, leftOut},
		{s.to != 0, moldcast.Range{First: s.seqs.Next, Next: s.held.Next}, s.from, before, leftOut},
		{s.from != 0, s.seqs, 0, s.from - moldcast.Stamp(steady.Tolerance), "is included, although its time is earlier"},
	} {
		if !wrong.possible {
			continue
		}
		seq, err := steady.FirstWithin(v, wrong.seqs, wrong.since, wrong.before)
		if err != nil {
			return err
		}
		if seq != 0 {
			e.notef("%v: the arrival times are OUT OF ORDER: message %d %s, and more may follow; %s", v.Ref(), seq, wrong.problem, selectBySeq)
		}
	}
	return nil
}

const (
	leftOut     = "is left out, although its time is selected"
	selectBySeq = "use --from-seq and --to-seq instead of times"
)

// selectTimes returns the venue's times that the flags select. 0 sets no limit.
func (e *env) selectTimes(ctx context.Context, f RangeFlags, rec *books.Recording, seqs moldcast.Range) (from, to moldcast.Stamp, err error) {
	first, last := rec.Span()
	begin, now := first.Time(), e.zone.Now()
	if f.FromTime.IsSet() {
		begin = f.FromTime.From(begin, last.Time(), now)
		from = moldcast.StampOf(begin)
	}
	if f.ToTime.IsSet() {
		to = moldcast.StampOf(f.ToTime.Until(begin, last.Time(), now))
	}
	switch {
	case f.FromTime.IsSet() && f.ToTime.IsSet() && to < from:
		err = usagef("--to-time %v: want a time after --from-time %v", f.ToTime, f.FromTime)
	case from > last || f.ToTime.IsSet() && to <= first:
		// Times that go back may lie beyond those of the first and the last message.
		var found moldcast.Seq
		found, err = rec.FirstWithin(ctx, seqs, from, cmp.Or(to, math.MaxInt64))
		if err == nil && found == 0 {
			err = e.suggestTimes(errNothingSelected, rec)
		}
	}
	return from, to, err
}
