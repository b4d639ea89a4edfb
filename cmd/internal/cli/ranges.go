package cli

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/replay/steady"
	"github.com/moldtape/moldtape/store"
)

// RangeFlags select a part of a recording. The type is exported, so that
// reflection can set it where it is embedded.
type RangeFlags struct {
	FromSeq  moldcast.Seq `name:"from-seq" help:"Begin with this sequence number."`
	ToSeq    moldcast.Seq `name:"to-seq" help:"End with this sequence number."`
	FromTime when.Time    `name:"from-time" help:"Begin at this time: 09:30, 'yesterday 09:30' or RFC 3339."`
	ToTime   when.Time    `name:"to-time" help:"End before this time."`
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

// selectRange returns the range that the flags select in a recording. A sequence
// number may lie outside of v.Extent, but a time never leads there.
func (e *env) selectRange(f RangeFlags, v *store.View) (moldcast.Range, error) {
	s, err := e.resolveRange(f, v)
	if held := v.Extent(); err == nil && s.seqs.Intersect(held).Empty() {
		info := v.Info()
		err = fmt.Errorf("%w: %v has the messages %v, from %s to %s (%v)%s", errNothingSelected,
			v.Ref(), held, e.zone.Time(info.FirstTime), e.zone.Time(info.LastTime), e.zone, f.clockHint(v, byArrival))
	}
	return s.seqs, err
}

// A selection is what the range flags mean in a recording. It may be empty.
type selection struct {
	seqs     moldcast.Range
	held     moldcast.Range // all of the recording at that moment
	from, to moldcast.Stamp // 0 without the flag
}

func (e *env) resolveRange(f RangeFlags, v *store.View) (s selection, err error) {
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
	now := e.zone.Now()
	var from, last time.Time
	if f.FromTime.IsSet() || f.ToTime.IsSet() {
		from, last = steady.Span(v, held)
	}
	if f.FromTime.IsSet() {
		from = f.FromTime.From(from, last, now)
		s.from = moldcast.StampOf(from)
		s.seqs.First, err = steady.FirstSince(v, s.from)
		if err != nil {
			return s, err
		}
	}
	if f.ToTime.IsSet() {
		to := f.ToTime.Until(from, last, now)
		if f.FromTime.IsSet() && to.Before(from) {
			return s, usagef("--to-time %v: want a time after --from-time %v", f.ToTime, f.FromTime)
		}
		s.to = moldcast.StampOf(to)
		s.seqs.Next, err = steady.SeqAt(v, s.seqs.First, s.to)
		if err != nil {
			return s, err
		}
	}
	return s, e.warnDisorder(s, v)
}

// The clocks by which commands select.
const (
	byArrival = "arrival time"
	byVenue   = "the venue's clock"
)

// clockHint ends the text about an empty selection by time. The user may have meant the other clock.
func (f RangeFlags) clockHint(v *store.View, clock string) string {
	if !f.FromTime.IsSet() && !f.ToTime.IsSet() {
		return ""
	}
	offset, _ := inspect.OffsetOf(v) // The empty selection is reported in any case.
	if offset == nil {
		return ""
	}
	return fmt.Sprintf("; this command selects by %s, and %v", clock, offset)
}

// noteEmpty is for a command that succeeds although it has found nothing at the selected time.
func (e *env) noteEmpty(f RangeFlags, v *store.View, clock string) {
	if hint := f.clockHint(v, clock); hint != "" {
		e.notef("%v: nothing was found at that time%s", v.Ref(), hint)
	}
}
