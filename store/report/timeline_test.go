package report

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/internal/traffic"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

// eventsOf prints times as milliseconds. Message q has the time q, so they read like sequences.
func eventsOf(t Timeline) (events []string) {
	ms := func(at time.Time) int64 { return at.Sub(Stamp(0).Time()).Milliseconds() }
	for _, e := range t.Events {
		events = append(events, fmt.Sprintf("%s %d..%d at %d..%d %s", e.Kind, e.FirstSeq, e.LastSeq, ms(e.From), ms(e.To), e.Detail))
	}
	return events
}

func answerOf(first, next Seq) moldcast.Piece {
	p := Packet(Day1, first, next)
	p.Line, p.Flags, p.Arrival = moldcast.AnswerLine, moldcast.Repaired, p.Time+50e6
	return p
}

func TestTimelineIsTheSameLiveElsewhereAndSealed(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1000, 1500) // The next journal shares this second.
	r := Must(a.Record(Day1))
	r.Start(990)
	Fill(r, 1500, 2100)
	Fill(r, 2110, 2900)
	Fill(r, 3200, 4000)
	Must(r.Append(answerOf(2105, 2110)))
	Must(r.Append(answerOf(2100, 2105)))
	r.AddHole(moldcast.Hole{Range: Between(2900, 3200), Reason: moldcast.Unrecoverable})
	r.AddHole(moldcast.Hole{Range: Between(4000, 4007), Reason: moldcast.Unrecoverable, Time: Stamp(4500)})
	Check(a.Flush(Ctx))
	other := d.Reader()
	defer other.Close()

	want := func(what string, a *store.Archive) {
		v := Must(a.LoadOne(Day1, store.FilesOnly))
		got := TimelineOf(v, Window{})
		Equal(t, what+": from", got.From, Stamp(1000).Time())
		Equal(t, what+": step seconds", got.StepSeconds, 1)
		Equal(t, what+": fault", got.Fault, "")
		Equal(t, what+": messages", got.Messages, []uint64{1000, 900, 800})
		Equal(t, what+": peak", got.Peak, []uint64{1000, 900, 800})
		Equal(t, what+": repaired", got.Repaired, []uint64{0, 10, 0})
		Equal(t, what+": missing", got.Missing, []uint64{10, 300, 7})
		Equal(t, what, eventsOf(got), []string{
			"hole 990..999 at 1000..1000 not_captured", "repair 2100..2109 at 2100..2155 a retransmission",
			"hole 2900..3199 at 2895..3200 unrecoverable", "hole 4000..4006 at 3995..4500 unrecoverable",
		})
		got = TimelineOf(v, Window{Steps: 2})
		Equal(t, what+" in two steps: step seconds", got.StepSeconds, 2)
		Equal(t, what+" in two steps: messages", got.Messages, []uint64{1900, 800})
		Equal(t, what+" in two steps: peak", got.Peak, []uint64{1000, 800})
		got = TimelineOf(v, Window{From: Stamp(3100).Time(), To: Stamp(4000).Time()})
		Equal(t, what+" in one second: messages", got.Messages, []uint64{800})
		Equal(t, what+" in one second: missing", got.Missing, []uint64{307})
		Equal(t, what+" in one second: events", len(got.Events), 2)

		short := Window{From: Stamp(2050).Time(), To: Stamp(2250).Time(), Steps: 2}
		got = TimelineOf(v, short)
		Equal(t, what+" beyond the limit: Refine fails", got.Refine(Ctx, v, 199) != nil, true)
		Equal(t, what+" beyond the limit: messages", got.Messages, []uint64{900})
		Check(got.Refine(Ctx, v, 200))
		Equal(t, what+" in 200 ms: step seconds", got.StepSeconds, 0.1)
		Equal(t, what+" in 200 ms: messages", got.Messages, []uint64{100, 100})
		Equal(t, what+" in 200 ms: repaired", got.Repaired, []uint64{10, 0})
		Equal(t, what+" in 200 ms: missing", got.Missing, []uint64{0, 0})
		Equal(t, what+" in 200 ms", eventsOf(got), []string{"repair 2100..2109 at 2100..2155 a retransmission"})
		got = TimelineOf(v, Window{From: Stamp(2700).Time(), To: Stamp(3000).Time(), Steps: 3})
		Check(got.Refine(Ctx, v, 1000))
		Equal(t, what+" at a hole: messages", got.Messages, []uint64{100, 100, 0})
		Equal(t, what+" at a hole: missing", got.Missing, []uint64{0, 300, 0})
	}
	want("live", a)
	want("in another process", other)
	Check(a.Seal(Ctx, nil))
	want("sealed", a)
	want("sealed by another process", other)
}

func TestTimelineShowsRestartsFillsAndPrunedRanges(t *testing.T) {
	d := NewDisk()
	d.Options.Node = "n1"
	a := d.Writer()
	defer a.Close()
	process := func(do func(*store.Recording)) {
		r := Must(a.Record(Day1))
		do(r)
		Check(r.Close())
		Check(a.Seal(Ctx, nil))
	}
	AddSegment(a, Day1, 1000, 1500)
	AddSegment(a, Day1, 1500, 2000)
	Must(retention.Prune(Ctx, a, retention.Rules{Keep: 0, MaxBytes: -1}, false, "test"))
	process(func(r *store.Recording) {
		r.AddCaptureStats(0, Stamp(2000), Stamp(2100), []byte("{}")) // It is killed later.
		Fill(r, 2000, 2500)
	})
	for _, first := range []Seq{4500, 4750} {
		process(func(r *store.Recording) {
			r.AddCaptureStats(0, Stamp(4490), Stamp(first+250), []byte("{}"))
			Fill(r, first, first+250)
		})
	}
	process(func(r *store.Recording) {
		Fill(r, 3000, 3995)
		Must(r.Append(answerOf(3995, 4000))) // A request server has delivered these.
		r.AddFill(fillOf(Between(3000, 4000), "peer:1"))
	})
	other := d.Reader()
	defer other.Close()
	Equal(t, "beginning in another process", TimelineOf(Must(other.LoadOne(Day1, store.FilesOnly)), Window{}).FirstTime, new(Stamp(1000).Time()))
	got := TimelineOf(Must(a.LoadOne(Day1, store.FilesOnly)), Window{})
	Equal(t, "series: messages", got.Messages, []uint64{0, 500, 1000, 500})
	Equal(t, "series: repaired", got.Repaired, []uint64{0, 0, 1000, 0})
	Equal(t, "series: missing", got.Missing, []uint64{0, 500, 500, 0})
	Equal(t, "events", eventsOf(got), []string{
		"pruned 1000..1999 at 1000..1995 removed by retention", "restart 0..0 at 2495..4490 n1",
		"hole 2500..2999 at 2495..3000 not_captured", "repair 3000..3999 at 3000..3995 repair from peer:1 on n1",
		"hole 4000..4499 at 3995..4500 not_captured",
	})
}

func TestTimelineShowsDamageAndCountsItsRepairOnce(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1000, 4000)
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	name := v.Segments()[0].Name
	d.Flip(name, len(d.Read(name))/2*8)
	Must(verify.Run(Ctx, a, nil, nil))
	got := TimelineOf(v, Window{})
	if len(got.Events) != 1 || got.Events[0].Detail != "damaged" || got.Events[0].From.Sub(Stamp(got.Events[0].FirstSeq).Time()).Abs() > 20*time.Millisecond {
		t.Fatal(eventsOf(got))
	}
	r := Must(a.Record(Day1))
	Fill(r, got.Events[0].FirstSeq, got.Events[0].LastSeq+1)
	Check(r.Close())
	got = TimelineOf(v, Window{})
	Equal(t, "after the repair: messages", got.Messages, []uint64{1000, 1000, 1000})
	Equal(t, "after the repair: missing", got.Missing, []uint64{0, 0, 0})
}

func TestTimelineReadsEachSealOnceAndNoMessages(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1000, 2000)
	r := Must(a.Record(Day1))
	Fill(r, 2000, 3000)
	Check(a.Flush(Ctx))
	d.Fail(unix.EIO, disk.SegmentSuffix, errorfs.OpFileReadAt)
	got := TimelineOf(r.View(), Window{})
	Equal(t, "without the seal: messages", got.Messages, []uint64{0, 1000})
	Equal(t, "without the seal: the fault is named", strings.Contains(got.Fault, "cannot be read"), true)
	d.Fail(unix.EIO, disk.JournalDir, errorfs.OpFileReadAt)
	TimelineOf(r.View(), Window{})
	d.Fail(unix.EIO, "", errorfs.OpFileReadAt)
	got = TimelineOf(r.View(), Window{})
	Equal(t, "without a disk: messages", got.Messages, []uint64{1000, 1000})
	Equal(t, "without a disk: fault", got.Fault, "")

}

func TestTimelineIsBoundedForAnyTimesAndHoles(t *testing.T) {
	d := NewDisk()
	d.Options.Batch = true
	a := d.Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	Equal(t, "steps of an empty recording", len(TimelineOf(r.View(), Window{}).Messages), 0)
	holes, random := envtest.Size(100_000, 5000), envtest.Rand(1, 2)
	for i := range Seq(holes + 1) {
		p := answerOf(2*i+1, 2*i+2)
		p.Time = Stamp(0) - moldcast.Stamp(random.Int64N(int64(50*365*day)))
		Must(r.Append(p))
	}
	Check(a.Flush(Ctx))
	sum := func(series []uint64) (n uint64) {
		for _, x := range series {
			n += x
		}
		return n
	}
	for _, w := range []Window{{}, {Steps: 1 << 30}, {From: time.Unix(-6e10, 0), To: time.Unix(2e11, 0), Steps: 1}} {
		got := TimelineOf(r.View(), w)
		Equal(t, "sum of messages", sum(got.Messages), uint64(holes+1))
		Equal(t, "sum of repaired messages", sum(got.Repaired), uint64(holes+1))
		Equal(t, "sum of missing messages", sum(got.Missing), uint64(holes))
		Equal(t, "events", len(got.Events), MaxEvents)
		Equal(t, "omitted events", got.OmittedEvents, 2*holes+1-MaxEvents)
		if len(got.Messages) > MaxSteps || slices.ContainsFunc(got.Events, func(e Event) bool { return e.Kind != EventHole || e.To.Before(e.From) }) {
			t.Errorf("%d steps, events %v", len(got.Messages), eventsOf(got))
		}
	}
}

func TestJournalWithTooManySecondsSaysSo(t *testing.T) {
	d := NewDisk()
	d.Options.Batch = true
	a := d.Writer()
	defer a.Close()
	r, p := Must(a.Record(Day1)), Packet(Day1, 1, 2)
	for ; p.First < traffic.MaxSeconds+2000; p.First, p.Time = p.First+1, p.Time+1e9 {
		Must(r.Append(p))
	}
	Check(a.Flush(Ctx))
	Equal(t, "fault", strings.Contains(TimelineOf(r.View(), Window{}).Fault, "too many seconds"), true)
}

// BenchmarkTimeline measures a day in 23 segments and a journal, with a message in each second.
func BenchmarkTimeline(b *testing.B) {
	for _, holes := range []Seq{0, 1} {
		a := Must(store.OpenWriter(b.TempDir(), store.Options{Batch: true}))
		r, p := Must(a.Record(Day1)), Packet(Day1, 1, 2)
		for second := range 86400 {
			if second%3600 == 0 {
				Check(a.Seal(Ctx, nil))
			}
			p.First, p.Time = p.First+1+holes, p.Time+1e9
			Must(r.Append(p))
		}
		Check(a.Flush(Ctx))
		TimelineOf(r.View(), Window{})
		b.Run(fmt.Sprint(holes*86400, "_holes"), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				TimelineOf(r.View(), Window{})
			}
		})
		Check(a.Close())
	}
}

func fillOf(r moldcast.Range, source string) store.Fill {
	return store.Fill{FirstSeq: r.First, LastSeq: r.Next - 1, Source: source}
}
