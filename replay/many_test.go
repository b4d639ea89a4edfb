package replay

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/impair"
)

// The outlets of the idle streams are removed, so a visit would panic.
func TestAPacketVisitsNoOtherStream(t *testing.T) {
	lines := func(s Sender) Sender { return NewImpaired([]Link{{Next: s}, {Next: s}}, nil) }
	busy := new(drain)
	streams := []Stream{endlessStream(lines(busy))}
	for range 511 {
		streams = append(streams, train(0).stream(lines(new(drain))))
	}
	c := runningConductor(t, Config{Streams: streams, Waiter: &jump{}, Heartbeat: time.Hour})
	playUntil := func(packets int) {
		for busy.packets < packets {
			if done, err := c.runOnce(); done {
				t.Fatalf("ended: %v", err)
			}
		}
	}
	playUntil(10)
	for _, o := range c.outlets[1:] {
		clear(o.lines.links)
	}
	clear(c.outlets[1:])
	playUntil(10_000)
}

// Each stream has the packets, heartbeats and ends that it has alone, at the same times.
func TestStreamsDoNotAffectEachOther(t *testing.T) {
	const count = 40
	replayed := func(first, next int) (events [count][]string) {
		bubble(t, func(t *testing.T) {
			var wires [count]*wire
			c := Config{Linger: 2500 * time.Millisecond, ReadAhead: 256 << 10}
			for i := first; i < next; i++ {
				wires[i] = newWire(t)
				c.Streams = append(c.Streams, randomImpairedStream(t, uint64(i), wires[i]))
			}
			p, result, _ := start(t, c)
			after(time.Second / 3)
			p.Pause()
			after(3 * time.Second)
			p.Resume()
			if _, err := result(); err != nil {
				t.Fatal(err)
			}
			for i := first; i < next; i++ {
				for _, s := range wires[i].out {
					events[i] = append(events[i], fmt.Sprint(s.at, s.pkt.Kind, s.pkt.First))
				}
			}
		})
		return events
	}
	together := replayed(0, count)
	for i := range count {
		equal(t, fmt.Sprint("stream ", i), together[i], replayed(i, i+1)[i])
	}
}

func randomImpairedStream(t *testing.T, seed uint64, w *wire) Stream {
	random := rand.New(rand.NewPCG(seed, 1))
	times := []int64{0}
	for i := range 30 {
		times = append(times, times[i]+random.Int64N(3*s1>>random.IntN(8)))
	}
	var c impair.Config
	if err := c.UnmarshalText([]byte("loss=0.1,reorder=0.2,jitter=300ms")); err != nil {
		t.Fatal(err)
	}
	c.Seed = seed
	line := impair.New(c)
	return train(times...).stream(NewImpaired([]Link{{Next: w, Line: line}, {Next: w}}, nil))
}
