package retransmit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/snapshot"
)

var day1 = moldcast.Session([]byte("DAY1      "))

// tape is a single Recording in memory. Its message q has the text "message q".
type tape struct {
	mu              sync.Mutex
	first, head     moldcast.Seq
	end             moldcast.Seq // 0: not ended
	growing         bool
	holes           []moldcast.Hole
	discontinuities []moldcast.Range
	padding         int // the most spaces after a message
	fail            error
	cold            moldcast.Seq  // the messages below it are on disk
	disk            time.Duration // the duration of a disk read
	next            *tape         // another take
}

func (v *tape) Recording(s moldcast.Session) (moldcast.Session, Recording, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.next != nil {
		return day1, v.next, true
	}
	if s != day1 && s != soup.Blank {
		return s, nil, false
	}
	return day1, v, true
}

// A tape is not of a venue's feed.
func (*tape) List(context.Context, listing.Query) ([]*listing.Recording, error) { return nil, nil }

func (v *tape) Match(s moldcast.Session, _ soup.Take) (moldcast.Session, Recording, bool) {
	return s, nil, false
}

func (v *tape) Pieces(moldcast.Seq, bool) ([]moldcast.Piece, error) {
	return nil, errors.ErrUnsupported
}

func (v *tape) Snapshot(moldcast.Seq) (Snapshot, error) { return nil, snapshot.ErrNone }

func (v *tape) set(fn func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	fn()
}

func (v *tape) Bounds() (first, head moldcast.Seq) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.first, v.head
}

func (v *tape) Ended() (moldcast.Seq, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.end, v.end != 0
}

func (v *tape) Growing() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.growing
}

func (v *tape) Append(dst []byte, q moldcast.Seq, count, size int, cold bool) ([]byte, int, error) {
	if q < v.cold {
		if !cold {
			return dst, 0, store.ErrCold
		}
		if v.disk > 0 {
			<-time.After(v.disk)
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	n, room := 0, len(dst)+size
	for ; n < count && q < max(v.head, v.end); q++ {
		for _, h := range v.holes {
			if h.Range.Contains(q) && n == 0 {
				h.Range.First = q
				return dst, 0, &moldcast.HoleError{Hole: h}
			} else if h.Range.Contains(q) {
				return dst, n, nil
			}
		}
		if v.fail != nil {
			return dst, 0, v.fail
		}
		m := fmt.Appendf(nil, "message %d%*s", q, int(q*7919)%(v.padding+1), "")
		if n > 0 && len(dst)+moldcast.LengthSize+len(m) > room {
			break
		}
		dst = moldcast.AppendMessage(dst, m)
		n++
	}
	return dst, n, nil
}

// pipes is a listener in memory.
type pipes struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return remoteConn{c}, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

// remoteConn has an address in an allowed network.
type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(host(1)) }

func (p *pipes) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipes"} }

func (p *pipes) dial() net.Conn {
	a, b := net.Pipe()
	p.conns <- b
	return a
}

// world runs fn beside a server, in virtual time; the server is stopped when
// fn returns.
func world(t *testing.T, v *tape, cfg StreamConfig, fn func(t *testing.T, s *StreamServer, p *pipes)) {
	t.Helper()
	world2(t, v, cfg, fn)
}

// world2 is like world, but accepts any Recordings.
func world2(t *testing.T, v Recordings, cfg StreamConfig, fn func(t *testing.T, s *StreamServer, p *pipes)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { serveInMemory(t, v, cfg, fn) })
}

// serveInMemory is like world2, but runs in an existing synctest bubble.
func serveInMemory(t *testing.T, v Recordings, cfg StreamConfig, fn func(t *testing.T, s *StreamServer, p *pipes)) {
	t.Helper()
	p := &pipes{conns: make(chan net.Conn), done: make(chan struct{})}
	cfg.Listener, cfg.Recordings, cfg.Allow = p, v, testNetwork
	s := NewStream(cfg)
	stop := serving(s.Run)
	t.Cleanup(func() { _ = stop() }) // where fn ends the test
	fn(t, s, p)
	synctest.Wait()
	if err := stop(); err != nil {
		t.Error(err)
	}
	st := s.Stats()
	var sum uint64
	for _, n := range st.Ends {
		sum += n
	}
	if st.Readers != 0 || sum != st.Connections {
		t.Errorf("not conserved: %+v", st)
	}
}

// client reads a stream until it ends for any reason.
type client struct {
	conn  net.Conn
	m     *soup.Client
	clock *mcast.SystemClock
	mute  bool // sends no heartbeats

	first moldcast.Seq
	got   []string
	beats int
	hole  moldcast.Range
	gaps  []moldcast.Range
	end   moldcast.Seq
	debug []string
	other func(soup.Event) // gets events of other kinds
	err   error
}

func connect(p *pipes, l soup.Login) *client { return speak(p.dial(), l) }

func speak(conn net.Conn, l soup.Login) *client {
	c := &client{conn: conn, clock: mcast.NewClock()}
	c.m = soup.NewClient(c.clock.Now(), l)
	return c
}

// run reads until the connection ends or done says so.
func (c *client) run(done func() bool) *client {
	defer c.conn.Close()
	buf := make([]byte, 4096)
	received := time.Now()
	for done == nil || !done() {
		if out := c.m.Output(c.clock.Now()); len(out) > 0 && !(c.mute && c.first != 0) {
			if _, c.err = c.conn.Write(out); c.err != nil {
				return c
			}
		}
		_ = c.conn.SetReadDeadline(time.Now().Add(time.Second))
		n, err := c.conn.Read(buf)
		for b := buf[:n]; len(b) > 0; {
			k, events, err := c.m.Receive(b)
			b = b[k:]
			for _, e := range events {
				c.event(e)
			}
			if err != nil {
				c.err = err
				return c
			}
		}
		if err != nil && !strings.Contains(err.Error(), "timeout") {
			return c
		}
		if n > 0 {
			received = time.Now()
		}
		if time.Since(received) >= soup.Silence {
			c.err = errors.New("the server is silent")
			return c
		}
		c.m.Poll(c.clock.Now())
	}
	return c
}

func (c *client) event(e soup.Event) {
	switch e.Kind {
	case soup.Accepted:
		c.first = e.First
	case soup.Data:
		for e.Msgs.Len() > 0 {
			c.got = append(c.got, strings.TrimRight(string(e.Msgs.Next()), " "))
		}
	case soup.Alive:
		c.beats++
	case soup.Gap:
		c.gaps = append(c.gaps, e.Range)
	case soup.Hole:
		c.hole = e.Range
	case soup.End:
		c.end = e.First
	case soup.Debug:
		c.debug = append(c.debug, e.Text)
	default:
		if c.other != nil {
			c.other(e)
		}
	}
}

// check compares the received messages with the range [first, next) of the tape.
func (c *client) check(t *testing.T, first, next moldcast.Seq) {
	t.Helper()
	if c.first != first || len(c.got) != int(next-first) {
		t.Fatalf("accepted at %d, %d messages (%v); want [%d,%d)", c.first, len(c.got), c.err, first, next)
	}
	for i, m := range c.got {
		if want := fmt.Sprintf("message %d", first+moldcast.Seq(i)); m != want {
			t.Fatalf("%q, want %q", m, want)
		}
	}
}

// No message is missing or repeated at the transition, wherever the login begins.
func TestStreamContinuesFromStoredToLiveMessages(t *testing.T) {
	for _, c := range []struct{ ask, want moldcast.Seq }{{1, 100}, {100, 100}, {5000, 5000}, {0, 20099}, {20100, 20100}, {99999, 20100}} {
		t.Run(fmt.Sprint(c.ask), func(t *testing.T) {
			v := &tape{first: 100, head: 20100, growing: true}
			world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
				reader := connect(p, soup.Login{Session: soup.Blank, Seq: c.ask})
				go func() {
					for range 300 {
						<-time.After(7 * time.Millisecond)
						v.set(func() { v.head += 100 })
					}
					<-time.After(5 * time.Second)
					v.set(func() { v.end = v.head })
				}()
				reader.run(nil).check(t, c.want, 50100)
				if reader.end != 50100 || reader.beats < 4 {
					t.Errorf("end %d, %d heartbeats", reader.end, reader.beats)
				}
				synctest.Wait()
				if st := s.Stats(); st.Ends[StreamComplete] != 1 || st.Messages != uint64(50100-c.want) {
					t.Errorf("%+v", st)
				}
			})
		})
	}
}

// A login within a hole is accepted at the first message after it.
func TestStreamWaitsAtAGapAndEndsAtAHole(t *testing.T) {
	hole := moldcast.Hole{Range: moldcast.Range{First: 50, Next: 60}, Reason: moldcast.NotCaptured}
	v := &tape{first: 1, head: 100, growing: true, holes: []moldcast.Hole{hole}}
	world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
		a := connect(p, soup.Login{Session: day1, Seq: 1})
		at50 := connect(p, soup.Login{Session: day1, Seq: 50})
		var all sync.WaitGroup
		all.Go(func() { a.run(nil) })
		all.Go(func() { at50.run(nil) })
		<-time.After(20 * time.Second)
		v.set(func() { v.holes[0].Reason = moldcast.Unrecoverable })
		all.Wait()
		a.check(t, 1, 50)
		at50.check(t, 50, 50)
		if a.hole != hole.Range || at50.hole != hole.Range || a.beats < 15 || a.end != 0 || len(a.gaps) != 1 || a.gaps[0] != hole.Range {
			t.Errorf("holes %v %v, %d heartbeats, end %d", a.hole, at50.hole, a.beats, a.end)
		}
		v.set(func() {
			v.end = 103
			v.holes = append(v.holes, moldcast.Hole{Range: moldcast.Range{First: 100, Next: 103}})
		})
		b := connect(p, soup.Login{Session: day1, Seq: 55}).run(nil)
		b.check(t, 60, 100)
		if want := (moldcast.Range{First: 100, Next: 103}); b.hole != want || b.end != 0 {
			t.Errorf("hole %v before the end, want %v", b.hole, want)
		}
		c := connect(p, soup.Login{Session: day1, Seq: 103}).run(nil)
		if c.check(t, 103, 103); c.end != 103 {
			t.Errorf("end %d", c.end)
		}
	})
	// The stream continues when the gap is filled.
	v = &tape{first: 1, head: 100, growing: true, holes: []moldcast.Hole{hole}}
	world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
		a := connect(p, soup.Login{Session: day1, Seq: 1})
		go func() {
			<-time.After(20 * time.Second)
			v.set(func() { v.holes = nil; v.end = 100 })
		}()
		a.run(nil).check(t, 1, 100)
	})
	// A gap is not a hole just because the session has ended. It becomes one when
	// the capture stops repairing it.
	for _, repaired := range []bool{true, false} {
		v = &tape{first: 1, head: 100, end: 100, growing: true, holes: []moldcast.Hole{hole}}
		world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
			a := connect(p, soup.Login{Session: day1, Seq: 1})
			at50 := connect(p, soup.Login{Session: day1, Seq: 50})
			var all sync.WaitGroup
			all.Go(func() { a.run(nil) })
			all.Go(func() { at50.run(nil) })
			<-time.After(20 * time.Second)
			v.set(func() {
				if v.growing = false; repaired {
					v.holes = nil
				}
			})
			all.Wait()
			if repaired {
				a.check(t, 1, 100)
				at50.check(t, 50, 100)
			} else if a.check(t, 1, 50); a.hole != hole.Range || at50.hole != hole.Range || a.end != 0 {
				t.Errorf("holes %v %v, end %d", a.hole, at50.hole, a.end)
			}
		})
	}
}

// It receives the reason, and it does not delay another reader.
func TestStalledReaderIsDisconnected(t *testing.T) {
	v := &tape{first: 1, head: 100000, end: 100000}
	world(t, v, StreamConfig{Stall: 5 * time.Second}, func(t *testing.T, s *StreamServer, p *pipes) {
		lazy := connect(p, soup.Login{Session: day1, Seq: 1})
		if _, err := lazy.conn.Write(lazy.m.Output(0)); err != nil {
			t.Fatal(err)
		}
		// The client reads a little, and stops within a frame.
		head := make([]byte, 1000)
		n := 0
		for n < len(head) {
			k, err := lazy.conn.Read(head[n:])
			if err != nil {
				t.Fatal(err)
			}
			n += k
		}
		for b := head; len(b) > 0; {
			k, events, err := lazy.m.Receive(b)
			if err != nil {
				t.Fatal(err)
			}
			b = b[k:]
			for _, e := range events {
				lazy.event(e)
			}
		}
		start := time.Now()
		connect(p, soup.Login{Session: day1, Seq: 1}).run(nil).check(t, 1, 100000)
		if d := time.Since(start); d > time.Second {
			t.Errorf("another reader took %v", d)
		}
		<-time.After(7000*time.Millisecond - time.Since(start))
		lazy.run(nil) // wakes up
		lazy.check(t, 1, lazy.first+moldcast.Seq(len(lazy.got)))
		if len(lazy.debug) != 1 || !strings.Contains(lazy.debug[0], "the client read nothing for 5s") || lazy.end != 0 {
			t.Errorf("debug %q, end %d after %d messages", lazy.debug, lazy.end, len(lazy.got))
		}
		synctest.Wait()
		if st := s.Stats(); st.Ends[StreamStalled] != 1 || st.Ends[StreamComplete] != 1 {
			t.Errorf("%+v", st)
		}
	})
}

func TestSlowReaderIsServedWhileItMakesProgress(t *testing.T) {
	v := &tape{first: 1, head: 3000, end: 3000}
	world(t, v, StreamConfig{Stall: 3 * time.Second}, func(t *testing.T, s *StreamServer, p *pipes) {
		c := connect(p, soup.Login{Session: day1, Seq: 1})
		c.run(func() bool { <-time.After(2900 * time.Millisecond); return false }).check(t, 1, 3000)
		if c.end != 3000 {
			t.Errorf("end %d", c.end)
		}
	})
}

func TestEachEndOfAStreamIsCountedByReason(t *testing.T) {
	for _, c := range []struct {
		name StreamEnd
		fn   func(t *testing.T, v *tape, p *pipes) *client
		says string
	}{
		{StreamRejected, func(t *testing.T, v *tape, p *pipes) *client {
			c := connect(p, soup.Login{Session: moldcast.Session{'X'}}).run(nil)
			var r *soup.RejectedError
			if !errors.As(c.err, &r) || r.Code != soup.SessionNotAvailable {
				t.Errorf("%v", c.err)
			}
			return c
		}, ""},
		{StreamNoLogin, func(t *testing.T, v *tape, p *pipes) *client {
			conn := p.dial()
			c := &client{conn: conn, clock: mcast.NewClock()}
			b := make([]byte, 100)
			n, _ := conn.Read(b)
			c.debug = []string{string(b[3:n])}
			return c
		}, "no login was received in time"},
		{StreamSilent, func(t *testing.T, v *tape, p *pipes) *client {
			c := connect(p, soup.Login{Session: day1, Seq: 7})
			c.mute = true
			return c.run(nil)
		}, "no heartbeat was received in time"},
		{StreamProtocol, func(t *testing.T, v *tape, p *pipes) *client {
			c := connect(p, soup.Login{Session: day1, Seq: 7})
			go func() { _, _ = c.conn.Write([]byte("\x00\x00")) }()
			return c.run(nil)
		}, "protocol error"},
		{StreamLogout, func(t *testing.T, v *tape, p *pipes) *client {
			c := connect(p, soup.Login{Session: day1, Seq: 7})
			return c.run(func() bool {
				if c.beats == 3 {
					c.m.Logout()
				}
				return false
			})
		}, ""},
		{StreamLost, func(t *testing.T, v *tape, p *pipes) *client {
			c := connect(p, soup.Login{Session: day1, Seq: 7})
			return c.run(func() bool { return c.beats == 3 })
		}, ""},
		{StreamFailed, func(t *testing.T, v *tape, p *pipes) *client {
			v.set(func() { v.fail = errors.New("the disk is gone") })
			return connect(p, soup.Login{Session: day1, Seq: 7}).run(nil)
		}, "the archive cannot be read"},
		{StreamMoved, func(t *testing.T, v *tape, p *pipes) *client {
			c := connect(p, soup.Login{Session: day1, Seq: 7})
			go func() {
				<-time.After(3 * time.Second)
				v.set(func() { v.next = &tape{first: 1, head: 3} })
			}()
			c.run(nil).check(t, 7, 10)
			return c
		}, "another take of the session"},
		{StreamFull, func(t *testing.T, v *tape, p *pipes) *client {
			for range 2 {
				go connect(p, soup.Login{Session: day1, Seq: 7}).run(nil)
			}
			<-time.After(time.Millisecond)
			c := connect(p, soup.Login{Session: day1, Seq: 7})
			b := make([]byte, 100)
			n, _ := c.conn.Read(b)
			c.debug = []string{string(b[3:n])}
			return c
		}, "no room for another reader"},
		{StreamStopped, func(t *testing.T, v *tape, p *pipes) *client {
			go connect(p, soup.Login{Session: day1, Seq: 7}).run(nil)
			<-time.After(time.Second)
			return &client{}
		}, ""},
	} {
		t.Run(c.name.String(), func(t *testing.T) {
			v := &tape{first: 1, head: 10, growing: true}
			var s *StreamServer
			world(t, v, StreamConfig{Readers: 2}, func(t *testing.T, srv *StreamServer, p *pipes) {
				s = srv
				got := c.fn(t, v, p)
				if c.says != "" && !slices.ContainsFunc(got.debug, func(d string) bool { return strings.Contains(d, c.says) }) {
					t.Errorf("debug texts %q, want %q", got.debug, c.says)
				}
			})
			if n := s.Stats().Ends[c.name]; n == 0 {
				t.Errorf("%+v", s.Stats())
			}
		})
	}
}

// Of the two peers that fill the server, one dies before its login and one after it.
func TestDeadPeersFreeTheirPlaces(t *testing.T) {
	v := &tape{first: 1, head: 10, growing: true}
	world(t, v, StreamConfig{Readers: 2}, func(t *testing.T, s *StreamServer, p *pipes) {
		p.dial()
		dead := connect(p, soup.Login{Session: day1, Seq: 7})
		_, _ = dead.conn.Write(dead.m.Output(0))
		if text, _ := io.ReadAll(p.dial()); !strings.Contains(string(text), "no room for another reader") {
			t.Errorf("a full server sent %q", text)
		}
		time.Sleep(soup.LoginTimeout + 2*lingerTime)
		v.set(func() { v.end = v.head })
		for _, c := range []*client{connect(p, soup.Login{Session: day1, Seq: 7}), connect(p, soup.Login{Session: day1, Seq: 7})} {
			c.run(nil).check(t, 7, 10)
		}
	})
}

// A server that stops sends what it has, and the end if there is one.
func TestStreamStopSendsTheRest(t *testing.T) {
	v := &tape{first: 1, head: 10, growing: true}
	var c *client
	ended := make(chan struct{})
	world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
		c = connect(p, soup.Login{Session: day1, Seq: 1})
		go func() { c.run(nil); close(ended) }()
		<-time.After(1003 * time.Millisecond) // between two polls
		v.set(func() { v.head, v.end = 500, 500 })
	})
	if c.check(t, 1, 500); c.end != 500 {
		t.Errorf("end %d", c.end)
	}
}

// A client outside the allow-list is rejected. The last frames arrive even if the
// client continues to send.
func TestRefusalsAndLastFramesArriveOverTCP(t *testing.T) {
	run := func(allow ...netip.Prefix) (*StreamServer, func()) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := NewStream(StreamConfig{Listener: l, Allow: allow, Recordings: &tape{first: 1, head: 200000, end: 200000}})
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan error, 1)
		go func() { ended <- s.Run(ctx) }()
		return s, func() {
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	}
	dial := func(s *StreamServer) *client {
		conn, err := net.Dial("tcp", s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		return &client{conn: conn, clock: mcast.NewClock()}
	}
	s, stop := run(netip.MustParsePrefix("10.0.0.0/8"))
	c := dial(s)
	b := make([]byte, 10)
	if n, _ := c.conn.Read(b); string(b[:n]) != "\x00\x02JA" {
		t.Errorf("%q", b[:n])
	}
	stop()
	s, stop = run()
	c = dial(s)
	c.m = soup.NewClient(c.clock.Now(), soup.Login{Session: day1, Seq: 1})
	c.run(func() bool {
		if c.first != 0 {
			_, _ = c.conn.Write([]byte("\x00\x02Ux"))
		}
		return false
	}).check(t, 1, 200000)
	if c.end != 200000 {
		t.Errorf("end %d", c.end)
	}
	stop()
}

// frozenConn is the connection of a machine that pauses during its second write.
type frozenConn struct {
	net.Conn
	writes int
}

func (c *frozenConn) Write(b []byte) (int, error) {
	if c.writes++; c.writes == 2 {
		time.Sleep(8 * time.Second)
	}
	return c.Conn.Write(b)
}

func TestPauseOfTheServerIsNoStall(t *testing.T) {
	world(t, &tape{first: 1, head: 3000, end: 3000}, StreamConfig{Stall: 3 * time.Second}, func(t *testing.T, s *StreamServer, p *pipes) {
		ours, theirs := net.Pipe()
		p.conns <- &frozenConn{Conn: theirs}
		if c := speak(ours, soup.Login{Session: day1, Seq: 1}).run(nil); c.end != 3000 {
			t.Errorf("end %d, debug %q", c.end, c.debug)
		}
	})
}

// A reader that waits at a gap leaves a take that is no longer current. The take
// can become current again.
func TestReaderAtAGapLeavesAReplacedTake(t *testing.T) {
	v := &tape{first: 1, head: 100, growing: true, holes: []moldcast.Hole{{Range: moldcast.Range{First: 50, Next: 60}, Reason: moldcast.NotCaptured}}}
	world(t, v, StreamConfig{}, func(t *testing.T, s *StreamServer, p *pipes) {
		slow := connect(p, soup.Login{Session: day1, Seq: 1}) // It keeps the feed alive.
		_, _ = slow.conn.Write(slow.m.Output(0))
		time.AfterFunc(time.Second, func() { v.set(func() { v.next = &tape{} }) })
		connect(p, soup.Login{Session: day1, Seq: 1}).run(nil).check(t, 1, 50)
		v.set(func() { v.next = nil })
		c := connect(p, soup.Login{Session: day1, Seq: 60})
		c.run(func() bool { return c.beats == 2 }).check(t, 60, 100)
		if st := s.Stats(); st.Ends[StreamMoved] != 1 || c.beats != 2 {
			t.Errorf("%+v", st)
		}
	})
}

func (v *tape) DiscontinuitiesIn(r moldcast.Range) (bounds moldcast.Range) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, discontinuity := range v.discontinuities {
		if discontinuity.Overlaps(r) {
			bounds = bounds.Span(discontinuity)
		}
	}
	return bounds
}

// The connection stays open while discontinuities begin and end. Each step stores ten messages.
func TestAStreamAnnouncesEachDiscontinuityBeforeItsMessages(t *testing.T) {
	old, short, long := moldcast.Range{First: 4, Next: 6}, moldcast.Range{First: 20, Next: 22}, moldcast.Range{First: 35, Next: 99}
	steps := []struct {
		discontinuities []moldcast.Range
		want            moldcast.Range
	}{
		{[]moldcast.Range{old}, old},
		{[]moldcast.Range{old}, moldcast.Range{}},
		{[]moldcast.Range{old, short}, short},
		{[]moldcast.Range{old, short, long}, long},
		{[]moldcast.Range{old, short, long}, long},
		{[]moldcast.Range{old, short}, moldcast.Range{}},
	}
	v := &tape{first: 1, head: 1, growing: true}
	world(t, v, StreamConfig{}, func(t *testing.T, _ *StreamServer, p *pipes) {
		peers := receiver.Peers{Dial: func(context.Context, string) (net.Conn, error) { return p.dial(), nil }}
		cfg := receiver.Config{Peers: peers, Clock: mcast.NewClock()}
		conn, err := cfg.Connect(t.Context(), "", peers.Login(day1, 1))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for i, step := range steps {
			head := moldcast.Seq(11 + 10*i)
			v.set(func() { v.discontinuities, v.head = step.discontinuities, head })
			for conn.Next() < head {
				e, err := conn.Read(head, time.Minute)
				if err != nil || e.Kind == soup.Data && conn.Unchecked() != step.want {
					t.Fatalf("message %d comes with the discontinuities %v, want %v: %v", e.First, conn.Unchecked(), step.want, err)
				}
			}
		}
	})
}
