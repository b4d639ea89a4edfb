package capture

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
)

// late is a channel without sockets, in virtual time. The test plays its only line.
// It has received nothing below 10001.
type late struct {
	t       *testing.T
	c       *Channel
	archive *testArchive
	head    moldcast.Seq
	stop    context.CancelFunc
	done    chan Status
	lines   []mcast.Socket
	log     lockedBuffer
}

// virtual runs fn with a late channel in a synctest bubble. With servers, the channel
// has request servers that never answer.
func virtual(t *testing.T, servers bool, tune func(*Config), fn func(l *late), peers ...*receivertest.Peer) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &late{t: t, archive: newArchive(t), head: 10001, done: make(chan Status, 1)}
		network := mcasttest.NewNetwork(mcasttest.Config{})
		cfg := Config{Channel: "test", Lines: []Line{{Addr: group(0)}}, Receiver: receiver.Config{
			Arbiter: arbiter.Config{From: 1, Gap: gap.Config{Threshold: 1000, Seed: 12}},
			Peers:   receivertest.Peers(peers...), Requests: must(network.Listen(mcast.ListenConfig{})),
			Log: slog.New(slog.NewTextHandler(&l.log, nil)),
		}}
		if servers {
			cfg.Receiver.Servers = []receiver.Server{{Addr: mcast.At(netip.MustParseAddrPort("127.0.0.1:9"))}}
		}
		if tune != nil {
			tune(&cfg)
		}
		inbox := mcast.NewInbox()
		for i, line := range cfg.Lines {
			inbox.Attach(must(network.Listen(mcast.ListenConfig{Addr: line.Addr})), i)
			l.lines = append(l.lines, must(network.Dial(mcast.SendConfig{Addr: line.Addr})))
		}
		c := must(New(cfg, inbox))
		l.c = c
		ctx, cancel := context.WithCancel(context.Background())
		l.stop = cancel
		go func() {
			st, err := c.Run(ctx, l.archive.Archive)
			if err != nil {
				t.Error(err)
			}
			l.done <- st
		}()
		defer func() {
			cancel()
			<-l.done
			time.Sleep(2 * time.Second) // The peers notice the closed connections.
		}()
		l.send(2)
		fn(l)
	})
}

// send plays n more messages on the line, a packet each.
func (l *late) send(n int) {
	for range n {
		l.offer(packet(l.head, l.head+1))
		l.head++
	}
}

func (l *late) offer(b []byte) { l.offerOn(0, b) }

func (l *late) offerOn(line int, b []byte) {
	must(l.lines[line].Send([][]byte{b}))
	synctest.Wait()
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (l *late) status() Status {
	l.t.Helper()
	st, err := l.c.Status(context.Background())
	if err != nil {
		l.t.Fatal(err)
	}
	return st
}

// until waits, in virtual time, while the line goes on.
func (l *late) until(what string, limit time.Duration, ok func(Status) bool) Status {
	l.t.Helper()
	for end := time.Now().Add(limit); ; {
		st := l.status()
		if ok(st) {
			return st
		}
		if time.Now().After(end) {
			l.t.Fatalf("not %s after %v: %+v, recovering %+v", what, limit, st.Counters, st.Recovering)
		}
		time.Sleep(50 * time.Millisecond)
		l.send(1)
	}
}

func (l *late) whole(limit time.Duration) Status {
	l.t.Helper()
	return l.until("whole", limit, func(st Status) bool {
		return len(st.Sessions) == 1 && st.Sessions[0].NextSeq == l.head && st.Sessions[0].Holes == 0
	})
}

// exactly checks that [first, head) is stored exactly once, except the holes.
func (l *late) exactly(first moldcast.Seq, holes ...moldcast.Range) {
	l.t.Helper()
	msgs := l.archive.messages(l.archive.take(1))
	want := uint64(l.head - first)
	for _, h := range holes {
		want -= h.Len()
	}
	if counted := l.status().Messages; uint64(len(msgs)) != want || counted != want {
		l.t.Errorf("%d messages stored, %d counted; want %d: %v", len(msgs), counted, want, l.archive.take(1).Coverage())
	}
	for q, m := range msgs {
		if m != body(q) {
			l.t.Fatalf("message %d is %q", q, m)
		}
	}
}

func TestStatusShowsARecoveryUntilTheStop(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 10003, Slow: 100 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.until("streaming", time.Minute, func(st Status) bool { return st.Streamed > 0 && len(st.Recovering) == 1 })
		l.stop()
		st := <-l.done
		l.done <- st
		if len(st.Recovering) != 0 {
			t.Errorf("%+v", st.Recovering)
		}
	}, p)
}

func TestWhatNoPeerHoldsIsAnUnrecoverableHoleUntilItArrives(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 10003}
	p.Holes.Add(moldcast.Range{First: 1, Next: 11})
	p.Holes.Add(moldcast.Range{First: 2000, Next: 2100})
	virtual(t, false, nil, func(l *late) {
		st := l.until("lost", time.Minute, func(st Status) bool { return st.MessagesLost == 110 })
		if st.Sessions[0].Holes != 2 {
			t.Errorf("%+v", st.Sessions)
		}
		if h := l.archive.take(1).Holes(); len(h) != 2 || h[0].Reason != moldcast.Unrecoverable || h[1].Reason != moldcast.Unrecoverable {
			t.Errorf("holes %v", h)
		}
		p.Change(func() { p.Holes.Clear() })
		l.whole(2 * time.Minute)
		l.exactly(1)
	}, p)
}

func TestRecoveryPausesWhileTheDiskIsFull(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 10003, Slow: 5 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.archive.disk.full.Store(true)
		time.Sleep(20 * time.Second)
		if st := l.status(); !st.Storage.Failing() || st.Messages > 5000 {
			t.Errorf("storage %+v: %+v", st.Storage, st.Counters)
		}
		l.archive.disk.full.Store(false)
		time.Sleep(2 * time.Second)
		st := l.whole(10 * time.Minute)
		l.exactly(1)
		const onePacket = 10 // The write may fail between the check for room and the append.
		if st.QueueDropped > onePacket || st.MessagesLost != 0 {
			t.Errorf("%+v", st.Counters)
		}
	}, p)
}

// While the disk stalls, a stream leaves part of the write buffer to the lines.
func TestRecoveryLeavesRoomForTheLines(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 1 << 40}
	virtual(t, true, startLive, func(l *late) {
		stall := make(chan struct{})
		l.archive.disk.stall.Store(&stall)
		l.head += 90_000
		l.sendFor(20 * time.Second)
		if st := l.status(); st.Streamed == 0 || st.Streamed == 90_000 || st.Messages != st.Streamed+202 || st.MessagesLost != 0 {
			t.Errorf("%+v", st.Counters)
		}
		close(stall)
		l.whole(time.Minute)
		l.exactly(10001)
	}, p)
}

func TestUntilEndWaitsForAPeerThatMakesProgress(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		peer    *receivertest.Peer // starts 3 s after the end
		missing uint64
	}{
		"restarted":                {&receivertest.Peer{First: 1, Head: 10003}, 0},
		"often cut":                {&receivertest.Peer{First: 1, Head: 10003, Cuts: slices.Repeat([]int{20_000}, 12)}, 0},
		"slow":                     {&receivertest.Peer{First: 1, Head: 10003, Slow: 100 * time.Millisecond}, 0},
		"rejecting":                {&receivertest.Peer{Rejects: true}, 7001},
		"lacks it too":             {&receivertest.Peer{First: 1, Head: 3000}, 7001},
		"an earlier, shorter take": {&receivertest.Peer{First: 1, Head: 5000, Ended: true, Lies: true}, 7001},
		"other messages":           {&receivertest.Peer{First: 1, Head: 10003, Lies: true}, 7001},
		"silent":                   {&receivertest.Peer{First: 1, Head: 10003, Mute: 3000}, 7001},
	} {
		t.Run(name, func(t *testing.T) {
			c.peer.Down = true
			virtual(t, false, func(c *Config) { c.UntilEnd, c.EndTimeout = true, 4*time.Second }, func(l *late) {
				l.offer(control(l.head, moldcast.EndCount))
				time.Sleep(3 * time.Second)
				c.peer.Change(func() { c.peer.Down = false })
				l.done <- <-l.done
				if missing := l.archive.take(1).Info().Missing; missing != c.missing {
					t.Errorf("%d messages are missing, want %d", missing, c.missing)
				}
			}, &receivertest.Peer{First: 1, Head: 3000}, c.peer)
		})
	}
}
