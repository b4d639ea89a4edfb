package arbiter_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func oneOf[T any](w *world, choices ...T) T { return choices[w.random.IntN(len(choices))] }

// hostileWorld has lossy lines. It has no source of repairs, a request server, or a peer.
func hostileWorld(t *testing.T, seed uint64) (*world, *sender) {
	sources := [][]gap.Limits{nil, {{}}, {{}}, {{Reports: true}}}[seed%4]
	w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: sources, Seed: seed}}, seed)
	w.loss, w.repeat, w.late, w.requestLoss = oneOf(w, 0, 0.03, 0.03), 0.02, 0.02, 0.2
	s := w.sender('a', oneOf(w, []int{0}, []int{0, 1})...)
	s.ring = oneOf[Seq](w, 500, 1<<40)
	return w, s
}

// pause lets time pass without a packet. The node may be down meanwhile.
func (s *sender) pause() {
	s.wait(10 * time.Millisecond)
	oneOf(s.world, s.stop, s.kill, func() {}, func() {})()
	s.wait(oneOf(s.world, 200*time.Millisecond, 2*time.Second, 5*time.Second))
	if s.arbiter == nil {
		s.start()
	}
}

// restart begins another take whose first received message is next. It returns false for
// the documented limit: a restart that almost exactly hits the next number.
func (s *sender) restart(next Seq) bool {
	const nearly = 100
	noticeable := next+nearly < s.next || next > s.next+nearly
	clear(s.servers)
	s.letter, s.next = 'b', next
	return noticeable
}

// A hostileCase ends the stream of the sender a. It returns false if that may stay unseen.
type hostileCase struct {
	name string
	play func(s *sender) bool
}

const otherBytes = "line B has other bytes"

var hostileCases = []hostileCase{
	{"a restart during a cut", func(s *sender) bool {
		noticeable := s.restart(1 + Seq(s.random.IntN(2)*s.random.IntN(4000)))
		s.pause()
		return noticeable
	}},
	{"a restart that only heartbeats show at first", func(s *sender) bool {
		noticeable := s.restart(1 + Seq(s.random.IntN(6000)))
		s.pause()
		s.idle(moldcast.Heartbeat, 3)
		if s.random.IntN(2) == 0 {
			s.pause()
		}
		return noticeable
	}},
	{"a restart into a hole", func(s *sender) bool {
		first := s.next
		s.next += Seq(1 + s.random.IntN(300))
		s.requestLoss = 1
		s.upTo(s.next + Seq(150+s.random.IntN(2000)))
		s.restart(first)
		s.pause()
		s.requestLoss = 0.2
		return true
	}},
	{"only the source of repairs is received after a restart", func(s *sender) bool {
		s.next += Seq(1 + s.random.IntN(300))
		s.requestLoss = 1
		s.upTo(s.next + 200)
		s.wait(oneOf(s.world, 200*time.Millisecond, 600*time.Millisecond, 2*time.Second))
		head := s.next
		s.restart(head + 1000)
		s.requestLoss, s.loss = 0.2, 1
		s.upTo(head + 3000).wait(2 * time.Second)
		s.loss = 0.03
		return true
	}},
	{otherBytes, func(s *sender) bool {
		other := s.sender('b', 1)
		for s.lines = []int{0}; other.next < 4000; s.wait(time.Millisecond) {
			other.next = s.next
			turns := oneOf(s.world, []*sender{s, other}, []*sender{other, s})
			turns[0].emit(moldcast.Data, 5)
			turns[1].emit(moldcast.Data, 5)
		}
		return true
	}},
}

func (t *take) isMixed() bool {
	count := func(letter byte) uint64 {
		if t.letters[letter] == nil {
			return 0
		}
		return t.letters[letter].Count()
	}
	return count('a') > 0 && count('b') > 0
}

// A take that holds the messages of two senders has an open discontinuity at each border, whether or not it has a hole.
func TestMixedTakesHaveAnOpenDiscontinuity(t *testing.T) {
	t.Parallel()
	for _, c := range hostileCases {
		t.Run(c.name, func(t *testing.T) {
			var mixed, unseen, withoutHole int
			for seed := range uint64(envtest.Size(3000, 30)) {
				w, s := hostileWorld(t, seed)
				s.upTo(Seq(200 + w.random.IntN(3000)))
				noticeable := c.play(s)
				s.upTo(s.next + Seq(100+w.random.IntN(3000))).rest().stop()
				for _, take := range w.takes {
					if !take.isMixed() {
						continue
					}
					mixed++
					// Lines with equal numbers show a conflict only where both have arrived.
					if len(take.unseenBorders()) == 0 || c.name == otherBytes && len(take.discontinuities) > 0 {
						continue
					}
					unseen++
					if noticeable {
						if take.held.Len() == 1 {
							withoutHole++
						}
						t.Errorf("seed %d: no discontinuity of %v touches %v: %.300v", seed, take.discontinuities, take.unseenBorders(), take.String())
					}
				}
			}
			t.Logf("%d takes are mixed, %d of them without a discontinuity, %d without a hole", mixed, unseen, withoutHole)
		})
	}
}

// A day with losses on two lines, a request server, restarts of the node and quiet minutes
// is one take without a hole or an open discontinuity.
func TestOrdinaryDayHasNoOpenDiscontinuity(t *testing.T) {
	t.Parallel()
	var discontinuities uint64
	for seed := range uint64(envtest.Size(2000, 25)) {
		w := lossyWorld(t, seed)
		s := w.sender('a', 0, 1)
		restart := func() {
			discontinuities += w.arbiter.Counters.Discontinuities
			oneOf(w, w.stop, w.kill)()
			s.upTo(s.next+Seq(w.random.IntN(2)*w.random.IntN(3000))).idle(moldcast.Heartbeat, w.random.IntN(3))
			w.start()
		}
		cut := func() {
			w.loss = 1
			s.upTo(s.next+Seq(w.random.IntN(2000))).idle(moldcast.Heartbeat, w.random.IntN(5))
			w.loss = 0.03
		}
		slowServer := func() {
			w.requestLoss = 1
			w.after(time.Duration(w.random.IntN(5000))*time.Millisecond, func() { w.requestLoss = 0.2 })
		}
		quiet := func() { s.idle(moldcast.Heartbeat, 60+w.random.IntN(60)) }
		events := []func(){restart, restart, cut, cut, slowServer, slowServer, quiet, quiet}
		w.random.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
		for _, event := range events {
			s.upTo(s.next + Seq(w.random.IntN(2)*w.random.IntN(2000)))
			event()
		}
		s.upTo(s.next+100).idle(moldcast.End, 3)
		for !w.arbiter.Ended() || w.requestLoss == 1 {
			s.idle(moldcast.End, 5)
		}
		discontinuities += w.arbiter.Counters.Discontinuities
		want := fmt.Sprintf("[a[1..%d] ended current]", s.next-1)
		if got := fmt.Sprint(w.takes); got != want || len(w.takes[0].discontinuities) > 0 {
			t.Errorf("seed %d: %s with the discontinuities %v", seed, got, w.takes[0].discontinuities)
		}
	}
	t.Logf("%d discontinuities were proved after they were reported", discontinuities)
}

func TestUndecidedDoesNotAllocate(t *testing.T) {
	w := newWorld(t, arbiter.Config{}, 1)
	w.sender('a', 0).upTo(3000)
	w.sender('b', 0).upTo(5).wait(20 * time.Millisecond)
	for take := range w.arbiter.Takes {
		if n := testing.AllocsPerRun(10, func() { w.arbiter.Poll(w.now) }); n > 0 || !take.IsUndecided() {
			t.Errorf("%v allocations, undecided: %v", n, take.IsUndecided())
		}
	}
}

// Without a source of repairs, a slow line fills what the other one loses, also across pauses.
func TestSlowLineLeavesNoOpenDiscontinuity(t *testing.T) {
	for seed := range uint64(envtest.Size(1000, 40)) {
		w := newWorld(t, arbiter.Config{Feed: propertiesOf(t, []string{"", "cme-mdp3"}[seed%2])}, seed)
		lag := oneOf(w, time.Millisecond, 50*time.Millisecond, 500*time.Millisecond)
		cut := 0
		for q := Seq(1); q < 5000; q += 5 {
			r := Range{First: q, Next: q + 5}
			cut--
			if cut < 0 && q > 100 && w.random.IntN(30) == 0 {
				cut = oneOf(w, 1, 1, 3, 20)
			}
			if cut <= 0 {
				w.offer(packet(0, 1, 'a', r))
			}
			w.after(lag, func() { w.offer(packet(1, 1, 'a', r)) })
			w.wait(time.Millisecond)
			if q > 100 && w.random.IntN(50) == 0 {
				w.wait(oneOf(w, 200*time.Millisecond, 4*time.Second, time.Minute))
			}
		}
		w.wait(5 * time.Second)
		if got := fmt.Sprint(w.takes); got != "[a[1..5000] current]" || len(w.takes[0].discontinuities) > 0 {
			t.Errorf("seed %d, lag %v: %s with the discontinuities %v", seed, lag, got, w.takes[0].discontinuities)
		}
	}
}
