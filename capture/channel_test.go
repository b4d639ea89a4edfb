package capture

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

func TestMain(m *testing.M) {
	// The tests with real sockets mostly wait for the end of a session, so more of them than there are cores may run at once.
	must(0, flag.Set("test.parallel", "12"))
	goleak.VerifyTestMain(m)
}

var sess = moldcast.Session{'T', 'E', 'S', 'T', ' ', ' ', ' ', ' ', ' ', ' '}

func body(q moldcast.Seq) string { return receivertest.Body(q) }

// packet returns the messages [first, next) as one datagram.
func packet(first, next moldcast.Seq) []byte {
	b := moldcast.AppendHeader(nil, sess, first, uint16(next-first))
	for q := first; q < next; q++ {
		b = moldcast.AppendMessage(b, []byte(body(q)))
	}
	return b
}

func control(next moldcast.Seq, count uint16) []byte {
	return moldcast.AppendHeader(nil, sess, next, count)
}

// rig is a running channel with lines on the loopback interface.
type rig struct {
	t       *testing.T
	ch      *Channel
	archive *testArchive
	lines   []*net.UDPConn
	cancel  context.CancelFunc
	done    chan struct{}
	status  Status
	err     error
}

func start(t *testing.T, lines int, archive *testArchive, tune func(*Config)) *rig {
	t.Helper()
	cfg := Config{Channel: "test", Receiver: receiver.Config{Arbiter: arbiter.Config{From: 1}}}
	for range lines {
		cfg.Lines = append(cfg.Lines, Line{Addr: netip.MustParseAddrPort("127.0.0.1:0")})
	}
	// Lines on port 0 get different ports when they are bound.
	for i := 1; i < lines; i++ {
		cfg.Lines[i].Addr = netip.AddrPortFrom(netip.MustParseAddr(fmt.Sprintf("127.0.0.%d", i+1)), 0)
	}
	if tune != nil {
		tune(&cfg)
	}
	channels, err := open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ch := channels[0]
	r := &rig{t: t, ch: ch, archive: archive, done: make(chan struct{})}
	for _, a := range ch.Lines() {
		addr, err := net.ResolveUDPAddr("udp4", a)
		if err != nil {
			t.Fatal(err)
		}
		c, err := net.DialUDP("udp4", nil, addr)
		if err != nil {
			t.Fatal(err)
		}
		r.lines = append(r.lines, c)
		t.Cleanup(func() { c.Close() })
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	go func() {
		defer close(r.done)
		r.status, r.err = ch.Run(ctx, archive.Archive)
	}()
	t.Cleanup(func() { cancel(); <-r.done })
	return r
}

func (r *rig) send(line int, b []byte) {
	r.t.Helper()
	if _, err := r.lines[line].Write(b); err != nil {
		r.t.Fatal(err)
	}
}

// until waits for a status for which ok returns true.
func (r *rig) until(what string, ok func(Status) bool) Status {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for {
		st, err := r.ch.Status(ctx)
		if err != nil {
			r.t.Fatalf("waiting for %s: %v (last %+v)", what, err, st)
		}
		if ok(st) {
			return st
		}
		<-time.After(time.Millisecond)
	}
}

func (r *rig) wait() Status {
	r.t.Helper()
	select {
	case <-r.done:
	case <-time.After(30 * time.Second):
		r.t.Fatal("the channel does not end")
	}
	return r.status
}

// exactly checks that [first, next) is stored, each once, and nothing else.
func (r *rig) exactly(first, next moldcast.Seq) {
	r.t.Helper()
	msgs := r.archive.messages(r.archive.take(1))
	if len(msgs) != int(next-first) || r.status.Messages != uint64(len(msgs)) {
		r.t.Errorf("%d messages stored, %d counted; want %d", len(msgs), r.status.Messages, next-first)
	}
	for q := first; q < next; q++ {
		if msgs[q] != body(q) {
			r.t.Fatalf("message %d is %q", q, msgs[q])
		}
	}
	if r.archive.take(1).Activity().Local {
		r.t.Error("the recording is still open")
	}
}

// fillDisk returns when the archive refuses messages.
func (r *rig) fillDisk() Status {
	r.t.Helper()
	r.archive.disk.full.Store(true)
	return r.until("a full disk", func(s Status) bool { return s.Storage.Failing() })
}

// server answers requests for [1, end) on loopback. It ignores the n-th request,
// counted from 1, if drop returns true.
func server(t *testing.T, end moldcast.Seq, drop func(n int) bool) netip.AddrPort {
	t.Helper()
	c, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		b := make([]byte, 100)
		for n := 1; ; n++ {
			k, from, err := c.ReadFromUDPAddrPort(b)
			if err != nil {
				return
			}
			q, err := moldcast.ParseRequest(b[:k])
			if err != nil || drop(n) || q.First >= end {
				continue
			}
			next := min(q.Range().Next, end, q.First+20)
			_, _ = c.WriteToUDPAddrPort(packet(q.First, next), from)
		}
	}()
	t.Cleanup(func() { c.Close(); <-done })
	return c.LocalAddr().(*net.UDPAddr).AddrPort()
}

func TestTwoLinesFillEachOther(t *testing.T) {
	const n = 3000
	r := start(t, 2, newArchive(t), func(c *Config) { c.UntilEnd, c.Receiver.Arbiter.From = true, 0 })
	// Line A has 7 messages per packet, and B has 11. B loses every 13th packet. A
	// loses every 12th, unless B has lost those messages.
	a, b := moldcast.Seq(1), moldcast.Seq(1)
	var lost moldcast.Set // by B
	lostA := 0
	for i := 1; a <= n || b <= n; i++ {
		if b <= n {
			next := min(b+11, n+1)
			if i%13 == 3 {
				lost.Add(moldcast.Range{First: b, Next: next})
			} else {
				r.send(1, packet(b, next))
			}
			b = next
		}
		if a <= n {
			next := min(a+7, n+1)
			part, held := lost.Cut(moldcast.Range{First: a, Next: next})
			if i%12 == 5 && !held && part.Next == next {
				lostA++
			} else {
				r.send(0, packet(a, next))
			}
			a = next
		}
	}
	if lostA < 10 || lost.Len() < 10 {
		t.Fatalf("A lost %d packets, B %d: too few to show anything", lostA, lost.Len())
	}
	for l := range 2 {
		r.send(l, control(n+1, moldcast.EndCount))
	}
	st := r.wait()
	if r.err != nil {
		t.Fatal(r.err)
	}
	r.exactly(1, n+1)
	if st.NaksSent != 0 || st.MessagesLost != 0 || st.Holes() != 0 || st.Duplicates == 0 {
		t.Errorf("status %+v", st)
	}
}

func TestGapsAreRequested(t *testing.T) {
	t.Parallel()
	const n = 2000
	srv := server(t, n+1, func(k int) bool { return k%5 == 2 })
	r := start(t, 1, newArchive(t), func(c *Config) { c.UntilEnd = true; c.Receiver.Servers = []receiver.Server{{Addr: mcast.At(srv)}} })
	for q, i := moldcast.Seq(1), 0; q <= n; i++ {
		next := min(q+10, n+1)
		if i%9 != 4 && next <= n-30 { // and the tail is lost
			r.send(0, packet(q, next))
		}
		q = next
	}
	r.send(0, control(n+1, moldcast.EndCount))
	st := r.wait()
	if r.err != nil {
		t.Fatal(r.err)
	}
	r.exactly(1, n+1)
	if st.NaksSent == 0 || st.GapsRecovered == 0 || st.MessagesLost != 0 || st.Messages != n {
		t.Errorf("status %+v", st)
	}
	if end, ok := r.archive.take(1).Ended(); !ok || end != n+1 {
		t.Errorf("end %d, %v", end, ok)
	}
}

func TestAnswersAreAcceptedOnlyFromConfiguredServers(t *testing.T) {
	srv := server(t, 1, func(int) bool { return true }) // It never answers.
	requests, err := mcast.Listen(mcast.ListenConfig{})
	if err != nil {
		t.Fatal(err)
	}
	r := start(t, 1, newArchive(t), func(c *Config) {
		c.Receiver = receiver.Config{Servers: []receiver.Server{{Addr: mcast.At(srv)}}, Requests: requests}
	})
	r.send(0, packet(100, 101))
	r.send(0, packet(101, 102))
	r.send(0, packet(105, 106))
	r.until("a request", func(s Status) bool { return s.NaksSent > 0 })
	// An unknown sender on another loopback address answers at the request socket.
	c, err := net.DialUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 9)}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), requests.LocalAddr().Port())))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write(packet(102, 105)); err != nil {
		t.Fatal(err)
	}
	st := r.until("the unknown sender's datagram, and 105 stored", func(s Status) bool { return s.WrongSession == 1 && s.Messages >= 3 })
	if st.Messages != 3 {
		t.Errorf("%d messages stored, want 3", st.Messages)
	}
}

func TestEarlyMessagesAreStoredAtOnce(t *testing.T) {
	r := start(t, 1, newArchive(t), startLive)
	r.send(0, packet(10, 12))
	r.send(0, packet(12, 14))
	r.send(0, packet(20, 22))
	r.until("three packets", func(s Status) bool { return s.Packets == 3 })
	if msgs := r.archive.messages(r.archive.take(1)); len(msgs) != 6 || msgs[21] != body(21) {
		t.Errorf("stored %v", msgs)
	}
	r.cancel()
	st := r.wait()
	if st.Holes() != 1 {
		t.Errorf("%d holes, want the one at 14..19", st.Holes())
	}
	if got := st.Sessions[0]; got.FirstSeq != 10 || got.NextSeq != 14 || got.HeadSeq != 22 {
		t.Errorf("session %+v", got)
	}
}

// skipping is a clock that a test sets forward.
type skipping struct {
	mcast.Clock
	by atomic.Int64
}

func (s *skipping) Now() moldcast.Instant { return s.Clock.Now() + moldcast.Instant(s.by.Load()) }

// Refused messages are neither requested nor lost while the disk is full, even
// for longer than the budget. They are repaired when there is room.
func TestRefusedMessagesAreRepaired(t *testing.T) {
	t.Parallel()
	const n = 3000
	srv := server(t, n+1, func(int) bool { return false })
	archive := newArchive(t)
	const budget = time.Minute
	clock := &skipping{Clock: mcast.NewClock()}
	r := start(t, 1, archive, func(c *Config) {
		c.UntilEnd, c.Receiver.Servers, c.Receiver.Arbiter.Gap.Timeout, c.Receiver.Clock = true, []receiver.Server{{Addr: mcast.At(srv)}}, budget, clock
	})
	r.send(0, packet(1, 2))
	r.send(0, packet(2, 3))
	r.until("the session", func(s Status) bool { return s.Messages == 2 })
	r.fillDisk()
	for q := moldcast.Seq(3); q <= n; q++ {
		r.send(0, packet(q, q+1))
		if q%200 == 0 { // The receive buffer holds this many packets.
			r.until("the packets", func(s Status) bool { return s.Packets == uint64(q) })
		}
	}
	clock.by.Store(int64(4 * budget))
	var st Status
	for range 3 { // The channel reads the clock between two calls.
		st = r.until("several budgets", func(Status) bool { return true })
	}
	if st.QueueDropped != n-2 || st.NaksSent != 0 || st.MessagesLost != 0 || st.Messages != 2 {
		t.Errorf("while nothing is taken: %+v", st.Counters)
	}
	archive.disk.full.Store(false)
	r.send(0, control(n+1, moldcast.EndCount))
	r.send(0, control(n+1, moldcast.EndCount))
	st = r.wait()
	r.exactly(1, n+1)
	if st.MessagesRecovered != st.QueueDropped || st.MessagesLost != 0 || st.NaksSent == 0 || st.GapsOpened != 1 {
		t.Errorf("%+v", st.Counters)
	}
}

func TestEndTimeoutStopsASilentChannel(t *testing.T) {
	r := start(t, 1, newArchive(t), func(c *Config) { c.EndTimeout = 30 * time.Millisecond })
	r.wait()
	if !errors.Is(r.err, ErrEndTimeout) {
		t.Fatalf("ended with %v, want ErrEndTimeout", r.err)
	}
}

func TestBadDatagramsAreCountedAndNothingElse(t *testing.T) {
	r := start(t, 1, newArchive(t), startLive)
	bad := [][]byte{{}, packet(1, 3)[:19], packet(1, 3)[:25], append(packet(1, 3), 0), control(0, 0), control(^moldcast.Seq(0)-1, 9)}
	for _, b := range bad {
		r.send(0, b)
	}
	r.send(0, packet(1, 2))
	r.send(0, packet(2, 3))
	st := r.until("the good ones", func(s Status) bool { return s.Packets == 2 })
	if st.Malformed != uint64(len(bad)) || st.Messages != 2 {
		t.Errorf("malformed %d, messages %d; want %d and 2", st.Malformed, st.Messages, len(bad))
	}
}
