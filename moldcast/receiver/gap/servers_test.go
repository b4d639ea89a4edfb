package gap_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

const lan = 200 * time.Microsecond

var everything = moldcast.Range{First: 1, Next: 1 << 40}

// worldWith returns a world that has received its first 100 messages.
func worldWith(seed uint64, servers ...server) *world {
	w := &world{now: 1, quiet: true, random: rand.New(rand.NewPCG(seed, 1))}
	copy(w.servers[:], servers)
	w.schedule = gap.New(gap.Config{Sources: make([]gap.Limits, len(servers)), Seed: seed}, w, &w.counters)
	w.receiveLive(moldcast.Range{First: 1, Next: 101})
	return w
}

// lose skips n messages, and receives the five that follow.
func (w *world) lose(n int) moldcast.Range {
	lost := moldcast.Range{First: w.head, Next: w.head + moldcast.Seq(n)}
	w.receiveLive(moldcast.Range{First: lost.Next, Next: lost.Next + 5})
	return lost
}

func (w *world) lacks(r moldcast.Range) bool {
	missing := w.schedule.Missing(r)
	return !missing.Empty()
}

// requestsDuring lets time pass, and loses one message at each interval if that is not 0.
func (w *world) requestsDuring(d, interval time.Duration) int {
	before := w.requests
	for ; interval > 0 && d > 0; d -= interval {
		w.lose(1)
		w.wait(interval)
	}
	w.wait(d)
	return w.requests - before
}

// forSeeds runs a test with so many seeds at least.
func forSeeds(t *testing.T, sample int, test func(t *testing.T, seed uint64)) {
	t.Parallel()
	for i := range uint64(envtest.Size(20*sample, sample)) {
		seed := envtest.Seed()%1e6*10_000 + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, seed) })
	}
}

func TestOneLostMessageCostsAtMostThreeRequests(t *testing.T) {
	forSeeds(t, 3, func(t *testing.T, seed uint64) {
		for roundTrip := lan; roundTrip < 310*time.Millisecond; roundTrip += 10 * time.Millisecond {
			w := worldWith(seed, server{held: everything, roundTrip: roundTrip})
			for i, most := range []int{3, 3, 3, 3, 3, 3, 1, 1} {
				if n := w.requestsDuring(5*time.Second, 5*time.Second); n > most || !w.schedule.Complete() {
					t.Fatalf("gap %d costs %d requests at a round trip of %v", i, n, roundTrip)
				}
			}
		}
	})
}

func TestRetriesFollowAChangingRoundTrip(t *testing.T) {
	forSeeds(t, 10, func(t *testing.T, seed uint64) {
		w := worldWith(seed, server{held: everything})
		for _, roundTrip := range []time.Duration{lan, time.Duration(1+w.random.IntN(900)) * time.Millisecond, lan} {
			w.servers[0].roundTrip = roundTrip
			w.requestsDuring(time.Minute, time.Second)
			if n := w.requestsDuring(10*time.Second, time.Second); n != 10 {
				t.Errorf("10 gaps cost %d requests at a round trip of %v", n, roundTrip)
			}
		}
		w.servers[0].loss = 1
		if n := w.requestsDuring(10*time.Millisecond, 10*time.Millisecond); n < 2 {
			t.Error("a lost request to a near server is not repeated within 10 ms")
		}
	})
}

func TestHeavyLossDoesNotSlowTheRetries(t *testing.T) {
	forSeeds(t, 3, func(t *testing.T, seed uint64) {
		w := worldWith(seed, server{held: everything, roundTrip: lan, jitter: lan})
		w.requestsDuring(10*time.Second, time.Second)
		w.servers[0].loss = 0.5
		slow := 0
		for range 200 {
			lost := w.lose(1)
			if w.wait(50 * time.Millisecond); w.lacks(lost) {
				slow++
			}
			w.wait(time.Second)
		}
		if slow > 30 {
			t.Errorf("%d of 200 gaps last longer than five tries should take", slow)
		}
	})
}

func TestRandomLossCostsLittleMoreThanItNeeds(t *testing.T) {
	forSeeds(t, 8, func(t *testing.T, seed uint64) {
		longest := []int{1, 12, 30, 300}[seed%4]
		w := worldWith(seed, server{held: everything, roundTrip: 20 * time.Millisecond, jitter: 10 * time.Millisecond, loss: 0.03})
		needed := 0
		for range 700 {
			n := 1 + w.random.IntN(longest)
			needed += (n + perAnswer - 1) / perAnswer
			w.lose(n)
			w.wait(time.Duration(w.random.IntN(20)) * time.Millisecond)
		}
		w.wait(5 * time.Second)
		if !w.schedule.Complete() || 10*w.requests > 13*needed {
			t.Errorf("%d requests for %d answers: %s", w.requests, needed, w.summary())
		}
	})
}

func TestDeadServerGetsTwoRequestsASecondAndIsUsedWhenItReturns(t *testing.T) {
	forSeeds(t, 6, func(t *testing.T, seed uint64) {
		gaps := []int{23, 2000}[seed%2]
		interval := []time.Duration{0, time.Second, 50 * time.Millisecond}[seed%3]
		w := worldWith(seed, server{roundTrip: lan})
		for range gaps {
			w.lose(3)
		}
		w.requestsDuring(10*time.Second, interval)
		for range 3 {
			if n := w.requestsDuring(10*time.Second, interval); n > 20 {
				t.Errorf("%d gaps cost %d requests in 10 s", gaps, n)
			}
		}
		w.servers[0].held = everything
		if w.wait(12 * time.Second); !w.schedule.Complete() {
			t.Errorf("12 s after the server has returned, %d of %d lost messages are repaired", w.counters.Stale, w.counters.MessagesLost)
		}
	})
}

func TestRangesThatAServerLacksDoNotDelayOthers(t *testing.T) {
	forSeeds(t, 3, func(t *testing.T, seed uint64) {
		w := worldWith(seed, server{roundTrip: lan})
		var newest moldcast.Range
		for range 500 {
			newest = w.lose(3)
			w.wait(20 * time.Millisecond)
		}
		w.wait(time.Duration(5000+w.random.IntN(20_000)) * time.Millisecond)
		w.servers[0].held = moldcast.Range{First: newest.First - 1, Next: everything.Next}
		if w.wait(3 * time.Second); w.lacks(newest) {
			t.Error("the only gap in the ring is not repaired within 3 s")
		}
		w.servers[0].held.First = w.head - 1
		w.wait(time.Duration(5000+w.random.IntN(20_000)) * time.Millisecond)
		fresh := w.lose(3)
		if w.wait(5 * time.Millisecond); w.lacks(fresh) {
			t.Error("a new gap is not repaired within 5 ms")
		}
	})
}

func TestEachOldGapIsRequestedFromASilentServer(t *testing.T) {
	w := worldWith(1, server{held: moldcast.Range{First: 200, Next: 210}, roundTrip: lan})
	w.fill(moldcast.Range{First: 100_000, Next: 100_001}, gap.Live)
	for q := moldcast.Seq(201); q < 100_000; q += 20 {
		w.schedule.AddOld(w.now, moldcast.Hole{Range: moldcast.Range{First: q, Next: q + 1}})
	}
	if w.wait(30 * time.Second); w.lacks(w.servers[0].held) || w.counters.Stale > 0 {
		t.Errorf("the oldest gap is not repaired in time: %+v", w.counters)
	}
}

func TestLongGapIsRepairedQuicklyWhateverTheServersLimit(t *testing.T) {
	forSeeds(t, 12, func(t *testing.T, seed uint64) {
		const length = 20_000
		for _, limit := range []uint64{3 + seed%37, 40 + seed%100, 100, 1000} {
			roundTrip := []time.Duration{lan, 20 * time.Millisecond, 100 * time.Millisecond}[seed%3]
			w := worldWith(seed, server{held: everything, roundTrip: roundTrip, limit: limit})
			w.lose(length)
			// The requests are more than half as long as they could be, and repeat one message.
			needed := length / int(min(limit/2, perAnswer-1))
			allowed := 5*time.Second + time.Duration(needed)*roundTrip/8
			for w.wait(0); !w.schedule.Complete() && w.now.Sub(1) < allowed; {
				w.wait(100 * time.Millisecond)
			}
			if !w.schedule.Complete() || 2*w.requests > 3*needed {
				t.Errorf("limit %d: %d requests for %d answers in %v: %s", limit, w.requests, needed, allowed, w.summary())
			}
		}
	})
}

func TestAServerOfWholePacketsNeedsNoTimeout(t *testing.T) {
	w := worldWith(1, server{held: everything, roundTrip: lan, packet: 20})
	w.lose(2000)
	if w.wait(40 * time.Millisecond); !w.schedule.Complete() || w.requests > 210 {
		t.Error(w.summary())
	}
}

func TestEveryMessageThatAServerHoldsIsFetched(t *testing.T) {
	forSeeds(t, 100, func(t *testing.T, seed uint64) {
		w := worldWith(seed, make([]server, 1+seed%3)...)
		lost := []moldcast.Range{w.lose(1 + w.random.IntN(3)), w.lose(1 + w.random.IntN(30)), w.lose(1 + w.random.IntN(30))}
		servers := w.servers[:1+seed%3]
		for i := range servers {
			servers[i] = randomServer(w.random, w.head)
		}
		for q := lost[0].First; q < w.head; q++ {
			message := moldcast.Range{First: q, Next: q + 1}
			isHeld := slices.ContainsFunc(servers, func(s server) bool { return !s.answer(message).Empty() })
			// Only the requests at random places find a single message between two holes.
			for isHeld && w.lacks(message) {
				if w.wait(time.Minute); w.now.Sub(1) > 1000*time.Hour {
					t.Fatalf("message %d of the gaps %v is not fetched from %+v", q, lost, servers)
				}
			}
		}
	})
}

// randomServer has holes, and may be behind or ignore some requests.
func randomServer(random *rand.Rand, head moldcast.Seq) server {
	anywhere := func() moldcast.Seq { return 95 + moldcast.Seq(random.Uint64N(uint64(head-90))) }
	s := server{held: moldcast.Range{First: 1, Next: anywhere()}, roundTrip: lan, isStrict: random.IntN(2) == 0}
	s.limit = []uint64{0, 0, 1, 2, 10}[random.IntN(5)]
	s.loss = []float64{0, 0.2}[random.IntN(2)]
	for range random.IntN(8) {
		first := anywhere()
		s.holes = append(s.holes, moldcast.Range{First: first, Next: first + 1 + moldcast.Seq(random.IntN(10))})
	}
	return s
}
