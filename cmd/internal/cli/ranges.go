package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/steady"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// RangeFlags select a part of a recording. The type is exported, so that
// reflection can set it where it is embedded.
type RangeFlags struct {
	FromSeq  moldcast.Seq `name:"from-seq" help:"Begin with this sequence number."`
	ToSeq    moldcast.Seq `name:"to-seq" help:"End with this sequence number."`
	FromTime config.Time  `name:"from-time" help:"Begin at this time: 09:30, 'yesterday 09:30' or RFC 3339."`
	ToTime   config.End   `name:"to-time" help:"End before this time, or after a length such as +5s."`
}

const rangeGroup = "Which messages: from-seq to-seq from-time to-time"

// errNothingSelected means that the flags select no stored message.
var errNothingSelected = errors.New("no message is selected")

// check finds the wrong usage that needs no archive to be seen.
func (f RangeFlags) check() error {
	switch {
	case f.FromSeq != 0 && f.FromTime.IsSet():
		return usagef("--from-seq and --from-time: want only one of them")
	case f.ToSeq != 0 && f.ToTime.IsSet():
		return usagef("--to-seq and --to-time: want only one of them")
	case f.ToSeq != 0 && f.ToSeq < f.FromSeq:
		return usagef("--to-seq %d: want at least --from-seq %d", f.ToSeq, f.FromSeq)
	}
	return nil
}

func (f RangeFlags) hasTimes() bool { return f.FromTime.IsSet() || f.ToTime.IsSet() }

// onDay gives --from-time a date, and --to-time then follows it; see store.Selection.Dates.
func (f RangeFlags) onDay(date string) RangeFlags {
	if f.FromTime.IsSet() {
		f.FromTime = f.FromTime.OnDay(date)
	}
	return f
}

func (f RangeFlags) reversedTimes() error {
	return usagef("--to-time %v: want a time after --from-time %v", f.ToTime, f.FromTime)
}

// fixTimes turns the times into instants, for messages from first to last. Without
// --from-time, a length counts from begin, the time of the first selected message.
func (f RangeFlags) fixTimes(first, last, begin, now time.Time) (RangeFlags, error) {
	if f.FromTime.IsSet() {
		first = f.FromTime.From(first, last, now)
		f.FromTime = f.FromTime.FixedAt(first)
		begin = first
	}
	if f.ToTime.IsSet() {
		last = f.ToTime.After(begin).Until(first, last, now)
		f.ToTime = config.End{Time: f.ToTime.FixedAt(last)}
		if f.FromTime.IsSet() && last.Before(first) {
			return f, f.reversedTimes()
		}
	}
	return f, nil
}

// selectRange returns the range that the flags select in a recording. A sequence
// number may lie outside of v.Extent, but a time never leads there.
func selectRange(e *env, f RangeFlags, v *store.View) (moldcast.Range, error) {
	s, err := resolveRange(e, f, v)
	if held := v.Extent(); err == nil && s.seqs.Intersect(held).Empty() {
		info := v.Info()
		return s.seqs, fmt.Errorf("%w: %v has the messages %v, from %s to %s (%v)%s", errNothingSelected,
			v.Ref(), held, e.zone.Time(info.FirstTime), e.zone.Time(info.LastTime), e.zone, f.clockHint(v, byArrival))
	}
	if err != nil {
		return s.seqs, err
	}
	inspect.NoteDoubts(v, s.seqs, e.notef)
	return s.seqs, nil
}

// A selection is what the range flags mean in a recording. It may be empty.
type selection struct {
	seqs     moldcast.Range
	held     moldcast.Range // all of the recording at that moment
	from, to moldcast.Stamp // 0 without the flag
}

func resolveRange(e *env, f RangeFlags, v *store.View) (s selection, err error) {
	info, held := v.Info(), v.Extent()
	if info.FirstTime == nil || held.Empty() {
		return s, fmt.Errorf("%w: %v has no messages", errNothingSelected, v.Ref())
	}
	s.held = held
	s.seqs = held
	if f.FromSeq != 0 {
		s.seqs.First = f.FromSeq
	}
	if f.ToSeq != 0 {
		s.seqs.Next = f.ToSeq + 1
	}
	if !f.hasTimes() {
		return s, nil
	}
	first, last := store.TimeSpan(v, held)
	begin, _ := store.TimeSpan(v, s.seqs)
	f, err = f.fixTimes(first, last, begin, e.zone.Now())
	if err != nil {
		return s, err
	}
	s.from, s.to = f.FromTime.Stamp(), f.ToTime.Stamp()
	if f.FromTime.IsSet() {
		s.seqs.First, err = store.FirstSince(v, s.from)
		if err != nil {
			return s, err
		}
	}
	if f.ToTime.IsSet() {
		s.seqs.Next, err = store.SeqAt(v, s.seqs.First, s.to)
		if err != nil {
			return s, err
		}
	}
	return s, warnDisorder(e, s, v)
}

// byArrival names the clock of the commands that have no choice.
var byArrival = books.Arrival.Phrase()

// byChoice names the clock of those that read books, and offers the other one.
var byChoice = map[books.Clock]string{
	books.Venue:   books.Venue.Phrase() + " unless you add --clock arrival",
	books.Arrival: books.Arrival.Phrase() + " unless you use --clock venue",
}

// clockHint ends the text about an empty selection by time. The user may have meant the other clock.
func (f RangeFlags) clockHint(v *store.View, clock string) string {
	if !f.hasTimes() {
		return ""
	}
	offset, _ := inspect.OffsetOf(v) // The empty selection is reported in any case.
	if offset == nil {
		return ""
	}
	return fmt.Sprintf("; this command selects by %s, and %v", clock, offset)
}

// noteEmpty is for a command that succeeds although it has found nothing at the selected time.
func noteEmpty(e *env, f RangeFlags, v *store.View, clock string) {
	if hint := f.clockHint(v, clock); hint != "" {
		e.notef("%v: nothing was found at that time%s", v.Ref(), hint)
	}
}

// warnDisorder says if a selection by time is wrong. It is one range of sequences,
// which cannot follow times that are out of order.
func warnDisorder(e *env, s selection, v *store.View) error {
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
		seq, err := store.FirstWithin(v, wrong.seqs, wrong.since, wrong.before)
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
