package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// eventsOf prints times as milliseconds. Message q has the time q, so they read like sequences.
func eventsOf(t Timeline) (events []string) {
	ms := func(at time.Time) int64 { return at.Sub(stamp(0).Time()).Milliseconds() }
	for _, e := range t.Events {
		events = append(events, fmt.Sprintf("%s %d..%d at %d..%d %s;", e.Kind, e.FirstSeq, e.LastSeq, ms(e.From), ms(e.To), e.Detail))
	}
	return events
}

func answerOf(first, next seq) moldcast.Piece {
	p := packet(day1, first, next)
	p.Line, p.Flags, p.Arrival = moldcast.AnswerLine, moldcast.Repaired, p.Time+50e6
	return p
}

func TestTimelineIsTheSameLiveElsewhereAndSealed(t *testing.T) {
	d := newDisk()
	a := d.writer()
	defer a.Close()
	addSegment(a, day1, 1000, 1500) // The next journal shares this second.
	r := must(a.Record(day1))
	r.Start(990)
	fill(r, 1500, 2100)
	fill(r, 2110, 2900)
	fill(r, 3200, 4000)
	must(r.Append(answerOf(2105, 2110)))
	must(r.Append(answerOf(2100, 2105)))
	r.Hole(moldcast.Hole{Range: between(2900, 3200), Reason: moldcast.Unrecoverable})
	r.Hole(moldcast.Hole{Range: between(4000, 4007), Reason: moldcast.Unrecoverable, Time: stamp(4500)})
	check(a.Flush(ctx))
	other := d.reader()
	defer other.Close()

	want := func(what string, a *Archive) {
		v := must(a.View(day1))
		got := v.Timeline(Window{})
		equal(t, what, fmt.Sprint(got.From, got.StepSeconds, got.Fault), fmt.Sprint(stamp(1000).Time(), 1, ""))
		equal(t, what, fmt.Sprint(got.Messages, got.Peak, got.Repaired, got.Missing), "[1000 900 800] [1000 900 800] [0 10 0] [10 300 7]")
		equal(t, what, eventsOf(got), []string{
			"hole 990..999 at 1000..1000 not_captured;", "repair 2100..2109 at 2100..2155 a retransmission;",
			"hole 2900..3199 at 2895..3200 unrecoverable;", "hole 4000..4006 at 3995..4500 unrecoverable;",
		})
		got = v.Timeline(Window{Steps: 2})
		equal(t, what+" in two steps", fmt.Sprint(got.StepSeconds, got.Messages, got.Peak), "2 [1900 800] [1000 800]")
		got = v.Timeline(Window{From: stamp(3100).Time(), To: stamp(4000).Time()})
		equal(t, what+" in one second", fmt.Sprint(got.Messages, got.Missing, len(got.Events)), "[800] [307] 2")
	}
	want("live", a)
	want("in another process", other)
	check(a.Seal(ctx, nil))
	want("sealed", a)
	want("sealed by another process", other)
}

func TestTimelineShowsRestartsFillsAndPrunedRanges(t *testing.T) {
	d := newDisk()
	d.opts.Node = "n1"
	a := d.writer()
	defer a.Close()
	process := func(do func(*Recording)) {
		r := must(a.Record(day1))
		do(r)
		check(r.Close())
		check(a.Seal(ctx, nil))
	}
	addSegment(a, day1, 1000, 1500)
	addSegment(a, day1, 1500, 2000)
	must(a.Prune(ctx, Retention{Keep: 0, MaxBytes: -1}, false, "test"))
	process(func(r *Recording) {
		r.Captured(stamp(2000), stamp(2100), []byte("{}")) // It is killed later.
		fill(r, 2000, 2500)
	})
	for _, first := range []seq{4500, 4750} {
		process(func(r *Recording) {
			r.Captured(stamp(4490), stamp(first+250), []byte("{}"))
			fill(r, first, first+250)
		})
	}
	process(func(r *Recording) {
		fill(r, 3000, 3995)
		must(r.Append(answerOf(3995, 4000))) // A request server has delivered these.
		r.Filled(between(3000, 4000), "peer:1")
	})
	got := must(a.View(day1)).Timeline(Window{})
	equal(t, "series", fmt.Sprint(got.Messages, got.Repaired, got.Missing), "[0 500 1000 500] [0 0 1000 0] [0 500 500 0]")
	equal(t, "events", eventsOf(got), []string{
		"pruned 1000..1999 at 1000..1995 removed by retention;", "restart 0..0 at 2495..4490 n1;",
		"hole 2500..2999 at 2495..3000 not_captured;", "repair 3000..3999 at 3000..3995 repair from peer:1 on n1;",
		"hole 4000..4499 at 3995..4500 not_captured;",
	})
}

func TestTimelineShowsDamageAndCountsItsRepairOnce(t *testing.T) {
	d := newDisk()
	a := d.writer()
	defer a.Close()
	addSegment(a, day1, 1000, 4000)
	v := must(a.View(day1))
	name := v.segments[0].name()
	d.flip(name, len(d.read(name))/2*8)
	must(a.Verify(ctx, nil, nil))
	got := v.Timeline(Window{})
	if len(got.Events) != 1 || got.Events[0].Detail != "damaged" || got.Events[0].From.Sub(stamp(got.Events[0].FirstSeq).Time()).Abs() > 20*time.Millisecond {
		t.Fatal(eventsOf(got))
	}
	r := must(a.Record(day1))
	fill(r, got.Events[0].FirstSeq, got.Events[0].LastSeq+1)
	check(r.Close())
	got = v.Timeline(Window{})
	equal(t, "after the repair", fmt.Sprint(got.Messages, got.Missing), "[1000 1000 1000] [0 0 0]")
}

func TestTimelineReadsEachSealOnceAndNoMessages(t *testing.T) {
	d := newDisk()
	a := d.writer()
	defer a.Close()
	addSegment(a, day1, 1000, 2000)
	r := must(a.Record(day1))
	fill(r, 2000, 3000)
	check(a.Flush(ctx))
	d.fail(unix.EIO, segmentSuffix, errorfs.OpFileReadAt)
	got := r.View().Timeline(Window{})
	equal(t, "without the seal", fmt.Sprint(got.Messages, strings.Contains(got.Fault, "cannot be read")), "[0 1000] true")
	d.fail(unix.EIO, journalDir, errorfs.OpFileReadAt)
	r.View().Timeline(Window{})
	d.fail(unix.EIO, "", errorfs.OpFileReadAt)
	got = r.View().Timeline(Window{})
	equal(t, "without a disk", fmt.Sprint(got.Messages, got.Fault), "[1000 1000]")
	equal(t, "entries in the caches of requests", a.blocks.Len()+a.tables.Len(), 0)
}

func TestTimelineIsBoundedForAnyTimesAndHoles(t *testing.T) {
	d := newDisk()
	d.opts.Batch = true
	a := d.writer()
	defer a.Close()
	r := must(a.Record(day1))
	equal(t, "steps of an empty recording", len(r.View().Timeline(Window{}).Messages), 0)
	holes, random := testenv.Size(100_000, 5000), testenv.Rand(1, 2)
	for i := range seq(holes + 1) {
		p := answerOf(2*i+1, 2*i+2)
		p.Time = stamp(0) - moldcast.Stamp(random.Int64N(int64(50*365*day)))
		must(r.Append(p))
	}
	check(a.Flush(ctx))
	sum := func(series []uint64) (n uint64) {
		for _, x := range series {
			n += x
		}
		return n
	}
	for _, w := range []Window{{}, {Steps: 1 << 30}, {From: time.Unix(-6e10, 0), To: time.Unix(2e11, 0), Steps: 1}} {
		got := r.View().Timeline(w)
		equal(t, "sums", []uint64{sum(got.Messages), sum(got.Repaired), sum(got.Missing)}, []int{holes + 1, holes + 1, holes})
		equal(t, "events", []int{len(got.Events), got.OmittedEvents}, []int{MaxEvents, 2*holes + 1 - MaxEvents})
		if len(got.Messages) > MaxSteps || slices.ContainsFunc(got.Events, func(e Event) bool { return e.Kind != EventHole || e.To.Before(e.From) }) {
			t.Errorf("%d steps, events %v", len(got.Messages), eventsOf(got))
		}
	}
}

func TestJournalWithTooManySecondsSaysSo(t *testing.T) {
	d := newDisk()
	d.opts.Batch = true
	a := d.writer()
	defer a.Close()
	r, p := must(a.Record(day1)), packet(day1, 1, 2)
	for ; p.First < maxSeconds+2000; p.First, p.Time = p.First+1, p.Time+1e9 {
		must(r.Append(p))
	}
	check(a.Flush(ctx))
	equal(t, "fault", strings.Contains(r.View().Timeline(Window{}).Fault, "too many seconds"), true)
}

// BenchmarkTimeline measures a day in 23 segments and a journal, with a message in each second.
func BenchmarkTimeline(b *testing.B) {
	for _, holes := range []seq{0, 1} {
		a := must(OpenWriter(b.TempDir(), Options{Batch: true}))
		r, p := must(a.Record(day1)), packet(day1, 1, 2)
		for second := range 86400 {
			if second%3600 == 0 {
				check(a.Seal(ctx, nil))
			}
			p.First, p.Time = p.First+1+holes, p.Time+1e9
			must(r.Append(p))
		}
		check(a.Flush(ctx))
		r.View().Timeline(Window{})
		b.Run(fmt.Sprint(holes*86400, "_holes"), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				r.View().Timeline(Window{})
			}
		})
		check(a.Close())
	}
}
