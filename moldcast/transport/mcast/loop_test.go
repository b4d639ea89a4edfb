package mcast

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// serve runs turns until the test ends.
func serve(t *testing.T, in *Inbox, turn func() time.Duration) {
	var running sync.WaitGroup
	var hasEnded atomic.Bool
	running.Go(func() { in.Serve(func() (time.Duration, bool) { return turn(), !hasEnded.Load() }) })
	t.Cleanup(func() {
		hasEnded.Store(true)
		in.Kick()
		running.Wait()
	})
}

// A servedStream is a numbered stream whose turns pop what has arrived.
type servedStream struct {
	out      *Conn
	sent     int
	received atomic.Int64
	wrong    atomic.Int64
}

func (s *servedStream) send(t *testing.T, n, size int) {
	for range n {
		must[int](t)(s.out.Send([][]byte{numbered(s.sent, size)}))
		s.sent++
	}
}

// popOne reports whether there was a datagram.
func (s *servedStream) popOne(in *Inbox) bool {
	d := in.Pop()
	if d == nil {
		return false
	}
	if string(d.Data) != string(numbered(int(s.received.Load()), len(d.Data))) {
		s.wrong.Add(1)
	}
	s.received.Add(1)
	return true
}

func (s *servedStream) popAll(in *Inbox) time.Duration {
	for s.popOne(in) {
	}
	return time.Hour
}

func (s *servedStream) awaitAll(t *testing.T) {
	t.Helper()
	eventually(t, "all datagrams", func() bool { return s.received.Load() == int64(s.sent) })
	if wrong := s.wrong.Load(); wrong > 0 {
		t.Fatalf("%d of %d datagrams are wrong", wrong, s.sent)
	}
}

func servedStreams(t *testing.T, b Backend, n int) (inboxes []*Inbox, streams []*servedStream) {
	var channels [][]ListenConfig
	for i := range n {
		channels = append(channels, []ListenConfig{groupLine(i)})
		streams = append(streams, &servedStream{out: dial(t, groupLine(i).Addr, SendConfig{})})
	}
	return openAll(t, b, channels...), streams
}

// The turns stop early and step aside at random, so the datagrams take every way through the ring and the queue.
func TestTurnsGetEachDatagramOnceAndInOrder(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		inboxes, streams := servedStreams(t, b, 3)
		for i, in := range inboxes {
			random := envtest.Rand(uint64(i), 2)
			serve(t, in, func() time.Duration {
				for range random.IntN(40) {
					if random.IntN(50) == 0 {
						in.StepAside()
					}
					if !streams[i].popOne(in) {
						return time.Hour
					}
				}
				return time.Duration(random.IntN(2)) * time.Millisecond
			})
		}
		for range 8 { // They go around the ring twice.
			for range 100 {
				for _, s := range streams {
					s.send(t, 1, 3500)
				}
			}
			for _, s := range streams {
				s.awaitAll(t)
			}
		}
		for i, in := range inboxes {
			eventually(t, "the counters", func() bool { return in.Counters() == RXCounters{Received: uint64(streams[i].sent)} })
		}
	})
}

// One channel waits, and another never catches up with its backlog. The third gets each datagram meanwhile.
func TestNoChannelDelaysAnother(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		inboxes, streams := servedStreams(t, b, 3)
		waiting, flooded, other := inboxes[0], inboxes[1], inboxes[2]
		disk := make(chan struct{})
		serve(t, waiting, func() time.Duration {
			waiting.StepAside()
			<-disk
			return streams[0].popAll(waiting)
		})
		release := sync.OnceFunc(func() { close(disk) })
		defer release()
		streams[1].send(t, 100, 100)
		serve(t, flooded, func() time.Duration {
			if flooded.Pop() != nil { // The backlog must not grow, or it would overflow the ring that all three share.
				_, _ = streams[1].out.Send([][]byte{nil})
			}
			return 0
		})
		serve(t, other, func() time.Duration { return streams[2].popAll(other) })
		for range 20 {
			streams[0].send(t, 10, 1000)
			streams[2].send(t, 1, 100)
			streams[2].awaitAll(t)
		}
		release()
		streams[0].awaitAll(t)
	})
}

func TestTurnComesWhenItIsDueOrKicked(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		in := open(t, b, groupLine(0))
		var turns atomic.Int32
		serve(t, in, func() time.Duration {
			if turns.Add(1) < 3 {
				return time.Millisecond
			}
			return time.Hour
		})
		eventually(t, "the turns that are due", func() bool { return turns.Load() == 3 })
		in.Kick()
		eventually(t, "the turn after a kick", func() bool { return turns.Load() == 4 })
	})
}

// A capture syncs in Delay.Ended, so that call must follow each datagram, even if no other arrives.
func TestEachDelayEndsAfterItsDatagramsWerePopped(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	h := &Hub{Backend: RingBackend}
	in := openOn(t, h, nil, groupLine(0))
	s := &servedStream{out: dial(t, groupLine(0).Addr, SendConfig{})}
	var synced, syncs atomic.Int64
	const longest = 20 * time.Millisecond
	h.SetDelay(Delay{Longest: longest, Ended: func() {
		synced.Store(s.received.Load())
		syncs.Add(1)
	}})
	serve(t, in, func() time.Duration { return s.popAll(in) })
	began := time.Now()
	for range 5 {
		s.send(t, 1, 100)
		s.awaitAll(t)
		s.send(t, 3, 100)
		eventually(t, "the end of the delay", func() bool { return synced.Load() == int64(s.sent) })
	}
	if most := int64(time.Since(began)/longest) + 1; syncs.Load() > most {
		t.Errorf("%d delays have ended, want at most %d", syncs.Load(), most)
	}
}
