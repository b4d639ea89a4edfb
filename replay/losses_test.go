package replay

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/replay/pace"
)

// Each line lacks exactly its drops, whatever the packets are. Only what both lack is counted.
func TestDropsLoseExactlyTheirMessages(t *testing.T) {
	for round := range uint64(60) {
		random := envtest.Rand(37, round)
		tp := new(tape).add(1, 3, 0, 12)
		for i := range int64(20) {
			tp.add(tp.head, 1+random.IntN(8), i*ms, 12)
		}
		bubble(t, func(t *testing.T) {
			wires := []*wire{newWire(t), newWire(t)}
			var dropped [2]moldcast.Set
			var links []Link
			var cuts impair.Script
			for i, w := range wires {
				var script impair.Script
				for range 3 {
					first := moldcast.Seq(1 + random.IntN(int(tp.head)))
					r := moldcast.Range{First: first, Next: first + moldcast.Seq(1+random.IntN(25))}
					script = append(script, impair.Fault{Action: impair.Drop, Messages: r})
					dropped[i].Add(r)
				}
				links = append(links, line(t, moldcast.LineName(i), w, impair.Config{Script: script}))
				cuts = append(cuts, script...)
			}
			s := tp.stream(NewImpaired(links, nil))
			s.Cuts = cuts
			s.Session = name("LOOP")
			const loops = 3
			rep := play(t, Config{Streams: []Stream{s}, Pace: pace.Config{Max: true}, Packets: Packets(round % 2), Loop: loops, ReadAhead: 256 << 10})
			var onAny moldcast.Set
			for i, w := range wires {
				var got moldcast.Set
				for _, p := range w.data() {
					got.Add(p.pkt.Range())
					onAny.Add(p.pkt.Range())
				}
				equal(t, "messages", got.Ranges(), dropped[i].Missing(tp.Range()))
			}
			n := loops * (tp.Range().Len() - onAny.Count())
			if want := (Losses{n, n, n}); rep.Losses != want {
				t.Errorf("got %+v, want %+v", rep.Losses, want)
			}
		})
	}
}

func TestPositionAndSeeksWorkFromTheFirstHeartbeat(t *testing.T) {
	s := recordFeed(t, newArchive(t), "cboe.1", cboe, arrival{0, 0, pitch(1, "")}, arrival{60_000, 0, pitch(1, "abc")})
	bubble(t, func(t *testing.T) {
		var out []string
		s.Sender = tap{since: time.Now(), out: &out}
		s.Cuts = impair.Script{{Messages: moldcast.Range{First: 2, Next: 3}}}
		p, result, _ := start(t, Config{Streams: []Stream{s}, Paused: true})
		after(time.Second)
		p.Resume()
		after(10 * time.Second)
		first, _ := p.Span()
		if status := p.Status(); status.State() != "playing" || status.Position.Time().Sub(first) != 10*time.Second {
			t.Errorf("%+v, from %v", status, first)
		}
		p.SeekBy(49 * time.Second)
		if _, err := result(); err != nil {
			t.Fatal(err)
		}
		equal(t, "sent", out, []string{"1000:1", "12000:1a", "12000:2b", "12000:3c"})
	})
}

func TestDroppedTailOfAVenueIsShownByHeartbeats(t *testing.T) {
	s := recordFeed(t, newArchive(t), "cboe.1", cboe, arrival{0, 0, pitch(1, "abc")})
	bubble(t, func(t *testing.T) {
		var out []string
		s.Cuts = impair.Script{{Action: impair.Drop, Messages: moldcast.Range{First: 2, Next: 4}}}
		s.Sender = NewImpaired([]Link{line(t, "A", tap{since: time.Now(), out: &out}, impair.Config{Script: s.Cuts})}, nil)
		rep := play(t, Config{Streams: []Stream{s}, Answers: true, Linger: 1500 * time.Millisecond})
		equal(t, "sent", out, []string{"0:1a", "0:4", "1000:4"})
		if rep.NeverRequested != 2 {
			t.Errorf("%+v", rep.Losses)
		}
	})
}

// In any order of seeks, a message needs a request only if no packet or answer has carried it.
func TestLossesSurviveSeeks(t *testing.T) {
	random := envtest.Rand(37, 0)
	s := newRetransmitWindow(sessionA, 1)
	var offered, passed moldcast.Set
	for range 300 {
		first := moldcast.Seq(1 + random.IntN(1000))
		r := moldcast.Range{First: first, Next: first + 5}
		passes := random.IntN(2) == 0
		if isAnswer := passes && random.IntN(2) == 0; isAnswer {
			s.Requested(r, r)
		} else {
			s.offered(r, passes)
			s.sent(r, true)
		}
		offered.Add(r)
		if passes {
			passed.Add(r)
		}
		if got, want := s.losses().NeverRequested, offered.Count()-passed.Count(); got != want {
			t.Fatalf("after %v: got %d, want %d", r, got, want)
		}
	}
}
