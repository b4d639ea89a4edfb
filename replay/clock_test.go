package replay

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
)

const hour = 3600_000 // ms

// inNanos converts times in ms.
func inNanos(millis []int64) (ns []int64) {
	for _, m := range millis {
		ns = append(ns, m*ms)
	}
	return ns
}

func TestFaultsOfTheRecordedClockAreCorrected(t *testing.T) {
	t.Parallel()
	type times = []int64
	for name, c := range map[string]struct {
		recorded, sent  times // ms
		steps, outliers uint64
	}{
		"step of 1 s":              {times{0, 10, 20, -970, -960, -950}, times{0, 10, 20, 20, 30, 40}, 1, 0},
		"step of 37 s":             {times{0, 1000, 2000, -34000, -33000}, times{0, 1000, 2000, 2000, 3000}, 1, 0},
		"two steps":                {times{0, 10, -990, -980, -1980, -1970}, times{0, 10, 10, 20, 20, 30}, 2, 0},
		"step after a pause":       {times{0, 90000, 53010, 53020}, times{0, 90000, 90000, 90010}, 1, 0},
		"outlier ahead":            {times{0, 10, 18 * hour, 30, 40}, times{0, 10, 10, 30, 40}, 0, 1},
		"outlier behind":           {times{0, 10, -18 * hour, 30, 40}, times{0, 10, 10, 30, 40}, 0, 1},
		"outlier after a step":     {times{0, 10, -990, -980, 18 * hour, -960}, times{0, 10, 10, 20, 20, 40}, 1, 1},
		"first packet ahead":       {times{18 * hour, 10, 20}, times{0, 0, 10}, 0, 1},
		"first packet behind":      {times{-18 * hour, 10, 20}, times{0, 0, 10}, 0, 1},
		"second packet ahead":      {times{0, 18 * hour, 20}, times{0, 0, 20}, 0, 1},
		"first packet a bit ahead": {times{hour, 10, 20}, times{0, 0, 10}, 0, 1},
		"second packet behind":     {times{0, -18 * hour, 20}, times{0, 0, 20}, 0, 1},
		"last packet ahead":        {times{0, 10, 18 * hour}, times{0, 10, 10}, 0, 1},
		"last packet behind":       {times{0, 10, -18 * hour}, times{0, 10, 10}, 0, 1},
		"step in a slow feed":      {times{0, 600, 1200, 0, 600, 1200}, times{0, 600, 1200, 1200, 1800, 2400}, 1, 0},
		"small step, slow feed":    {times{0, 600, 1200, 800, 1400, 2000}, times{0, 600, 1200, 1200, 1800, 2400}, 1, 0},
		"step of two intervals":    {times{0, 600, 1200, 600, 1200, 1800}, times{0, 600, 1200, 1200, 1800, 2400}, 1, 0},
		"late line in a slow feed": {times{0, 600, 2200, 1800, 2400, 3000}, times{0, 600, 2200, 2200, 2400, 3000}, 0, 1},
		"outlier in a slow feed":   {times{0, 600, 1200, 0, 2400, 3000}, times{0, 600, 1200, 1200, 2400, 3000}, 0, 1},
		"small step or late line":  {times{0, 100, 1200, 500, 1700}, times{0, 100, 100, 500, 1700}, 0, 1},
		"real pause":               {times{0, 10, 18 * hour, 18*hour + 5}, times{0, 10, 18 * hour, 18*hour + 5}, 0, 0},
		"real pauses at the end":   {times{0, hour, hour + 5, 2 * hour}, times{0, hour, hour + 5, 2 * hour}, 0, 0},
		"disorder of two lines":    {times{0, 100, 20, 30, 110}, times{0, 100, 100, 100, 110}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				w := newWire(t)
				var log bytes.Buffer
				rep := play(t, Config{
					Streams: []Stream{train(inNanos(c.recorded)...).stream(w)}, Heartbeat: time.Hour, Log: slog.New(slog.NewTextHandler(&log, nil)),
				})
				equal(t, "times", w.times(), inNanos(c.sent))
				logged := func(text string) uint64 { return uint64(strings.Count(log.String(), text)) }
				type counts struct{ steps, outliers uint64 }
				want := counts{steps: c.steps, outliers: c.outliers}
				if got := (counts{steps: rep.ClockSteps, outliers: rep.TimeOutliers}); got != want {
					t.Errorf("the report has %+v, want %+v", got, want)
				}
				if got := (counts{steps: logged("set back"), outliers: logged("wrong time")}); got != want {
					t.Errorf("the log has %+v, want %+v", got, want)
				}
				if got := messages(w); len(got) != len(c.recorded) {
					t.Errorf("sent %v", got)
				}
			})
		})
	}
}

// A clock steps in both directions, and single times are wrong by any amount. Only the
// interval in which the clock is set back is lost, and only a wrong packet moves.
func TestSpacingSurvivesStepsAndOutliers(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		var recorded, want []int64
		var clock, due int64
		var steps, outliers uint64
		packets := func() {
			for range rapid.IntRange(2, 4).Draw(rt, "packets") {
				recorded = append(recorded, clock)
				want = append(want, due)
				interval := rapid.Int64Range(0, 2000).Draw(rt, "interval")
				clock += interval
				due += interval
			}
		}
		packets()
		for range rapid.IntRange(0, 5).Draw(rt, "faults") {
			size := rapid.OneOf(rapid.Int64Range(7000, 60_000), rapid.Int64Range(60_000, 90_000)).Draw(rt, "size")
			switch rapid.SampledFrom([]string{"forwards", "back", "outlier"}).Draw(rt, "fault") {
			case "forwards":
				clock += size
				due += size
			case "back":
				clock -= size
				due = want[len(want)-1]
				steps++
			case "outlier":
				recorded = append(recorded, clock+size*rapid.SampledFrom([]int64{-1e5, -1, 1, 1e5}).Draw(rt, "sign"))
				want = append(want, want[len(want)-1])
				outliers++
			}
			packets()
		}
		var sent []int64
		var rep Report
		synctest.Test(t, func(t *testing.T) {
			w := newWire(t)
			rep = play(t, Config{Streams: []Stream{train(inNanos(recorded)...).stream(w)}, Heartbeat: 1000 * time.Hour})
			sent = w.times()
		})
		if !slices.Equal(sent, inNanos(want)) || rep.ClockSteps != steps || rep.TimeOutliers != outliers {
			rt.Fatalf("recorded at %v ms, sent at %v ns, want %v ms; %d steps, %d outliers", recorded, sent, want, rep.ClockSteps, rep.TimeOutliers)
		}
	})
}

func TestLongPauseIsAnnouncedOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var log bytes.Buffer
		recording := train(inNanos([]int64{0, 10, 60_000, 60_010, hour, hour + 10})...)
		play(t, Config{Streams: []Stream{recording.stream(newWire(t))}, Log: slog.New(slog.NewTextHandler(&log, nil))})
		if strings.Count(log.String(), "long pause") != 1 || !strings.Contains(log.String(), "seq=5 wait=59m0s") {
			t.Error(log.String())
		}
	})
}

// The times of repaired packets are interpolated, so they inherit the faults of their neighbours.
func TestRepairedPacketsAreNoEvidenceOfTheClock(t *testing.T) {
	for _, c := range []struct{ recorded, sent []int64 }{
		{[]int64{0, 10, -12000, -24000, -36000, -35990}, []int64{0, 10, 10, 10, 10, 20}},
		{[]int64{0, 1000, -5000, -4000, 1030, 1040}, []int64{0, 1000, 1000, 1000, 1030, 1040}},
	} {
		bubble(t, func(t *testing.T) {
			w, recording := newWire(t), train(inNanos(c.recorded)...)
			recording.pieces[2].Flags, recording.pieces[3].Flags = moldcast.Repaired, moldcast.Repaired
			rep := play(t, Config{Streams: []Stream{recording.stream(w)}, Heartbeat: time.Hour})
			if rep.ClockSteps > 1 {
				t.Errorf("%d steps", rep.ClockSteps)
			}
			equal(t, "times", w.times(), inNanos(c.sent))
		})
	}
}

func TestRecordingsAreAlignedAgainAfterAStep(t *testing.T) {
	bubble(t, func(t *testing.T) {
		// The clock is set back by 37 s at 2 s. Only the busy recording shows the whole step.
		busy, quiet := newWire(t), newWire(t)
		play(t, Config{Streams: []Stream{
			train(inNanos([]int64{0, 1000, 2000, -35000, -34000, -30000})...).stream(busy),
			train(inNanos([]int64{0, 500, -33000, -32000, -31000, -30000})...).stream(quiet),
		}})
		equal(t, "busy", busy.times(), inNanos([]int64{0, 1000, 2000, 2000, 3000, 7000}))
		equal(t, "quiet", quiet.times()[5:], inNanos([]int64{7000}))
	})
}

func TestEachLoopCorrectsTheClock(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		rep := play(t, Config{Streams: []Stream{train(0, 10*ms, -s1, -s1+10*ms).stream(w)}, Loop: 2})
		equal(t, "times", w.times(), inNanos([]int64{0, 10, 10, 20, 20, 30, 30, 40}))
		equal(t, "steps", []uint64{rep.ClockSteps}, []uint64{2})
	})
}

func TestRangeMayEndAfterALongPauseOrBeginWithAnOutlier(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ recorded, sent []int64 }{
		{[]int64{0, 10, 20, 18 * hour, 18*hour + 1}, []int64{0, 10, 18*hour - 10}},
		{[]int64{0, -18 * hour, 20, 30, 40}, []int64{0, 0, 10}},
	} {
		bubble(t, func(t *testing.T) {
			w := newWire(t)
			s := train(inNanos(c.recorded)...).stream(w)
			s.Range = moldcast.Range{First: 2, Next: 5}
			play(t, Config{Streams: []Stream{s}, Heartbeat: time.Hour})
			equal(t, "times", w.times(), inNanos(c.sent))
		})
	}
}

func TestPositionAndSeekFollowAStep(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newWire(t)
		recording := train(inNanos([]int64{0, 1000, -36000, -35000, -20000, -19000, -18000, -17000})...)
		p, result, _ := start(t, Config{Streams: []Stream{recording.stream(w)}})
		after(2 * time.Second)
		if s := p.Status(); s.Position != moldcast.Stamp(day0-35*s1) || s.Percent != 50 {
			t.Errorf("status %+v", s)
		}
		p.SeekBy(15500 * time.Millisecond)
		if _, err := result(); err != nil {
			t.Fatal(err)
		}
		equal(t, "packets", w.firsts(), []moldcast.Seq{1, 2, 3, 4, 6, 7, 8})
		equal(t, "times", w.times(), inNanos([]int64{0, 1000, 1000, 2000, 2500, 3500, 4500}))
	})
}

func TestStatusLineShowsProgressInEightyColumns(t *testing.T) {
	end := time.Date(2026, 3, 2, 16, 0, 0, 0, time.FixedZone("EST", -5*3600))
	at := moldcast.StampOf(end.Add(-time.Hour))
	for want, s := range map[string]Status{
		"--:--:--.- of 16:00:00.0 EST   0%  starting":                                {Speed: 1},
		"15:00:00.0 of 16:00:00.0 EST  84%  speed 1e+09  late 123.457 ms  loop 9/12": {Position: at, Packets: 1, Percent: 84.9, Speed: 1e9, Late: 123456789, Loop: 9, Loops: 12},
		"15:00:00.0 of 16:00:00.0 EST   0%  speed max":                               {Position: at, Packets: 1},
		"15:00:00.0 of 16:00:00.0 EST   0%  paused":                                  {Position: at, Paused: true},
		"15:00:00.0 of 16:00:00.0 EST   0%  waiting at a hole":                       {Position: at, Waiting: true},
		"16:00:00.0 of 16:00:00.0 EST 100%  ended":                                   {Position: at, Percent: 100, Ended: true},
	} {
		if got := s.Line(end); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
