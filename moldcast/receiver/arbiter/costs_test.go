package arbiter_test

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// senderAt returns a sender whose request server is so far away.
func senderAt(t *testing.T, distance time.Duration, seed uint64) *sender {
	w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{}}, Seed: seed}}, seed)
	w.distance = distance
	return w.sender('a', 0)
}

// skip sends n messages on no line.
func (s *sender) skip(n Seq) *sender {
	lines := s.lines
	s.lines = nil
	s.emit(moldcast.Data, n)
	s.lines = lines
	return s
}

// isWhole reports whether all messages of s are in one take without a discontinuity.
func (s *sender) isWhole() bool {
	return len(s.takes) == 1 && s.takes[0].held.Count() == uint64(s.next-1) && len(s.takes[0].discontinuities) == 0
}

func TestADistantServerGetsFewRequests(t *testing.T) {
	t.Parallel()
	for _, distance := range []time.Duration{100 * time.Millisecond, 300 * time.Millisecond} {
		s := senderAt(t, distance, 1).upTo(100).skip(1).upTo(200).rest()
		if !s.isWhole() || s.datagrams > 3 {
			t.Errorf("one message costs %d requests at %v: %v", s.datagrams, distance, s.takes)
		}
	}
	s := senderAt(t, 20*time.Millisecond, 1).upTo(100)
	s.requestLoss = 0.05
	const gaps = 700
	for range gaps {
		s.skip(1 + Seq(s.random.IntN(10))).upTo(s.next + Seq(s.random.IntN(100)))
	}
	if s.rest(); !s.isWhole() || s.datagrams > 1.3*gaps {
		t.Errorf("%d gaps cost %d requests: %v", gaps, s.datagrams, s.takes)
	}
}

func TestADeadServerGetsTwoRequestsASecond(t *testing.T) {
	t.Parallel()
	s, isDead := senderAt(t, 0, 1).upTo(100), true
	s.ignores = func(Range) bool { return isDead }
	for range 23 {
		s.skip(3).upTo(s.next + 100)
	}
	before := s.idle(moldcast.Heartbeat, 30).datagrams
	if n := s.idle(moldcast.Heartbeat, 10).datagrams - before; n > 20 {
		t.Errorf("%d requests in 10 s", n)
	}
	isDead = false
	if !s.idle(moldcast.Heartbeat, 12).isWhole() {
		t.Errorf("the gaps are not repaired: %v", s.takes)
	}
}

// The day has a late join, loss, a cut, a restart of the node and a lost tail.
func TestAServerThatIgnoresSomeRequestsRepairsEverything(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(300, 6)) {
		s := senderAt(t, []time.Duration{0, 20 * time.Millisecond, 100 * time.Millisecond}[seed%3], seed)
		limit := []uint64{100, 10 + s.random.Uint64N(90), 1 << 16}[s.random.IntN(3)]
		lag := time.Duration(s.random.IntN(3)) * 50 * time.Millisecond
		var head Seq
		var follow func()
		follow = func() {
			next := s.next
			s.after(lag, func() { head = next })
			s.after(5*time.Millisecond, follow)
		}
		follow()
		s.ignores = func(r Range) bool { return r.Len() > limit || r.Next > head }
		s.skip(3000).upTo(3100)
		s.loss = 0.02
		s.upTo(6000).skip(5000).upTo(14_000).stop()
		s.skip(3000).wait(5 * time.Second)
		s.start()
		s.upTo(20_000).skip(500).idle(moldcast.End, 30)
		if !s.isWhole() {
			t.Fatalf("seed %d, limit %d, lag %v: %v, discontinuities %v", seed, limit, lag, s.takes, s.takes[0].discontinuities)
		}
	}
}
