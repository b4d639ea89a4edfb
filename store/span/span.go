// Package span turns the names and times that a user types into ranges of messages. Every command and page that reads uses
// it, so "itch/yesterday --from-time 09:30" means the same everywhere. That takes two steps:
//
//  1. [Select] resolves the names, and loads their recordings (select.go).
//  2. [Of] cuts a [Span] out of each recording, by its date and by the [Limits] of the user. time.go gives a typed time its
//     date, and seek.go finds the message at that time.
//
// A date selects that day of each channel, even if the day has several recordings, or if one session lasts a week. Any other
// name selects whole recordings. [SeqsOfDay] has the rule for the border of two dates.
//
// This job reads the messages of one date. The name "itch/yesterday" would mean the last trading day, however long ago that was.
//
//	date := time.Now().AddDate(0, 0, -1).Format(time.DateOnly)
//	spans, err := span.Named(a, span.Request{Names: []string{"itch/" + date}, Now: time.Now()})
//	... // The error wraps store.ErrNotFound if the date has no recording.
//	for _, s := range spans {
//		part := verify.OfRange(s.View, s.Held()) // View.Info would describe all days of the recording.
//		fmt.Println(s, part.Verdict, part.HoleList)
//		for packets, err := range s.View.Scan(s.Held().First).HeldBelow(ctx, s.Held().Next) {
//			...
//		}
//	}
package span

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// ErrReversed means that Limits.ToTime precedes Limits.FromTime.
var ErrReversed = errors.New("want a time after --from-time")

// Limits narrow what a name selects. A zero field sets no limit.
type Limits struct {
	FromSeq  moldcast.Seq
	ToSeq    moldcast.Seq // is included
	FromTime Time
	ToTime   End // is excluded
}

// HasTimes reports whether a time is set.
func (l Limits) HasTimes() bool { return l.FromTime.IsSet() || l.ToTime.IsSet() }

// A Span is the selected part of one recording. It may be empty. Its ranges narrow the recording step by step. For a session
// of a week, the name of its Tuesday, --from-seq 1200 and --to-time 12:00, they could be:
//
//	Extent   1..5000     the whole recording
//	Whole    1001..2000  Tuesday
//	Numbers  1200..2000  from --from-seq on
//	Seqs     1200..1500  until 12:00
type Span struct {
	View    *store.View
	History hours.History // the trading hours of its channel
	Day     hours.Day     // zero unless a date has selected it
	Limits  Limits

	// A live recording grows, so these say what it had when it was cut.
	Extent moldcast.Range
	Head   moldcast.Seq // one past the last stored message

	Whole   moldcast.Range // the messages of the day, or else of the recording
	Numbers moldcast.Range // those within FromSeq and ToSeq; without a day, these may exceed Whole
	Seqs    moldcast.Range // those whose arrival is also within FromTime and ToTime

	Begins   moldcast.Stamp // the time of the first message of the day, as in Frame; 0 without a day
	From, To moldcast.Stamp // the limits of time; 0 if they are not set, or do not narrow the day

	now time.Time // gives a typed time its zone, and "today" its date

	// lag is how much later this span begins than the first of those with which it shares its times. With it,
	// a length such as +5s counts from the same instant in all of them.
	lag time.Duration
}

// Sharing says whether a time of day such as 09:30, or a length such as +5s, means the same instant in all spans.
type Sharing int

// The choices concern whole recordings. The spans of one date always share their times.
const (
	Apart    Sharing = iota // each whole recording has its own times
	Together                // all whole recordings share them, as in a replay
)

// Of returns the spans of a selection in its order, one for each recording and date. The error may wrap ErrReversed.
func Of(selection Selection, limits Limits, sharing Sharing) (spans []Span, err error) {
	for _, v := range selection.Views {
		info := v.Info()
		s := Span{View: v, History: selection.Calendars.Of(info.BaseChannel()), Limits: limits, now: selection.Calendars.Now}
		for _, day := range selection.DaysOf(info) {
			s.Day = day
			spans = append(spans, s)
		}
	}
	if err := store.InParallel(len(spans), func(i int) error { return spans[i].cut() }); err != nil {
		return nil, err
	}
	if limits.HasTimes() {
		err = narrowByTimes(spans, sharing)
	}
	return spans, err
}

// Named is Select and Of for a caller without limits.
func Named(a *store.Archive, q Request) ([]Span, error) {
	selection, err := Select(a, q)
	if err != nil {
		return nil, err
	}
	return Of(selection, Limits{}, Apart)
}

func (s Span) String() string { return s.View.Ref().String() }

// Channel returns the name of the channel, including its unit.
func (s Span) Channel() string { return s.View.Ref().Channel }

// HasDay reports whether a date has selected s.
func (s Span) HasDay() bool { return s.Day.Date != "" }

// IsCut reports whether the recording has messages of other dates too.
func (s Span) IsCut() bool { return s.Whole != s.Extent }

// Held returns Seqs without the numbers that lie outside of the recording.
func (s Span) Held() moldcast.Range { return s.Seqs.Intersect(s.Whole) }

// cut sets the ranges of s by its day, which may be zero, and by FromSeq and ToSeq.
func (s *Span) cut() (err error) {
	s.Extent = s.View.Extent()
	_, s.Head = s.View.Bounds()
	s.Whole = s.Extent
	// ToSeq is included, while the Next of a range is not.
	s.Numbers = moldcast.Range{First: cmp.Or(s.Limits.FromSeq, s.Whole.First), Next: cmp.Or(s.Limits.ToSeq, s.Whole.Next-1) + 1}
	if s.HasDay() {
		s.Whole, err = SeqsOfDay(s.View, s.Day)
		s.Numbers = s.Numbers.Intersect(s.Whole)
		s.Begins = moldcast.StampOf(FirstTime(s.View, s.Whole)) // That block has just been read, so it is still in the cache.
	}
	s.Seqs = s.Numbers
	return err
}

// Bounds returns the times that limit the packets without messages, such as heartbeats. If a result is 0, the sequence
// numbers limit that side.
func (s Span) Bounds() (since, until moldcast.Stamp) {
	if s.HasDay() && s.Numbers.First == s.Whole.First {
		since = moldcast.StampOf(s.Day.Begin)
	}
	if s.HasDay() && s.Numbers.Next == s.Whole.Next {
		until = moldcast.StampOf(s.Day.End)
	}
	return cmp.Or(s.From, since), cmp.Or(s.To, until)
}

// A Frame has the first and the last time of some messages, by their arrival or by another clock. If no date has selected a
// span, its frame decides on which day a typed time such as 09:30 lies.
type Frame struct {
	First, Last time.Time
	Begin       time.Time // of the first message of Span.Numbers
}

// Frame returns the frame by arrival times.
func (s Span) Frame() (f Frame) {
	f.First, f.Last = TimeSpan(s.View, s.Whole)
	f.Begin = FirstTime(s.View, s.Numbers)
	return f
}

func (f Frame) union(o Frame) Frame {
	earlier := func(times ...time.Time) time.Time { return slices.MinFunc(times, time.Time.Compare) }
	later := func(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
	return Frame{earlier(f.First, o.First), later(f.Last, o.Last), earlier(f.Begin, o.Begin)}
}

// Instant returns what a typed time means in s. A time of day lies within the day of s, or else in or near the frame.
func (s Span) Instant(t Time, f Frame) time.Time {
	if s.HasDay() {
		return t.next(s.Day.Begin.Add(-1), s.now) // next searches after an instant, and the beginning itself must count.
	}
	return t.From(f.First, f.Last, s.now)
}

// Times converts the typed limits of s to instants, as for Span.From and Span.To. A result is 0 if its limit is not set, or
// lies outside the day. If the limits are reversed in a day, it returns ErrReversed together with the rest of that day.
func (s Span) Times(f Frame) (from, to moldcast.Stamp, err error) {
	l := s.Limits
	// first and last are the instants that the limits mean. begin is the one from which a length such as +5s counts.
	first, begin := cmp.Or(s.Day.Begin, f.First), f.Begin.Add(-s.lag)
	if l.FromTime.IsSet() {
		first = s.Instant(l.FromTime, f)
		begin = first
	}
	// after turns a length into a time. until and next give a time of day its date: until by the recording, and next by taking
	// its first occurrence after first.
	end := l.ToTime.after(begin)
	last := end.until(first, f.Last, s.now)
	leavesDay := false
	if s.HasDay() {
		last = end.next(first, s.now)
		leavesDay = last.After(s.Day.End)
	}
	if l.FromTime.IsSet() && !first.Before(s.Day.Begin) {
		from = moldcast.StampOf(first)
	}
	if end.IsSet() && !leavesDay {
		to = moldcast.StampOf(last)
	}
	// In "--from-time 16:00 --to-time 09:00", the next 09:00 is on the following day. That counts as reversed.
	wrapsAround := leavesDay && end.IsTimeOfDay() && !sameDay(first, last, s.now)
	if l.FromTime.IsSet() && end.IsSet() && (last.Before(first) || wrapsAround) {
		err = s.errReversed()
	}
	return from, to, err
}

func (s Span) errReversed() error {
	err := fmt.Errorf("--to-time %v: %w %v", s.Limits.ToTime, ErrReversed, s.Limits.FromTime)
	if s.HasDay() {
		return fmt.Errorf("%w; %s ends at %s", err, s.Day.Date, s.Day.End.In(s.now.Location()).Format("15:04 MST"))
	}
	return err
}

// narrowByTimes applies FromTime and ToTime to the spans. Those that share their times get one common Frame. It returns
// ErrReversed only if the times are reversed in all spans, because the day of each venue has its own end.
func narrowByTimes(spans []Span, sharing Sharing) error {
	// Spans with the same group share their times. Whole recordings have the date "", so with Together they form one group.
	groupOf := func(s Span) string {
		if sharing == Together || s.HasDay() {
			return s.Day.Date
		}
		return s.String()
	}
	own, shared := make([]Frame, len(spans)), map[string]Frame{}
	_ = store.InParallel(len(spans), func(i int) error {
		own[i] = spans[i].Frame()
		return nil // A Frame has no error.
	})
	for i, s := range spans {
		if !s.Whole.Empty() {
			shared[groupOf(s)] = cmp.Or(shared[groupOf(s)], own[i]).union(own[i])
		}
	}
	errs := make([]error, len(spans))
	for i := range spans {
		s := &spans[i]
		f := cmp.Or(shared[groupOf(*s)], own[i])
		s.From, s.To, errs[i] = s.Times(f)
		s.lag = own[i].Begin.Sub(f.Begin)
	}
	if err := store.InParallel(len(spans), func(i int) error { return spans[i].findSeqs() }); err != nil {
		return err
	}
	if slices.Contains(errs, nil) {
		return nil
	}
	return cmp.Or(errs...)
}

// findSeqs narrows Seqs to the messages between From and To.
func (s *Span) findSeqs() (err error) {
	if s.From != 0 {
		s.Seqs.First, err = FirstSince(s.View, s.From)
	}
	if s.To != 0 && err == nil {
		s.Seqs.Next, err = SeqAt(s.View, s.Seqs.First, s.To)
	}
	s.Seqs = s.Seqs.Intersect(s.Numbers)
	return err
}

// ErrRepeats means that a time of day occurs on several days of a recording.
var ErrRepeats = errors.New("occurs on several days")

// Period returns the period for which a user requests a verdict on a recording. The day may be zero. A side without a limit
// is the zero time. Unlike a Span, the period is never shortened, so it may reach into the next day. Errors wrap ErrRepeats
// or ErrReversed.
func (l Limits) Period(v *store.View, day hours.Day, now time.Time) (from, to time.Time, err error) {
	s := Span{View: v, Day: day, Limits: l, now: now}
	if err := s.cut(); err != nil {
		return from, to, err
	}
	f := cmp.Or(s.Frame(), Frame{now, now, now}) // A recording without packets has no frame.
	end := l.ToTime.after(f.First)
	leading := cmp.Or(l.FromTime, end) // the first limit that is set, which decides the date
	switch {
	case !s.HasDay() && leading.repeats(f.First, f.Last, now):
		return from, to, fmt.Errorf("%v %w of %v; want a date, as in 'yesterday %[1]v'", leading, ErrRepeats, s)
	case l.FromTime.IsSet():
		from = s.Instant(leading, f)
	case s.HasDay():
		return from, leading.next(day.Begin, now), nil
	default:
		return from, leading.until(f.First, f.Last, now), nil
	}
	if !l.ToTime.IsSet() {
		return from, to, nil
	}
	to = l.ToTime.after(from).next(from, now)
	if !to.After(from) {
		err = s.errReversed()
	}
	return from, to, err
}

// HasSeveralChannels reports whether the spans are from more than one channel. Each unit counts as a channel.
func HasSeveralChannels(spans []Span) bool {
	return slices.ContainsFunc(spans, func(s Span) bool { return s.Channel() != spans[0].Channel() })
}

// Union returns the messages of a day, given the spans that several sites have of the same recording. If no site has
// messages of an earlier date, the result begins at 1. If none has messages of a later date, it has no end. So it includes
// the messages at both ends that only some other site has.
func Union(spans []Span) moldcast.Range {
	// First find the borders to other dates that any site shows. Then widen them to all that any site has of the day.
	var union moldcast.Range
	for _, s := range spans {
		if s.Whole.First > s.Extent.First {
			union.First = moldcast.MinNonZero(union.First, s.Whole.First)
		}
		if s.Whole.Next < s.Extent.Next {
			union.Next = max(union.Next, s.Whole.Next)
		}
	}
	union = moldcast.Range{First: max(union.First, 1), Next: cmp.Or(union.Next, math.MaxUint64)}
	for _, s := range spans {
		union = moldcast.Range{First: moldcast.MinNonZero(union.First, s.Whole.First), Next: max(union.Next, s.Whole.Next)}
	}
	return union
}

// Ambiguous is store.Ambiguous for spans.
func Ambiguous(name string, spans []Span) error {
	var refs []store.Ref
	for _, s := range spans {
		refs = append(refs, s.View.Ref())
	}
	return store.Ambiguous(name, refs)
}

// IsCutShort reports whether the recording has stopped before the end of its session, of the span and of the trading hours.
func (s Span) IsCutShort(now time.Time) bool {
	info := s.View.Info()
	_, until := s.Bounds()
	date := s.History.DayAt(now).Date
	_, closes, _ := s.History.On(date).Period(date)
	isSpanOver := s.Seqs.Next <= info.HeadSeq || until != 0 && until <= moldcast.StampOf(now)
	hasClosed := s.History.On(date).IsSet() && !closes.After(now)
	return info.State == store.Stopped && !isSpanOver && !hasClosed
}
