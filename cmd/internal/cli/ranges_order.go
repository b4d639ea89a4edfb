package cli

import (
	"cmp"
	"math"

	"github.com/moldtape/moldtape/moldcast"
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
		{s.from != 0, moldcast.Range{First: s.held.First, Next: s.seqs.First}, s.from, before, "is left out, although its time is selected"},
		{s.to != 0, moldcast.Range{First: s.seqs.Next, Next: s.held.Next}, s.from, before, "is left out, although its time is selected"},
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

const selectBySeq = "use --from-seq and --to-seq instead of times"
