package arbiter_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A sender publishes a take on some lines, and answers requests as source 0.
type sender struct {
	*world
	letter byte
	host   byte
	lines  []int
	next   Seq
	ring   Seq
}

func (w *world) sender(letter byte, lines ...int) *sender {
	return &sender{world: w, letter: letter, host: 1, lines: lines, next: 1, ring: 1 << 40}
}

// emit sends one packet of n messages.
func (s *sender) emit(kind moldcast.Kind, n Seq) {
	for _, line := range s.lines {
		p := packet(line, s.host, s.letter, Range{First: s.next, Next: s.next + n})
		p.Kind = kind
		s.send(p)
	}
	if s.next += n; len(s.servers) > 0 {
		s.servers[0] = server{s.letter, Range{First: s.next - min(s.next-1, s.ring), Next: s.next}}
	}
}

// upTo sends a packet each millisecond, up to the message last.
func (s *sender) upTo(last Seq) *sender {
	for s.next <= last {
		s.emit(moldcast.Data, min(last+1-s.next, 1+Seq(s.random.IntN(10))))
		s.wait(time.Millisecond)
	}
	return s
}

// idle sends heartbeats or ends for some seconds.
func (s *sender) idle(kind moldcast.Kind, seconds int) *sender {
	for range 2 * seconds {
		s.emit(kind, 0)
		s.wait(time.Second / 2)
	}
	return s
}

func (s *sender) rest() *sender { return s.idle(moldcast.Heartbeat, 4) }

// sendStray sends two consecutive packets with other bytes, past the impairment.
func (w *world) sendStray(host byte, kind moldcast.Kind, first Seq) {
	for range 2 {
		p := packet(0, host, 'x', Range{First: first, Next: first + 5})
		if p.Kind = kind; kind == moldcast.Data {
			first += 5
		} else {
			p.Msgs = moldcast.Messages{}
		}
		w.offer(p)
	}
}

func lossyWorld(t testing.TB, seed uint64) *world {
	w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{}}, Seed: seed}}, seed)
	w.loss, w.repeat, w.late, w.requestLoss = 0.03, 0.02, 0.02, 0.2
	return w
}

type scenario struct {
	name string
	play func(w *world)
	want string // a pattern for all takes; … is any list of ranges
}

func stray(name string, host byte, kind moldcast.Kind, at Seq) scenario {
	want := "a[1..4000] current"
	if kind == moldcast.Data {
		want = fmt.Sprintf("a[1..4000] strays=x[%d..%d] current", at, at+9)
	}
	return scenario{name, func(w *world) {
		s := w.sender('a', 0).upTo(3000).idle(moldcast.Heartbeat, 2)
		w.sendStray(host, kind, at)
		s.upTo(4000).rest()
	}, want}
}

func restart(name string, after Seq, lines ...int) scenario {
	return scenario{name, func(w *world) {
		w.sender('a', lines...).upTo(after).wait(5 * time.Millisecond)
		w.sender('b', lines...).upTo(4000).rest()
	}, "a[…] b[1..4000] current"}
}

func restartUnseen(name string, down time.Duration, serverLoss float64, want string) scenario {
	return scenario{name, func(w *world) {
		w.sender('a', 0).upTo(1000).rest().stop()
		w.wait(down)
		s := w.sender('b', 0).upTo(1500)
		w.requestLoss = serverLoss
		w.start()
		s.upTo(2000).rest()
	}, want}
}

var scenarios = []scenario{
	restart("restart at 3000", 3000, 0),
	restart("restart at 250", 250, 0),
	{"a restart whose first 100 messages are lost", func(w *world) {
		w.sender('a', 0).upTo(400).rest()
		s := w.sender('b', 0)
		s.next = 101
		s.upTo(1000).rest()
	}, "a[1..400] b[1..1000] current"},
	restart("restart of two lines", 3000, 0, 1),
	stray("a test sender near the head", 9, moldcast.Data, 2995),
	stray("a test sender at 1", 9, moldcast.Data, 1),
	stray("a test sender above the head", 9, moldcast.Data, 3500),
	stray("a test sender ends", 9, moldcast.End, 3001),
	stray("damaged packets near the head", 1, moldcast.Data, 2990),
	stray("damaged packets at 1", 1, moldcast.Data, 1),
	restartUnseen("restart while the node was down", time.Minute, 0.2, "a[1..1000] b[1..2000] current"),
	restartUnseen("the same without a server", 13*time.Hour, 1, "a[1..1000] b[…] current"),
	{"a standby repeats 20 numbers", func(w *world) {
		s := w.sender('a', 0).upTo(1000).idle(moldcast.Heartbeat, 2)
		s.letter, s.host, s.next = 'b', 2, 981
		s.upTo(2000).rest()
	}, "a[1..1000] b[1001..2000] strays=b[…] current"},
	{"line A restarts 4 s before line B", func(w *world) {
		old, restarted := w.sender('a', 0, 1).upTo(3000), w.sender('b', 0)
		for old.lines = []int{1}; restarted.next < 20_000; w.wait(time.Millisecond) {
			restarted.emit(moldcast.Data, 5)
			old.emit(moldcast.Data, 5)
		}
		for late := w.sender('b', 1); restarted.next < 30_000; w.wait(time.Millisecond) {
			late.emit(moldcast.Data, 5)
			restarted.emit(moldcast.Data, 5)
		}
		restarted.rest()
	}, "a[…] b[1..30000] current"},
	{"an end, and the next day joined at 1501", func(w *world) {
		w.sender('a', 0).upTo(1000).idle(moldcast.End, 2).wait(2 * time.Minute)
		s := w.sender('b', 0)
		s.next = 1501
		s.upTo(2000).rest()
	}, "a[1..1000] ended b[1..2000] current"},
	{"joined late; line A pauses and restarts before line B", func(w *world) {
		old, restarted := w.sender('a', 0, 1), w.sender('b', 0)
		old.next, old.ring = 50_001, 100
		old.upTo(51_000).lines = []int{1}
		for old.upTo(71_000); restarted.next < 20_000; w.wait(time.Millisecond) {
			restarted.emit(moldcast.Data, 5)
			old.emit(moldcast.Data, 5)
		}
		restarted.lines = []int{0, 1}
		restarted.upTo(30_000).rest()
	}, "a[…] b[1..30000] current"},
	{"a gap is open, and the sender restarts while the line is cut", func(w *world) {
		s := w.sender('a', 0).upTo(1000)
		w.requestLoss = 1
		s.upTo(3000).wait(2 * time.Second)
		s, w.requestLoss = w.sender('b'), 0.2
		s.upTo(5000).rest().lines = []int{0}
		s.upTo(6000).rest()
	}, "a[…] b[1..6000] current"},
	{"joined at 1501, then a restart", func(w *world) {
		s := w.sender('a', 0)
		s.next, s.ring = 1501, 100
		s.upTo(2000).wait(5 * time.Millisecond)
		w.sender('b', 0).upTo(1200).rest()
	}, "a[…] b[1..1200] current"},
}

// Each scenario runs with 3 % lost, 2 % repeated and 2 % late packets.
func TestTakesOnLossyLines(t *testing.T) {
	t.Parallel()
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			want := regexp.MustCompile(`^\[` + strings.ReplaceAll(regexp.QuoteMeta(s.want), "…", `[\d. ]+`) + `\]$`)
			takes := 1
			if strings.Contains(s.want, "b[") && !strings.Contains(s.name, "standby") {
				takes = 2
			}
			for seed := range uint64(envtest.Size(200, 5)) {
				w := lossyWorld(t, seed)
				s.play(w)
				w.settleStrays()
				if !want.MatchString(fmt.Sprint(w.takes)) || len(w.takes) != takes {
					t.Fatalf("seed %d: %d takes %v, want %s", seed, len(w.takes), w.takes, s.want)
				}
			}
		})
	}
}

// In an hour of random faults, no take mixes two senders, and the current take
// equals what the sender has sent whenever the sender rests. Half of the nodes
// also have a request server that holds another take.
func TestHostileHour(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(30, 1)) {
		w := lossyWorld(t, seed)
		if seed%4 == 1 || seed%4 == 2 {
			w.stop()
			w.cfg.Gap.Sources, w.servers = []gap.Limits{{}, {}}, []server{{}, {'z', Range{First: 1, Next: 1 << 40}}}
			w.start()
		}
		s, restarts := w.sender('A', []int{0, 1}[:1+seed%2]...).upTo(300).rest(), 0
		for w.now < moldcast.Instant(time.Hour) {
			letter := s.letter
			what := s.suffer()
			if s.upTo(s.next + 300 + Seq(w.random.IntN(1500))).rest(); s.letter != letter {
				restarts++
			}
			w.acceptTestSender()
			last := w.takes[len(w.takes)-1]
			if last.String() != fmt.Sprintf("%c[1..%d] current", s.letter, s.next-1) || len(w.takes) != restarts+1 {
				t.Fatalf("seed %d, %s at %v: after %d restarts %c has sent %d, and take %d is the last of %v",
					seed, what, w.now.Sub(0), restarts, s.letter, s.next-1, len(w.takes), w.takes[max(0, len(w.takes)-3):])
			}
		}
		for i, take := range w.takes[:restarts] {
			if len(take.letters) != 1 || take.current {
				t.Errorf("seed %d: take %d is %v", seed, i+1, take)
			}
		}
	}
}

// suffer applies one random fault and returns its name.
func (s *sender) suffer() string {
	random := s.random
	restart := func() {
		s.wait(5*time.Millisecond + time.Duration(random.IntN(2)*random.IntN(6000))*time.Millisecond)
		s.letter, s.next, s.host = 'A'+(s.letter-'A'+1)%26, 1, byte(1+random.IntN(2))
	}
	switch random.IntN(16) {
	case 0:
		s.upTo(s.next + 100)
		restart()
		return "a restart"
	case 1:
		s.idle(moldcast.End, 2)
		restart()
		return "an end and a restart"
	case 2, 3:
		if s.stop(); random.IntN(2) == 0 {
			restart()
		}
		s.upTo(s.next + Seq(random.IntN(8000))).start()
		return "a stop of the node"
	case 4:
		s.loss = 1
		s.upTo(s.next+Seq(random.IntN(3000))).idle(moldcast.Heartbeat, random.IntN(6))
		s.loss = 0.03
		return "a cut of all lines"
	case 5, 6, 7:
		s.sendStray(s.host, moldcast.Data, 1+Seq(random.IntN(2)*random.IntN(int(s.next)-10)))
		return "damaged copies of old messages"
	}
	// Messages that hit the next number look like a failover.
	const nearly = 100
	s.upTo(s.next + nearly)
	first := oneOf(s.world, 1+Seq(random.IntN(int(s.next)-nearly)), s.next+nearly+Seq(random.IntN(int(s.next))))
	s.sendStray(9, moldcast.Kind(random.IntN(3)), first)
	return "a test sender"
}

// The fewest requests are one for each full answer of each gap, and one more for
// each request that is lost.
func TestRepairsAreCompleteAndCheap(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, c := range []struct {
		name              string
		lines, burst      int
		loss, requestLoss float64
		ring              Seq
	}{
		{"3 % lost", 1, 1, 0.03, 0.2, 1 << 40},
		{"two lines that lose 8 %", 2, 1, 0.08, 0, 1 << 40},
		{"a ring of 500", 1, 1, 0.03, 0.05, 500},
		{"0.5 % in bursts", 1, 20, 0.005, 0, 1 << 40},
		{"long cuts", 1, 5000, 0.5, 0, 1 << 40},
	} {
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{}}}}, 1)
		s, cut, missing := w.sender('a'), make([]int, c.lines), moldcast.Set{}
		for s.ring, w.requestLoss = c.ring, c.requestLoss; s.next <= 600_000; w.wait(500 * time.Microsecond) {
			s.lines = nil
			for line := range cut {
				if cut[line]--; cut[line] <= 0 && w.random.Float64() < c.loss/float64(c.burst) {
					cut[line] = c.burst
				} else if cut[line] <= 0 {
					s.lines = append(s.lines, line)
				}
			}
			if s.emit(moldcast.Data, 5); s.lines == nil {
				missing.Add(Range{First: s.next - 5, Next: s.next})
			}
		}
		s.lines = []int{0}
		s.rest()
		fewest := 0.0
		for _, r := range missing.Ranges() {
			fewest += math.Ceil(float64(r.Len())/perAnswer) / (1 - c.requestLoss)
		}
		ratio, duplicates := float64(w.datagrams)/fewest, w.arbiter.Counters.Duplicates
		t.Logf("%s: %.2f times the fewest requests, %d duplicates", c.name, ratio, duplicates)
		if got := fmt.Sprint(w.takes); got != "[a[1..600000] current]" || ratio > 1.3 || c.lines == 1 && duplicates > 2*uint64(w.datagrams) {
			t.Errorf("%s: %s", c.name, got)
		}
	}
}

func TestNoHoleFromBeforeTheStartIsForgotten(t *testing.T) {
	t.Parallel()
	w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{}}}}, 1)
	const last = 100_001
	for q := Seq(1); q <= last; q += 2 {
		w.offer(packet(0, 1, 'a', Range{First: q, Next: q + 1}))
	}
	w.stop()
	w.start()
	w.servers[0] = server{'a', Range{First: 1, Next: last + 1}}
	w.offer(packet(0, 1, 'a', Range{First: last, Next: last + 1}))
	if w.wait(10 * time.Second); w.takes[0].held.Count() != last || w.requests > last/2 {
		t.Errorf("%d messages after %d requests", w.takes[0].held.Count(), w.requests)
	}
}

func TestUnansweredRequestsAreLimited(t *testing.T) {
	t.Parallel()
	w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{}}}}, 1)
	for q := Seq(1); q < 10_000; q += 2 {
		w.offer(packet(0, 1, 'a', Range{First: q, Next: q + 1}))
	}
	if w.wait(time.Millisecond); w.requests != gap.MaxOutstanding {
		t.Errorf("%d requests are outstanding", w.requests)
	}
	for range 10 {
		w.offer(packet(0, 1, 'a', Range{First: 10_000, Next: 10_000}))
		w.wait(time.Second)
	}
	if w.datagrams < 3000 || w.datagrams > 3300 {
		t.Errorf("%d requests in 10 s", w.datagrams)
	}
	if w.wait(20 * time.Second); w.arbiter.Counters.MessagesLost != 4999 {
		t.Errorf("%d messages are lost", w.arbiter.Counters.MessagesLost)
	}
}

func TestOpenSessionsAreLimitedAndSilentOnesMakeRoom(t *testing.T) {
	w := lossyWorld(t, 1)
	s := w.sender('a', 0)
	for i := range 2000 {
		p := packet(0, byte(9+i%3), 'x', Range{First: 1, Next: 2})
		binary.BigEndian.PutUint64(p.Session[:], uint64(i))
		w.offer(p)
	}
	w.wait(2 * w.arbiter.Silence())
	s.upTo(999).rest()
	open := slices.Collect(w.arbiter.Takes)
	isWhole := func(t *take) bool { return t.String() == "a[1..999] current" }
	if len(open) > 256 || !slices.ContainsFunc(w.takes, isWhole) {
		t.Errorf("%d takes are open, and none is the venue's whole session", len(open))
	}
}

// Any series of packets and faults ends without a panic, and with every message
// under its own number.
func FuzzArbiter(f *testing.F) {
	random := envtest.Rand(1, 2)
	for range envtest.Size(200, 20) {
		seed := make([]byte, 400)
		for i := range seed {
			seed[i] = byte(random.Uint32())
		}
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		t.Parallel()
		w := newWorld(t, arbiter.Config{From: Seq(len(b) % 3), Gap: gap.Config{Sources: []gap.Limits{{}, {Reports: true}}}}, 1)
		for b = b[:min(len(b), 1000)]; len(b) >= 4; b = b[4:] {
			first := []Seq{1, 1, 1, 200, 2000, 2000, 500_000, math.MaxUint64 - 600}[b[1]%8] + Seq(b[2])
			letter := 'a' + b[1]>>7
			switch op := b[0] % 16; op {
			case 0:
				w.wait(time.Millisecond << (b[1] % 17))
			case 1:
				w.full, w.slow = b[1] < 40, b[2] < 40
			case 2:
				w.stop()
				w.start()
			case 3:
				w.servers[b[3]%2] = server{letter, Range{First: first, Next: first + 300}}
			case 4:
				w.arbiter.Want(w.now, day, Range{First: first, Next: first + 9})
			default:
				for i := range Seq(1 + b[3]%3*10) {
					p := packet(int(b[3]>>7), b[3]>>6&1, letter, Range{First: first + 5*i, Next: first + 5*i + 5})
					if op < 7 {
						p.Kind, p.Msgs = moldcast.Kind(op-4), moldcast.Messages{}
					}
					w.offer(p)
				}
				w.wait(latency)
			}
		}
		w.full, w.slow = false, false
		if w.wait(5 * time.Minute); w.arbiter.Busy() {
			t.Errorf("the arbiter is still busy: %v", w.takes)
		}
	})
}
