package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// The reading commands, such as cat, export and replay, take names of recordings or dates, and flags for a range. Together
// these select spans: a span is the selected part of one recording. This file finds the spans, and explains to the user why
// a selection is empty or incomplete.
//
// A span narrows its recording in steps: Extent has all its messages, Whole those of the named date, and Seqs those that the
// flags select too.

// RangeFlags select a part of a recording. The type is exported, so that
// reflection can set it where it is embedded.
type RangeFlags struct {
	FromSeq  moldcast.Seq `name:"from-seq" help:"Begin with this sequence number."`
	ToSeq    moldcast.Seq `name:"to-seq" help:"End with this sequence number."`
	FromTime span.Time    `name:"from-time" help:"Begin at this time: 09:30, 'yesterday 09:30' or RFC 3339."`
	ToTime   span.End     `name:"to-time" help:"End before this time, or after a length such as +5s."`
}

// rangeGroup is the entry of command.groups that lists the RangeFlags in the help.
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

func (f RangeFlags) hasTimes() bool { return span.Limits(f).HasTimes() }

// numbers returns what --from-seq and --to-seq admit, whatever is stored.
func (f RangeFlags) numbers() moldcast.Range {
	return moldcast.Range{First: max(f.FromSeq, 1), Next: cmp.Or(f.ToSeq, math.MaxUint64-1) + 1}
}

// withSpans opens the archive or the capture files, and finds what names and flags select there.
func (e *env) withSpans(ctx context.Context, names []string, f RangeFlags, use func([]span.Span) error) error {
	return e.withSource(ctx, sourceNames{names: names, needed: names}, func(a *store.Archive, names []string) error {
		spans, err := e.findSpans(a, names, f, span.Apart)
		if err != nil {
			return err
		}
		return use(spans)
	})
}

// findSpans returns at least one span, or an error. sharing says whether a time such as 09:30 means the same instant in all
// recordings, or is resolved for each by itself.
func (e *env) findSpans(a *store.Archive, names []string, f RangeFlags, sharing span.Sharing) ([]span.Span, error) {
	selection, err := e.loadRecordings(a, names)
	if err != nil {
		return nil, err
	}
	spans, err := span.Of(selection, span.Limits(f), sharing)
	isCutAtMidnight := func(s span.Span) bool {
		return s.IsCut() && !s.History.On(s.Day.Date).IsSet() // It has other dates too, and no trading hours divide them.
	}
	if i := slices.IndexFunc(spans, isCutAtMidnight); i >= 0 {
		e.notef("%v has other days too. Without the key hours, a date ends at midnight in %v.", spans[i], e.zone)
	}
	return spans, err
}

// checkSpan is called before a span is read. It warns of what the output cannot show, such as pruned messages or a possible
// restart. If the span is empty, the error wraps errNothingSelected, and says what the recording has.
func (e *env) checkSpan(s span.Span) error {
	v, info := s.View, s.View.Info()
	e.warnPartial(s)
	if err := inspect.NoteMisplaced(s, e.notef); err != nil {
		return err
	}
	// If the selection begins with the oldest message that is left, the date may have begun among the pruned ones.
	if s.HasDay() && info.PrunedMessages > 0 && s.Seqs.First == s.Extent.First {
		e.remarkf("%v: the messages before %d are PRUNED, and %s may have had some of them", s, s.Extent.First, s.Day.Date)
	}
	switch {
	case v.Extent().Empty():
		return fmt.Errorf("%w: %v has no messages", errNothingSelected, s)
	case s.Held().Empty(): // The recording has messages, but none of them is selected.
		return fmt.Errorf("%w: %v has the messages %v, from %s to %s (%v)%s%s", errNothingSelected,
			s, v.Extent(), e.zone.Time(info.FirstTime), e.zone.Time(info.LastTime), e.zone, e.describeDay(s), RangeFlags(s.Limits).clockHint(v, byArrival))
	}
	inspect.NoteDoubts(v, s.Seqs, e.notef)
	return nil
}

// checkPackets is checkSpan for export and replay. If they write the venue's own packets (isNative), they include packets
// without sequence numbers, so a span without messages may still have something to write.
func (e *env) checkPackets(s span.Span, isNative bool) error {
	err := e.checkSpan(s)
	info := s.View.Info()
	// A recording without any message may consist of heartbeats, and a date may have only unsequenced packets.
	mayHaveUnnumbered := info.Messages+info.PrunedMessages == 0 || s.HasDay() && info.Unsequenced > 0
	selectsNumbers := s.Limits.FromSeq+s.Limits.ToSeq != 0
	if errors.Is(err, errNothingSelected) && isNative && s.Whole.Empty() && mayHaveUnnumbered && !selectsNumbers {
		return nil
	}
	return err
}

// describeDay returns a clause that says when the date of a span begins and ends, or "" if no date has selected it.
func (e *env) describeDay(s span.Span) string {
	if !s.HasDay() {
		return ""
	}
	return fmt.Sprintf("; %s lasts from %s to %s", s.Day.Date, e.zone.Time(&s.Day.Begin), e.zone.Time(&s.Day.End))
}

// A message has two times: its arrival, and the venue's time inside it. byArrival names the clock of the commands that always
// select by arrival.
var byArrival = books.Arrival.Phrase()

// byChoice names the clock of the commands that read books, and offers the other one.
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

// noteEmpty suggests the other clock, for a command that succeeds although it has found nothing at the selected time.
func (e *env) noteEmpty(f RangeFlags, v *store.View, clock string) {
	if hint := f.clockHint(v, clock); hint != "" {
		e.remarkf("%v: nothing was found at that time%s", v.Ref(), hint)
	}
}
