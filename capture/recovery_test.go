package capture

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/soup"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// streamPeer is the recovery server of another node, in memory. It holds the range
// [first, head) of the session, except the holes.
type streamPeer struct {
	mu          sync.Mutex
	first, head moldcast.Seq
	ended       bool
	holes       moldcast.Set
	lies        bool          // sends other messages
	cuts        []int         // the n-th connection ends after this many bytes; -1 refuses it
	mute        moldcast.Seq  // goes silent before this message; 0: never
	open        moldcast.Set  // its own open gaps
	slow        time.Duration // between two writes of 100 bytes
	rejects     bool
	down        bool // connections are refused
	garbage     bool

	announcedGap moldcast.Seq
	logins       []moldcast.Seq
	conns        int
}

func (p *streamPeer) set(fn func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fn()
}

func (p *streamPeer) asked() []moldcast.Seq {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append([]moldcast.Seq(nil), p.logins...)
}

// dial connects to the peers, whose addresses are their numbers.
func dialPeers(peers ...*streamPeer) func(context.Context, string) (net.Conn, error) {
	return func(_ context.Context, addr string) (net.Conn, error) {
		var i int
		_, _ = fmt.Sscan(addr, &i)
		p := peers[i]
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.down {
			return nil, errors.New("connection refused")
		}
		cut := 0
		if p.conns < len(p.cuts) {
			cut = p.cuts[p.conns]
		}
		p.conns++
		if cut < 0 {
			return nil, errors.New("connection refused")
		}
		a, b := net.Pipe()
		go p.serve(&cutConn{Conn: b, left: cut, cut: cut > 0})
		return a, nil
	}
}

// cutConn is a connection that ends after a given number of bytes.
type cutConn struct {
	net.Conn
	left int
	cut  bool
}

func (c *cutConn) Write(b []byte) (int, error) {
	if !c.cut {
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(b[:min(len(b), c.left)])
	if c.left -= n; c.left == 0 {
		c.Conn.Close()
		return n, net.ErrClosed
	}
	return n, err
}

func (p *streamPeer) serve(conn net.Conn) {
	defer conn.Close()
	clock := mcast.NewClock()
	m := new(soupServer)
	var mu sync.Mutex // of m
	go func() {
		defer func() {
			conn.Close()
			mu.Lock()
			defer mu.Unlock()
			m.closing = true
		}()
		buf := make([]byte, 100)
		for {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			mu.Lock()
			for b := buf[:n]; len(b) > 0; {
				k, login, err := m.Receive(clock.Now(), b)
				b = b[k:]
				if err != nil {
					mu.Unlock()
					return
				}
				if login != nil {
					p.login(m, login)
				}
			}
			mu.Unlock()
		}
	}()
	for {
		mu.Lock()
		if m.Poll(clock.Now()) != nil {
			mu.Unlock()
			return
		}
		p.fill(m)
		out := m.Output(clock.Now())
		if m.Serving() {
			out = append(out, p.data(clock.Now(), m)...)
		}
		closing := m.Closing()
		mu.Unlock()
		if len(out) > 0 {
			if _, err := conn.Write(out); err != nil {
				return
			}
		}
		if closing {
			return
		}
		pause := time.Millisecond
		if p.slow > 0 {
			pause = p.slow
		}
		time.Sleep(pause)
	}
}

func (p *streamPeer) login(m *soupServer, l *soup.Login) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.logins = append(p.logins, l.Seq)
	first := min(max(l.Seq, p.first), p.head)
	if part, hole := p.holes.Cut(moldcast.Range{First: first, Next: first + 1<<20}); hole {
		first = part.Next
	}
	switch {
	case p.rejects:
		m.Reject(soup.SessionNotAvailable)
	default:
		m.Accept(l.Session, first)
	}
}

// fill says what ends the stream.
func (p *streamPeer) fill(m *soupServer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !m.Serving() {
		return
	}
	q := m.Next()
	if part, hole := p.holes.Cut(moldcast.Range{First: q, Next: p.head}); q < p.head && hole {
		m.Hole(part)
	} else if part, open := p.open.Cut(moldcast.Range{First: q, Next: p.head}); q < p.head && open && p.announcedGap != q {
		p.announcedGap = q
		m.Gap(part)
	} else if q == p.head && p.ended {
		m.End()
	}
}

func (p *streamPeer) data(now moldcast.Instant, m *soupServer) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.garbage {
		return []byte("\x00\x00\x00")
	}
	limit := 40_000
	if p.slow > 0 {
		limit = 100
	}
	var framed []byte
	n := 0
	for q := m.Next(); q < p.head && len(framed) < limit && !p.holes.Contains(q) && !p.open.Contains(q) && q != p.mute; q++ {
		text := body(q)
		if p.lies {
			text = "lie" + text
		}
		framed = moldcast.AppendMessage(framed, []byte(text))
		n++
	}
	if n == 0 {
		return nil
	}
	m.Sent(now, n)
	out, _ := soup.AppendData(nil, moldcast.MessagesOf(framed, n))
	return out
}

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
func virtual(t *testing.T, servers bool, tune func(*Config), fn func(l *late), peers ...*streamPeer) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &late{t: t, archive: newArchive(t), head: 10001, done: make(chan Status, 1)}
		network := must(mcasttest.NewNetwork(mcasttest.Config{}))
		cfg := Config{Channel: "test", Lines: []Line{{Addr: group(0)}}, Receiver: receiver.Config{
			Arbiter: arbiter.Config{From: 1, Gap: gap.Config{Threshold: 1000, Seed: 12}},
			Peers:   receiver.Peers{Dial: dialPeers(peers...)}, Requests: must(network.Listen(mcast.ListenConfig{})),
			Log: slog.New(slog.NewTextHandler(&l.log, nil)),
		}}
		for i := range peers {
			cfg.Receiver.Peers.Addrs = append(cfg.Receiver.Peers.Addrs, fmt.Sprint(i))
		}
		if servers {
			cfg.Receiver.Servers = []receiver.Server{{Addr: netip.MustParseAddrPort("127.0.0.1:9")}}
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

// The line continues meanwhile, and nothing that the stream delivers is requested.
func TestLateStartFetchesTheBeginningFromAPeer(t *testing.T) {
	p := &streamPeer{first: 1, head: 10003}
	virtual(t, true, nil, func(l *late) {
		st := l.whole(time.Minute)
		l.exactly(1)
		if st.Streamed < 10000 || st.MessagesRecovered != 10000 || st.GapsOpened != st.GapsRecovered || st.MessagesLost != 0 || len(st.Recovering) != 0 {
			t.Errorf("%+v, recovering %v", st.Counters, st.Recovering)
		}
		if got := p.asked(); len(got) != 2 || got[1] != 1 {
			t.Errorf("logins at %v", got)
		}
	}, p)
}

func TestRecoveryRequestsNothingThatIsStreamed(t *testing.T) {
	p := &streamPeer{first: 1, head: 10003, slow: 100 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		before := l.until("streaming", time.Minute, func(st Status) bool { return len(st.Recovering) == 1 && st.Recovering[0].Messages > 0 })
		if r := before.Recovering; len(r) != 1 || r[0].Session != sess || r[0].Peer != "0" || r[0].LastSeq != 10000 || r[0].Messages == 0 {
			t.Fatalf("recovering %+v", before.Recovering)
		}
		time.Sleep(20 * time.Second)
		after := l.status()
		const checks = 40 // The silent server gets about one a second.
		if after.NaksSent > before.NaksSent+checks || after.Streamed < before.Streamed+500 || after.MessagesLost != 0 {
			t.Errorf("before %+v, after %+v", before.Counters, after.Counters)
		}
		// A gap that the threshold leaves to requests is requested meanwhile.
		l.head += 20
		l.send(3)
		time.Sleep(time.Second)
		if st := l.status(); st.NaksSent < after.NaksSent+5 {
			t.Errorf("a short gap was not requested: %+v", st.Counters)
		}
	}, p)
}

// The next connection fetches only what is still missing.
func TestRecoveryResumesAfterACutAtAnyByte(t *testing.T) {
	step := testenv.Size(1, 11)
	for cut := 1; cut < 33+60*17; cut += step {
		p := &streamPeer{first: 9941, head: 10003, cuts: []int{cut}}
		virtual(t, false, func(c *Config) { c.Receiver.Arbiter.Gap.Threshold = 20; c.Receiver.Arbiter.From = 0 }, func(l *late) {
			l.head = 10063
			p.set(func() { p.head = 10063 })
			l.send(3)
			l.whole(time.Minute)
			l.exactly(10001)
			if st := l.status(); st.Conflicts != 0 || st.MessagesLost != 0 {
				t.Errorf("cut at %d: %+v", cut, st.Counters)
			}
		}, p)
	}
}

// Requests take over, and then the next peer.
func TestSilentPeerDoesNotDelayRecovery(t *testing.T) {
	mute := &streamPeer{first: 1, head: 10003, mute: 500}
	virtual(t, true, nil, func(l *late) {
		time.Sleep(4 * time.Second)
		before := l.status().NaksSent
		time.Sleep(4 * time.Second)
		if st := l.status(); st.NaksSent == before {
			t.Errorf("nothing is requested: %+v", st.Counters)
		}
		mute.set(func() { mute.mute = 0 })
		l.whole(time.Minute)
		l.exactly(1)
	}, mute)

	mute, other := &streamPeer{first: 1, head: 10003, mute: 500}, &streamPeer{first: 1, head: 10003}
	virtual(t, false, nil, func(l *late) {
		l.whole(time.Minute)
		l.exactly(1)
		if len(other.asked()) == 0 {
			t.Error("the other peer was not asked")
		}
	}, mute, other)
}

func TestRecoverySkipsAnOpenGapOfThePeer(t *testing.T) {
	p := &streamPeer{first: 1, head: 1 << 40}
	p.open.Add(moldcast.Range{First: 10030, Next: 10060})
	virtual(t, true, func(c *Config) { c.Receiver.Arbiter.From = 0; c.Receiver.Arbiter.Gap.Budget = time.Hour }, func(l *late) {
		l.head = 16000
		l.send(2)
		l.until("the rest", 5*time.Second, func(st Status) bool { return st.MessagesRecovered == 16000-10003-30 })
		l.exactly(10001, moldcast.Range{First: 10030, Next: 10060})
		if n := len(p.asked()); n > 5 {
			t.Errorf("%d logins", n)
		}
		p.set(func() { p.open.Clear() })
		l.whole(time.Minute)
		l.exactly(10001)
	}, p)
}

// A range that no peer has becomes a hole after the budget. It is still fetched if a
// peer gets it later.
func TestPeersFillEachOthersHoles(t *testing.T) {
	hole := func(first, next moldcast.Seq) *streamPeer {
		p := &streamPeer{first: 1, head: 10003}
		p.holes.Add(moldcast.Range{First: first, Next: next})
		return p
	}
	a, b := hole(2000, 2100), hole(5000, 5100)
	virtual(t, false, nil, func(l *late) {
		l.whole(time.Minute)
		l.exactly(1)
	}, a, b)

	a = hole(2000, 2100)
	a.holes.Add(moldcast.Range{First: 1, Next: 11})
	virtual(t, false, nil, func(l *late) {
		st := l.until("lost", time.Minute, func(st Status) bool { return st.MessagesLost == 110 })
		l.exactly(1, moldcast.Range{First: 2000, Next: 2100}, moldcast.Range{First: 1, Next: 11})
		if st.Sessions[0].Holes != 2 {
			t.Errorf("%+v", st.Sessions)
		}
		if h := l.archive.take(1).Holes(); len(h) != 2 || h[0].Reason != moldcast.Unrecoverable || h[1].Reason != moldcast.Unrecoverable {
			t.Errorf("holes %v", h)
		}
		if n := len(a.asked()); n > 30 {
			t.Errorf("%d logins", n)
		}
		a.set(func() { a.holes.Clear() })
		l.whole(2 * time.Minute)
		l.exactly(1)
	}, a)
}

// Nothing is stored from a peer with another take. If no message precedes the gap,
// one after it is compared.
func TestRecoveryChecksAPeerFirst(t *testing.T) {
	lying, good := &streamPeer{first: 1, head: 20000, lies: true}, &streamPeer{first: 1, head: 20000}
	virtual(t, false, nil, func(l *late) {
		st := l.whole(time.Minute)
		l.exactly(1)
		if st.Conflicts == 0 || st.MessagesLost != 0 {
			t.Errorf("%+v", st.Counters)
		}
		if got := lying.asked(); slices.Min(got) < 10001 {
			t.Errorf("the liar was asked at %v", got)
		}
	}, lying, good)

	// A peer that is still behind cannot be checked, but it is used.
	short := &streamPeer{first: 1, head: 10001}
	virtual(t, false, nil, func(l *late) {
		l.whole(time.Minute)
		l.exactly(1)
	}, short)
}

// A bad peer holds other messages, or does not use the protocol at all.
func TestBadPeersChangeNothing(t *testing.T) {
	for _, c := range []struct {
		name string
		bad  *streamPeer
		says func(Status) bool
	}{
		{"lying", &streamPeer{first: 1, head: 20000, lies: true}, func(st Status) bool { return st.Conflicts > 0 }},
		{"garbage", &streamPeer{first: 1, head: 20000, garbage: true}, func(st Status) bool { return st.Conflicts == 0 }},
		{"rejecting", &streamPeer{rejects: true}, func(st Status) bool { return st.Conflicts == 0 }},
		{"refusing", &streamPeer{cuts: []int{-1, -1, -1, -1, -1, -1, -1, -1}}, func(st Status) bool { return st.Conflicts == 0 }},
		{"behind", &streamPeer{first: 1, head: 9000}, func(st Status) bool { return st.Conflicts == 0 }},
		{"empty", &streamPeer{first: 15000, head: 15000, ended: true}, func(st Status) bool { return st.Conflicts == 0 }},
	} {
		t.Run(c.name, func(t *testing.T) {
			good := &streamPeer{first: 1, head: 20000}
			virtual(t, false, startLive, func(l *late) {
				l.head += 5000 // a gap in the middle
				l.send(2)
				st := l.whole(time.Minute)
				l.exactly(10001)
				if !c.says(st) {
					t.Errorf("%+v", st.Counters)
				}
			}, c.bad, good)
		})
	}
}

func TestRecoveryPausesWhileTheDiskIsFull(t *testing.T) {
	p := &streamPeer{first: 1, head: 10003, slow: 5 * time.Millisecond}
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
		if st.QueueDropped != 0 || st.MessagesLost != 0 {
			t.Errorf("%+v", st.Counters)
		}
	}, p)
}

// While the disk stalls, a stream leaves part of the write buffer to the lines.
func TestRecoveryLeavesRoomForTheLines(t *testing.T) {
	p := &streamPeer{first: 1, head: 1 << 40}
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
	for name, c := range map[string]struct {
		peer    *streamPeer // starts 3 s after the end
		missing uint64
	}{
		"restarted":                {&streamPeer{first: 1, head: 10003}, 0},
		"often cut":                {&streamPeer{first: 1, head: 10003, cuts: slices.Repeat([]int{20_000}, 12)}, 0},
		"slow":                     {&streamPeer{first: 1, head: 10003, slow: 100 * time.Millisecond}, 0},
		"rejecting":                {&streamPeer{rejects: true}, 7001},
		"lacks it too":             {&streamPeer{first: 1, head: 3000}, 7001},
		"an earlier, shorter take": {&streamPeer{first: 1, head: 5000, ended: true, lies: true}, 7001},
		"other messages":           {&streamPeer{first: 1, head: 10003, lies: true}, 7001},
		"silent":                   {&streamPeer{first: 1, head: 10003, mute: 3000}, 7001},
	} {
		t.Run(name, func(t *testing.T) {
			c.peer.down = true
			virtual(t, false, func(c *Config) { c.UntilEnd, c.EndTimeout = true, 4*time.Second }, func(l *late) {
				l.offer(control(l.head, moldcast.EndCount))
				time.Sleep(3 * time.Second)
				c.peer.set(func() { c.peer.down = false })
				l.done <- <-l.done
				if missing := l.archive.take(1).Info().Missing; missing != c.missing {
					t.Errorf("%d messages are missing, want %d", missing, c.missing)
				}
			}, &streamPeer{first: 1, head: 3000}, c.peer)
		})
	}
}

// Short gaps that are close together share one login.
func TestPeersRepairEveryGapWithoutRequestServers(t *testing.T) {
	p := &streamPeer{first: 1, head: 1 << 40, slow: 2 * time.Millisecond}
	virtual(t, false, startLive, func(l *late) {
		for range 20 {
			l.head += 3
			l.send(5)
		}
		st := l.whole(time.Minute)
		l.exactly(10001)
		if st.MessagesLost != 0 || st.NaksSent != 0 {
			t.Errorf("%+v", st.Counters)
		}
		if n := len(p.asked()); n > 3 {
			t.Errorf("%d logins for 20 gaps", n)
		}
	}, p)
}

// Even a short gap is fetched from a peer before it counts as lost.
func TestPeersRepairWhatRequestsDoNot(t *testing.T) {
	p := &streamPeer{first: 1, head: 1 << 40}
	virtual(t, true, startLive, func(l *late) {
		l.head += 3
		l.send(5)
		time.Sleep(10 * time.Millisecond)
		if n := l.status().Streamed; n != 0 {
			t.Errorf("%d messages of a short gap were streamed at once", n)
		}
		st := l.whole(3 * time.Second)
		l.exactly(10001)
		if st.MessagesLost != 0 || st.NaksSent == 0 {
			t.Errorf("%+v", st.Counters)
		}
	}, p)
}

func TestRecoveryFetchesLiveGapsFirst(t *testing.T) {
	p := &streamPeer{first: 1, head: 1 << 40, slow: 10 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.until("streaming", time.Minute, func(st Status) bool { return st.Streamed > 100 })
		from := l.head
		l.head += 2000
		l.send(2)
		l.until("filled", 20*time.Second, func(st Status) bool {
			part, held := l.archive.take(1).Covers(moldcast.Range{First: from, Next: from + 2000})
			return held && part.Len() == 2000
		})
		if st := l.status(); st.Sessions[0].NextSeq > 5000 {
			t.Errorf("the beginning went on meanwhile up to %d", st.Sessions[0].NextSeq)
		}
		l.whole(10 * time.Minute)
		l.exactly(1)
	}, p)
}

// After a restart of the sender, no message of the old take enters the new one.
func TestRecoveryEndsWithTheTake(t *testing.T) {
	p := &streamPeer{first: 1, head: 10003, slow: 100 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.until("streaming", time.Minute, func(st Status) bool { return st.Streamed > 0 })
		for q := moldcast.Seq(1); q < 10_100; q += 200 {
			l.offer(other(q, q+100, 1))
		}
		time.Sleep(time.Minute)
		for take, prefix := range []string{"", "other "} {
			for q, m := range l.archive.messages(l.archive.take(take + 1)) {
				if m != prefix+body(q) {
					t.Fatalf("message %d of take %d is %q", q, take+1, m)
				}
			}
		}
	}, p)
}

func TestStopDuringRecoveryLeavesNothingRunning(t *testing.T) {
	p := &streamPeer{first: 1, head: 10003, slow: 100 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.until("streaming", time.Minute, func(st Status) bool { return st.Streamed > 0 })
		l.stop()
		st := <-l.done
		l.done <- st
		if len(st.Recovering) != 0 {
			t.Errorf("%+v", st.Recovering)
		}
	}, p)
}

// soupServer is the state of one connection of a fake recovery server.
type soupServer struct {
	in, out []byte
	next    moldcast.Seq
	sent    moldcast.Instant
	closing bool
}

func (s *soupServer) Receive(_ moldcast.Instant, b []byte) (int, *soup.Login, error) {
	s.in = append(s.in, b[0])
	login, logout, err := soup.ReadFrame(bytes.NewReader(s.in), s.next != 0)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return 1, nil, nil
	}
	s.in, s.closing = nil, s.closing || logout
	return 1, login, err
}

func (s *soupServer) Poll(now moldcast.Instant) error {
	if s.Serving() && len(s.out) == 0 && time.Duration(now-s.sent) >= soup.Beat {
		s.out = soup.AppendHeartbeat(s.out)
	}
	return nil
}

func (s *soupServer) Output(now moldcast.Instant) (out []byte) {
	if out, s.out = s.out, nil; len(out) > 0 {
		s.sent = now
	}
	return out
}

func (s *soupServer) Accept(name moldcast.Session, first moldcast.Seq) {
	s.out, s.next = soup.AppendAccepted(s.out, name, first), first
}
func (s *soupServer) Sent(now moldcast.Instant, n int) { s.sent, s.next = now, s.next+moldcast.Seq(n) }
func (s *soupServer) Reject(c soup.Code)               { s.out, s.closing = soup.AppendRejected(s.out, c), true }
func (s *soupServer) Hole(r moldcast.Range)            { s.out, s.closing = soup.AppendHole(s.out, r), true }
func (s *soupServer) End()                             { s.out, s.closing = soup.AppendEnd(s.out), true }
func (s *soupServer) Gap(r moldcast.Range)             { s.out = soup.AppendGap(s.out, r) }
func (s *soupServer) Serving() bool                    { return s.next != 0 && !s.closing }
func (s *soupServer) Closing() bool                    { return s.closing }
func (s *soupServer) Next() moldcast.Seq               { return s.next }
