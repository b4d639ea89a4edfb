package replay

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
)

// The busiest window is compared with a search of all windows.
func TestBusiestWindowAgreesWithAFullSearch(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		step := moldcast.Instant(rapid.IntRange(1, 50).Draw(t, "step"))
		w := peakCounter{step: step}
		var times []moldcast.Instant
		at := moldcast.Instant(rapid.Int64Range(1, 1000).Draw(t, "first"))
		for range rapid.IntRange(1, 200).Draw(t, "events") {
			at += moldcast.Instant(rapid.SampledFrom([]int64{0, 0, 1, 7, 40, 300, 5000}).Draw(t, "gap"))
			times = append(times, at)
			w.add(at)
		}
		most := uint64(0)
		for from := times[0] - times[0]%step - 16*step; from <= at; from += step {
			n := uint64(0)
			for _, x := range times {
				if x >= from && x < from+windowSteps*step {
					n++
				}
			}
			most = max(most, n)
		}
		if w.most != most {
			t.Fatalf("most %d, want %d of %v in steps of %d", w.most, most, times, step)
		}
	})
}

// The driftMeter stays bounded and counts every packet, however long the replay is.
func TestTimelineIsBoundedAndCountsEveryPacket(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var l driftMeter
		due := moldcast.Instant(rapid.Int64Range(1, s1).Draw(t, "first"))
		n := rapid.IntRange(1, 300).Draw(t, "packets")
		origin, last := due, due
		var want interval
		for range n {
			late := rapid.SampledFrom([]int64{0, 5, 70 * us, 3 * ms}).Draw(t, "late")
			l.add(due, due+moldcast.Instant(late))
			want.due++
			want.late += uint64(late)
			last = max(last, due+moldcast.Instant(late))
			due += moldcast.Instant(rapid.SampledFrom([]int64{0, us, ms, 20 * ms, 3600 * s1}).Draw(t, "gap"))
		}
		var got interval
		for _, s := range l.intervals[:l.used] {
			got.due += s.due
			got.late += s.late
		}
		if got != want || l.used != int((last-origin)>>l.shift)+1 {
			t.Fatalf("%d intervals of 2^%d ns for %d ns hold %+v, want %+v", l.used, l.shift, last-origin, got, want)
		}
	})
}

func TestReportMeasuresDrift(t *testing.T) {
	r := newTimingMeter(true)
	for i := range moldcast.Instant(10_000) { // 100 s, 100 ppm slow
		due := moldcast.Instant(s1) + i*moldcast.Instant(10*ms)
		r.add(due, due+i*moldcast.Instant(us))
	}
	var rep Report
	r.fill(&rep)
	if rep.Drift < 0.0085 || rep.Drift > 0.0095 { // The drift is measured between the middles of the first and the last tenth.
		t.Errorf("drift %v s, want 9 ms", rep.Drift)
	}
	if n := testing.AllocsPerRun(100, func() { r.add(moldcast.Instant(200*s1), moldcast.Instant(300*s1)) }); n != 0 {
		t.Errorf("%v allocations a packet", n)
	}
}
