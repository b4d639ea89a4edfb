package cli

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast"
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
func (e *env) selectRange(f RangeFlags, v *store.View) (want moldcast.Range, err error) {
	info, held := v.Info(), v.Extent()
	if info.FirstTime == nil || held.Empty() {
		return want, fmt.Errorf("%w: %v has no messages", errNothingSelected, v.Ref())
	}
	want = held
	if f.FromSeq != 0 {
		want.First = f.FromSeq
	}
	if f.ToSeq != 0 {
		want.Next = f.ToSeq + 1
	}
	now := e.zone.Now()
	var from, last time.Time
	if f.FromTime.IsSet() || f.ToTime.IsSet() {
		from, last = steady.Span(v, held)
	}
	if f.FromTime.IsSet() {
		from = f.FromTime.From(from, last, now)
		want.First, err = steady.SeqAt(v, 0, moldcast.StampOf(from))
		if err != nil {
			return want, err
		}
	}
	if f.ToTime.IsSet() {
		to := f.ToTime.Until(from, last, now)
		if f.FromTime.IsSet() && to.Before(from) {
			return want, usagef("--to-time %v: want a time after --from-time %v", f.ToTime, f.FromTime)
		}
		want.Next, err = steady.SeqAt(v, want.First, moldcast.StampOf(to))
		if err != nil {
			return want, err
		}
	}
	if want.Intersect(held).Empty() {
		return want, fmt.Errorf("%w: %v has the messages %v, from %s to %s (%v)", errNothingSelected,
			v.Ref(), held, e.zone.Time(info.FirstTime), e.zone.Time(info.LastTime), e.zone)
	}
	return want, nil
}
