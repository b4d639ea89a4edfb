package measure

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

const epoch = moldcast.Stamp(1_800_000_000e9)

// play measures packets in the given order, as an arbiter would. It sets Arrival.Stored.
func play(cfg LinesConfig, end moldcast.Seq, packets []Arrival) (seconds []Second) {
	cfg.Report = func(s Second) { seconds = append(seconds, s) }
	ls := NewLines(cfg)
	var stored moldcast.Set
	for i := range packets {
		p := &packets[i]
		before := stored.Count()
		stored.Add(p.Range)
		p.Stored = int(stored.Count() - before)
		ls.Age(moldcast.Instant(p.Stamp))
		ls.Add(p)
	}
	ls.Close(end)
	return seconds
}

func at(line int, first, next moldcast.Seq, after time.Duration) Arrival {
	return *arrival(line, first, next, time.Duration(epoch)+after)
}

func byStamp(a, b Arrival) int { return cmp.Compare(a.Stamp, b.Stamp) }

// randomLine sends 100 messages a second, with loss, duplicates, disorder, an outage and a lag of up to 8 s.
func randomLine(rng *rand.Rand, line int, end moldcast.Seq) (packets []Arrival) {
	packets = append(packets, at(line, 1, 2, time.Duration(line)))
	pack := 1 + rng.IntN(5)
	outage := moldcast.Seq(100 + rng.IntN(3000))
	down := moldcast.Range{First: outage, Next: outage + moldcast.Seq(rng.IntN(1500))}
	slowFrom, lag := moldcast.Seq(100+rng.IntN(4000)), time.Duration(rng.Int64N(8e9))>>rng.IntN(12)
	var due time.Duration
	for next := moldcast.Seq(2); next < end; {
		first := next
		next = min(end, first+1+moldcast.Seq(rng.IntN(pack)))
		sent := time.Duration(next) * 10 * time.Millisecond
		due = sent + time.Duration(rng.Int64N(1e6))
		if first >= slowFrom {
			due += lag
		}
		p := at(line, first, next, due)
		p.Sent = epoch + moldcast.Stamp(sent+37*time.Second)
		delayed := p
		delayed.Stamp += moldcast.Stamp(rng.Int64N(5e8))
		switch fate := rng.IntN(20); {
		case fate == 0 || down.Contains(first):
		case fate == 1:
			packets = append(packets, p, delayed)
		case fate == 2:
			packets = append(packets, delayed)
		default:
			packets = append(packets, p)
		}
	}
	return append(packets, at(line, end, end, due+time.Second))
}

func naiveSpread(all []time.Duration) Spread {
	if len(all) == 0 {
		return Spread{}
	}
	slices.Sort(all)
	return Spread{uint64(len(all)), all[(len(all)-1)/2], all[len(all)-1]}
}

// naiveSeconds looks at each message. The packets are in order of time.
func naiveSeconds(lines int, packets []Arrival) map[int64][]LineSecond {
	reachedAt := map[moldcast.Seq]moldcast.Stamp{} // when it or a higher one first arrived
	type delivery struct {
		line int
		q    moldcast.Seq
	}
	delivered := map[delivery]bool{}
	lags, latencies := map[*LineSecond][]time.Duration{}, map[*LineSecond][]time.Duration{}
	seconds := map[int64][]LineSecond{}
	secondOf := func(q moldcast.Seq) []LineSecond {
		unix := int64(reachedAt[q] / 1e9)
		if seconds[unix] == nil {
			seconds[unix] = make([]LineSecond, lines)
		}
		return seconds[unix]
	}
	for _, p := range packets {
		if p.Range.Empty() || delivered[delivery{p.Line, p.Range.First}] {
			continue
		}
		for q := moldcast.Seq(len(reachedAt) + 1); q < p.Range.Next; q++ {
			reachedAt[q] = p.Stamp
		}
		for q := p.Range.First; q < p.Range.Next; q++ {
			delivered[delivery{p.Line, q}] = true
		}
		l := &secondOf(p.Range.Next - 1)[p.Line]
		l.Packets++
		lag := time.Duration(p.Stamp - reachedAt[p.Range.Next-1])
		if p.Stored > 0 {
			l.First++
			lag = 0
		}
		lags[l] = append(lags[l], lag)
		if p.Sent != 0 {
			latencies[l] = append(latencies[l], time.Duration(p.Stamp-p.Sent))
		}
	}
	for q := range reachedAt {
		for line := range lines {
			if !delivered[delivery{line, q}] {
				secondOf(q)[line].Lost++
			}
		}
	}
	for _, second := range seconds {
		for line := range second {
			l := &second[line]
			l.Line = uint8(line)
			l.Lag = naiveSpread(lags[l])
			l.Latency = naiveSpread(latencies[l])
		}
	}
	return seconds
}

func TestTheMedianOfManyDurationsIsNearTheMiddle(t *testing.T) {
	var s samples
	for d := range time.Duration(100_000) {
		s.add(d)
	}
	if got := s.drain(0); got.Median < 42_000 || got.Median > 58_000 || got.Max != 99_999 {
		t.Errorf("%+v", got)
	}
}

func TestSecondsAgreeWithANaiveCount(t *testing.T) {
	isAsExpected := gocmp.Comparer(func(a, b Spread) bool {
		isEstimated := a.Packets > maxSamples
		return a.Packets == b.Packets && a.Max == b.Max && (a.Median == b.Median || isEstimated)
	})
	for seed := range uint64(20) {
		rng := envtest.Rand(envtest.Seed(), seed)
		lines := 1 + rng.IntN(3)
		var packets []Arrival
		for line := range lines {
			packets = append(packets, randomLine(rng, line, 5000)...)
		}
		for i, p := range packets {
			packets[i].Stamp = p.Stamp&^3 + moldcast.Stamp(p.Line) // No two lines tie.
		}
		slices.SortFunc(packets, byStamp)
		got := map[int64][]LineSecond{}
		for _, s := range play(LinesConfig{WaitsInFull: seed%2 == 0}, 0, packets) {
			got[int64(s.From/1e9)] = s.Lines
		}
		if diff := gocmp.Diff(naiveSeconds(lines, packets), got, isAsExpected); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
	}
}

func TestALineThatIsSecondsBehindAFastFeedIsLate(t *testing.T) {
	const perSecond, lag = 50_000, 4 * time.Second
	var packets []Arrival
	for q := moldcast.Seq(1); q <= 2*perSecond; q++ {
		sent := time.Duration(q-1) * time.Second / perSecond
		packets = append(packets, at(0, q, q+1, sent), at(1, q, q+1, sent+lag))
	}
	slices.SortFunc(packets, byStamp)
	seconds := play(LinesConfig{Expected: 2}, 0, packets)
	for _, s := range seconds {
		b := s.Lines[1]
		if b.Packets != perSecond || b.First+b.Lost != 0 || b.Lag.Median < lag || b.Lag.Max > lag+time.Millisecond {
			t.Errorf("%+v", b)
		}
	}
	if len(seconds) != 2 {
		t.Errorf("%d seconds", len(seconds))
	}
}

func TestSecondsAtTheEdges(t *testing.T) {
	type counts struct{ packets, first, lost uint64 }
	for name, c := range map[string]struct {
		packets []Arrival
		end     moldcast.Seq
		want    [2]counts
	}{
		"read in another order": {
			packets: []Arrival{at(0, 1, 2, 9), at(0, 2, 3, 19), at(1, 1, 2, 5), at(1, 2, 3, 25)},
			want:    [2]counts{{2, 1, 0}, {2, 1, 0}},
		},
		"a tie": {
			packets: []Arrival{at(0, 1, 2, 5), at(1, 1, 2, 5)},
			want:    [2]counts{{1, 0, 0}, {1, 0, 0}},
		},
		"a file that begins and ends between the two copies": {
			packets: []Arrival{at(0, 7, 8, 1), at(1, 8, 9, 2), at(0, 8, 9, 3), at(1, 9, 10, 4)},
			want:    [2]counts{{2, 1, 0}, {2, 2, 0}},
		},
		"a line that never delivers": {
			packets: []Arrival{at(0, 1, 4, 1)},
			want:    [2]counts{{1, 1, 0}, {0, 0, 3}},
		},
		"both lose the last messages": {
			packets: []Arrival{at(0, 1, 2, 1), at(1, 1, 2, 2), at(0, 5, 5, 3), at(1, 5, 5, 4)},
			end:     5,
			want:    [2]counts{{1, 1, 3}, {1, 0, 3}},
		},
		"the clock is set back": {
			packets: []Arrival{at(0, 1, 2, time.Hour), at(1, 1, 2, time.Hour+1), at(0, 2, 3, 1), at(1, 2, 3, 2)},
			want:    [2]counts{{2, 2, 0}, {2, 0, 0}},
		},
	} {
		var got [2]counts
		for _, s := range play(LinesConfig{Expected: 2}, c.end, c.packets) {
			for i, l := range s.Lines {
				got[i] = counts{got[i].packets + l.Packets, got[i].first + l.First, got[i].lost + l.Lost}
			}
		}
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

// BenchmarkLines measures one packet of a feed with a send time and a million packets a second.
func BenchmarkLines(b *testing.B) {
	for _, lines := range []int{1, 2} {
		b.Run(fmt.Sprint(lines), func(b *testing.B) {
			ls := NewLines(LinesConfig{Report: func(Second) {}})
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				line, q := i%lines, moldcast.Seq(1+i/lines)
				p := at(line, q, q+1, time.Duration(q)*time.Microsecond+time.Duration(line))
				p.Sent = epoch
				p.Stored = 1 - line
				ls.Add(&p)
			}
		})
	}
}

// The arbiter may hold packets until it knows their take, and then passes them on line by line.
func TestHeldPacketsInventNoWinner(t *testing.T) {
	const packets, every = 2 * maxLeaders, 300 * time.Microsecond
	for _, lagOfA := range []time.Duration{-3 * time.Millisecond, -200 * time.Microsecond, 200 * time.Microsecond, 3 * time.Millisecond} {
		var seconds []Second
		ls := NewLines(LinesConfig{Expected: 2, Report: func(s Second) { seconds = append(seconds, s) }})
		for line, lag := range []time.Duration{lagOfA, 0} {
			for q := moldcast.Seq(1); q <= packets; q++ {
				at := moldcast.Stamp(time.Hour + time.Duration(q)*every + lag)
				ls.Add(&Arrival{Line: line, Range: moldcast.Range{First: q, Next: q + 1}, Stamp: at, Stored: 1 - line})
			}
		}
		ls.Close(0)
		slower := 0
		if lagOfA < 0 {
			slower = 1
		}
		for _, s := range seconds {
			l := s.Lines[slower]
			if l.First != 0 || (l.Lag.Median-lagOfA.Abs()).Abs() > 2*time.Millisecond {
				t.Errorf("line %d is %v late, but has %+v", slower, lagOfA.Abs(), l)
			}
		}
	}
}

func TestALineThatLagsLessThanTenSecondsLosesNothing(t *testing.T) {
	for phase := time.Duration(0); phase < time.Second; phase += 130 * time.Millisecond {
		var packets []Arrival
		for q := moldcast.Seq(1); q <= 2000; q++ {
			sent := phase + time.Duration(q)*10*time.Millisecond
			packets = append(packets, at(0, q, q+1, sent), at(1, q, q+1, sent+9900*time.Millisecond))
		}
		slices.SortFunc(packets, byStamp)
		for _, s := range play(LinesConfig{Expected: 2}, 0, packets) {
			if b := s.Lines[1]; b.Lost > 0 {
				t.Fatalf("phase %v: %+v", phase, b)
			}
		}
	}
}
