package report

import (
	"bytes"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// measured describes the messages from first to last, in which line A leads and line B lags. Message q has the time q ms.
func measured(first, last Seq, lag time.Duration) measure.Second {
	n := uint64(last - first + 1)
	latency := measure.Spread{Packets: n, Median: -37 * time.Second, Max: -36 * time.Second}
	return measure.Second{From: Stamp(first), To: Stamp(last), Lines: []measure.LineSecond{
		{Line: 0, Packets: n, First: n, Lag: measure.Spread{Packets: n}, Latency: latency},
		{Line: 1, Packets: n - 1, Lost: 1, Lag: measure.Spread{Packets: n - 1, Median: lag, Max: 2 * lag}},
	}}
}

// linesDigest is Lines with only the packets of each step.
type linesDigest struct {
	Lines []lineDigest
	Late  []LateSpan
	Fault string
}

type lineDigest struct {
	Line    string
	Total   LineStep
	Packets []uint64
}

func digestOf(l Lines) linesDigest {
	digest := linesDigest{Late: l.Late, Fault: l.Fault}
	for _, line := range l.Lines {
		var packets []uint64
		for _, step := range line.Steps {
			packets = append(packets, step.Packets)
		}
		digest.Lines = append(digest.Lines, lineDigest{Line: line.Line, Total: line.Total, Packets: packets})
	}
	return digest
}

func TestLinesSurviveRestartKillAndSeal(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	r := Must(a.Record(Day1))
	Fill(r, 1000, 2500)
	r.AddLineStats(measured(1000, 1999, time.Microsecond))
	r.AddLineStats(measured(2000, 2499, 5*time.Millisecond))
	Check(r.Close())
	Check(a.Close())

	a = d.Writer()
	defer a.Close()
	r = Must(a.Record(Day1))
	Fill(r, 2500, 5000)
	r.AddLineStats(measured(2500, 2999, 5*time.Millisecond)) // The restart has divided this second.
	Check(a.Seal(Ctx, nil))
	r.AddLineStats(measured(3000, 3999, 4*time.Millisecond)) // This journal has no messages.
	r.AddLineStats(measured(3100, 3200, time.Second))        // An import has measured a part again.
	r.AddLineStats(measured(4000, 4999, time.Microsecond))
	Check(a.Flush(Ctx))

	want := func(what string, a *store.Archive) {
		v := Must(a.LoadOne(Day1, store.FilesOnly))
		Equal(t, what, digestOf(LinesOf(v, Window{})), linesDigest{
			Lines: []lineDigest{
				{Line: "A", Total: LineStep{Packets: 4000, First: 4000, Lag: &Spread{}, Latency: &Spread{Median: -37, Max: -36}}, Packets: []uint64{1000, 1000, 1000, 1000}},
				{Line: "B", Total: LineStep{Packets: 3995, Lost: 5, Lag: &Spread{Median: 1e-6, Max: 0.01}, Late: true}, Packets: []uint64{999, 998, 999, 999}},
			},
			Late: []LateSpan{{Line: "B", From: Stamp(2000).Time(), To: Stamp(4000).Time(), Lag: Spread{Median: 0.004, Max: 0.01}}},
		})
		Equal(t, what+" in one step", LinesOf(v, Window{Steps: 1}).Late, LinesOf(v, Window{}).Late)
		Equal(t, what+" in one second", digestOf(LinesOf(v, Window{From: Stamp(3100).Time(), To: Stamp(3300).Time()})), linesDigest{
			Lines: []lineDigest{
				{Line: "A", Total: LineStep{Packets: 1000, First: 1000, Lag: &Spread{}, Latency: &Spread{Median: -37, Max: -36}}, Packets: []uint64{1000}},
				{Line: "B", Total: LineStep{Packets: 999, Lost: 1, Lag: &Spread{Median: 0.004, Max: 0.008}, Late: true}, Packets: []uint64{999}},
			},
			Late: []LateSpan{{Line: "B", From: Stamp(3000).Time(), To: Stamp(4000).Time(), Lag: Spread{Median: 0.004, Max: 0.008}}},
		})
		for _, w := range []Window{{}, {Steps: 3}, {From: Stamp(0).Time(), To: Stamp(9_000_000).Time()}} {
			l, timeline := LinesOf(v, w), TimelineOf(v, w)
			Equal(t, what+": beginning", l.From, timeline.From)
			Equal(t, what+": length of a step", l.StepSeconds, int64(timeline.StepSeconds))
			Equal(t, what+": steps", len(l.Lines[0].Steps), len(timeline.Messages))
		}
	}
	want("live", a)
	killed := d.Crash(100)
	other := killed.Reader()
	defer other.Close()
	want("after a kill", other)
	next := killed.Writer()
	defer next.Close()
	Check(next.Seal(Ctx, nil))
	Equal(t, "journals", len(killed.Journals()), 0)
	want("sealed after a kill", next)

	for _, name := range []string{Day1.File(disk.ManifestFile), "audit.log"} {
		Equal(t, name+" has measurements", bytes.Contains(killed.Read(name), []byte("line_seconds")), false)
	}
}

func TestLinesKeepTheLongestLateSpans(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	Fill(r, 1000, 1001)
	Equal(t, "without measurements", digestOf(LinesOf(r.View(), Window{})), linesDigest{})
	const seconds = 2*maxLate + 10
	for i := Seq(1); i <= seconds; i++ {
		lag := time.Duration(i%2) * time.Millisecond
		if i == seconds {
			lag = time.Millisecond
		}
		r.AddLineStats(measured(1000*i, 1000*i+9, lag))
	}
	Check(a.Flush(Ctx))
	l := LinesOf(r.View(), Window{To: Stamp(1000 * (seconds + 1)).Time()})
	last := l.Late[len(l.Late)-1]
	Equal(t, "late spans", len(l.Late), 200)
	Equal(t, "omitted spans", l.OmittedLate, 5)
	Equal(t, "length of the last span", last.To.Sub(last.From), 2*time.Second)
}

// BenchmarkLines measures a day with two lines in 23 segments and a journal.
func BenchmarkLines(b *testing.B) {
	a := Must(store.OpenWriter(b.TempDir(), store.Options{Batch: true}))
	defer a.Close()
	r, p := Must(a.Record(Day1)), Packet(Day1, 1, 2)
	for second := range Seq(86400) {
		if second%3600 == 0 {
			Check(a.Seal(Ctx, nil))
		}
		p.First, p.Time = 1+second, Stamp(1000*second)
		Must(r.Append(p))
		r.AddLineStats(measured(1000*second, 1000*second+999, time.Duration(second*7919%5000)))
	}
	Check(a.Flush(Ctx))
	LinesOf(r.View(), Window{})
	b.ReportAllocs()
	for b.Loop() {
		LinesOf(r.View(), Window{})
	}
}

func TestLinesShowAStallAndInventNoWinner(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	Fill(r, 1000, 3000)
	stalled := measured(1000, 1999, 0)
	stalled.Lines[1].Lag.Max = 300 * time.Millisecond
	alone := measured(2000, 2999, 0)
	alone.Lines = alone.Lines[:1]
	r.AddLineStats(stalled)
	r.AddLineStats(alone)
	Check(r.Close())
	l := LinesOf(r.View(), Window{})
	Equal(t, "late spans", len(l.Late), 1)
	Equal(t, "late line", l.Late[0].Line, "B")
	Equal(t, "its lag", l.Late[0].Lag, Spread{Max: 0.3})
	Equal(t, "first", l.Lines[0].Total.First, 1000)
	Equal(t, "fault", l.Fault, faultMeasuredApart)
}

func TestAFullDiskLosesOnlyItsOwnSecondsOfTheLines(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, _ *store.Archive, r *store.Recording) {
		for second, free := range []uint64{100, 49, 100} {
			d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000, AvailBytes: free})
			Pass(time.Second)
			first := Seq(1000 * (second + 1))
			_, _ = r.Append(Packet(Day1, first, first+10)) // The full disk refuses it.
			r.AddLineStats(measured(first, first+9, 0))
			Pass(time.Second)
		}
		var packets []uint64
		for _, step := range LinesOf(r.View(), Window{}).Lines[0].Steps {
			packets = append(packets, step.Packets)
		}
		Equal(t, "packets of each second", packets, []uint64{10, 0, 10})
	})
}
