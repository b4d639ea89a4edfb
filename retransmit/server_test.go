package retransmit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testConn is a Conn whose other end is the test.
type testConn struct {
	mcast.Socket
	in     chan []mcast.Datagram
	out    chan mcast.Datagram // copies of what is written; nil: discarded
	closed chan struct{}
	once   sync.Once
	refuse atomic.Int64 // datagrams still to be refused
}

func newTestConn() *testConn {
	return &testConn{in: make(chan []mcast.Datagram), out: make(chan mcast.Datagram, 2048), closed: make(chan struct{})}
}

func (c *testConn) ReadBatch(ds []mcast.Datagram) (int, error) {
	select {
	case in := <-c.in:
		for i, d := range in {
			d.Data = append(ds[i].Data[:0], d.Data...)
			ds[i] = d
		}
		return len(in), nil
	case <-c.closed:
		return 0, net.ErrClosed
	}
}

func (c *testConn) WriteBatch(ds []mcast.Datagram) (int, error) {
	n := 0
	var err error
	for _, d := range ds {
		if c.refuse.Add(-1) >= 0 {
			err = errors.New("no buffer space")
			continue
		}
		n++
		if c.out != nil {
			c.out <- mcast.Datagram{Data: bytes.Clone(d.Data), Dst: d.Dst, Local: d.Local}
		}
	}
	return n, err
}

func (c *testConn) LocalAddr() netip.AddrPort { return netip.MustParseAddrPort("127.0.0.1:1") }

func (c *testConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

type testClock struct {
	mcast.Clock
	now atomic.Int64
}

func (c *testClock) Now() moldcast.Instant { return moldcast.Instant(c.now.Load()) }

// testNetwork has the clients of the tests that use no real socket.
var testNetwork = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}

var client1 = netip.MustParseAddrPort("10.0.0.1:5000")

func mustAddr(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }

func ask(from netip.AddrPort, s moldcast.Session, first moldcast.Seq, count uint16) mcast.Datagram {
	return mcast.Datagram{Src: from, Data: moldcast.AppendRequest(nil, moldcast.Request{Session: s, First: first, Count: count})}
}

// checkConserved checks that every request is counted exactly once.
func checkConserved(t *testing.T, st Stats) {
	t.Helper()
	sum := st.Answered + uint64(st.Pending)
	for _, n := range st.Unanswered {
		sum += n
	}
	if sum != st.Requests {
		t.Fatalf("%d fates of %d requests: %+v", sum, st.Requests, st)
	}
}

// counted returns the counters that are not zero, as text.
func counted(st Stats) string {
	var b strings.Builder
	names := []string{"requests", "answered", "cold", "messages", "bytes", "wanted", "arrived"}
	for r := range Reasons {
		names = append(names, r.String())
	}
	totals := st.Totals()
	for _, name := range names {
		if totals[name] > 0 {
			fmt.Fprintf(&b, "%s=%d ", name, totals[name])
		}
	}
	return strings.TrimSpace(b.String())
}

func TestUnansweredRequestsAreCountedByReason(t *testing.T) {
	v := newMemView(100, 1000, func(int) int { return 40 })
	v.missing = func(q moldcast.Seq) bool { return q == 500 }
	bad := newMemView(1, 10, func(int) int { return 40 })
	bad.cold = func(moldcast.Seq) bool { return true }
	raw := func(b ...byte) mcast.Datagram { return mcast.Datagram{Src: client1, Data: b} }
	for _, c := range []struct {
		name string
		in   []mcast.Datagram
		want string
	}{
		{"answered", []mcast.Datagram{ask(client1, s1, 100, 10)}, "requests=1 answered=1 messages=10 bytes=440"},
		{"empty", []mcast.Datagram{raw()}, "requests=1 empty=1"},
		{"malformed", []mcast.Datagram{raw(1), raw(make([]byte, 21)...), raw(make([]byte, 64)...)}, "requests=3 malformed=3"},
		{"count 0", []mcast.Datagram{ask(client1, s1, 100, 0)}, "requests=1 count_zero=1"},
		{"sequence 0", []mcast.Datagram{ask(client1, s1, 0, 1)}, "requests=1 seq_zero=1"},
		{"source", []mcast.Datagram{
			ask(netip.MustParseAddrPort("10.0.0.1:0"), s1, 100, 1),
			ask(netip.MustParseAddrPort("239.1.1.1:5000"), s1, 100, 1),
			ask(netip.MustParseAddrPort("255.255.255.255:5000"), s1, 100, 1),
		}, "requests=3 bad_source=3"},
		{"not allowed", []mcast.Datagram{ask(netip.MustParseAddrPort("8.8.8.8:53"), s1, 100, 1)}, "requests=1 not_allowed=1"},
		{"foreign session", []mcast.Datagram{ask(client1, session("S2"), 100, 1), ask(client1, moldcast.Session{'S', '1'}, 100, 1)},
			"requests=2 unknown_session=2"},
		{"below", []mcast.Datagram{ask(client1, s1, 1, 200)}, "requests=1 below_first=1"},
		{"beyond", []mcast.Datagram{ask(client1, s1, 1100, 1), ask(client1, s1, 1<<63, 65535)}, "requests=2 beyond_head=2"},
		{"hole", []mcast.Datagram{ask(client1, s1, 500, 10), ask(client1, s1, 499, 10)},
			"requests=2 answered=1 messages=1 bytes=62 missing=1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			conn := newTestConn()
			s := run(t, Config{Conn: conn, Sessions: memSessions{s1: v}, Clock: &testClock{}})
			s.send(c.in...)
			if got := counted(s.Stats()); got != c.want {
				t.Errorf("%s, want %s", got, c.want)
			}
			checkConserved(t, s.Stats())
			if n := len(conn.out); uint64(n) != s.Stats().Answered {
				t.Errorf("%d datagrams sent", n)
			}
		})
	}
}

func TestRatesAreCounted(t *testing.T) {
	v := newMemView(1, 1000, func(int) int { return 40 })
	clock := &testClock{}
	s := run(t, Config{Sessions: memSessions{s1: v}, Clock: clock,
		Admit: admit.Config{Client: 10, Total: 15}})
	var in []mcast.Datagram
	for i := range 12 {
		in = append(in, ask(client1, s1, moldcast.Seq(1+i), 1))
	}
	for i := range 12 {
		in = append(in, ask(netip.MustParseAddrPort("10.0.0.2:5000"), s1, moldcast.Seq(1+i), 1))
	}
	s.send(in...)
	if got, want := counted(s.Stats()), "requests=24 answered=15 messages=15 bytes=930 client_rate=2 total_rate=7"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	clock.now.Add(1e9)
	s.send(ask(client1, s1, 500, 1))
	if st := s.Stats(); st.Answered != 16 {
		t.Errorf("%d answered after a second", st.Answered)
	}
}

func TestSendFailuresAreCountedAndLoggedOnce(t *testing.T) {
	v := newMemView(1, 1000, func(int) int { return 40 })
	conn := newTestConn()
	var log bytes.Buffer
	s := run(t, Config{Conn: conn, Sessions: memSessions{s1: v}, Log: slog.New(slog.NewTextHandler(&log, nil))})
	conn.refuse.Store(2)
	s.send(ask(client1, s1, 1, 1), ask(client1, s1, 2, 1), ask(client1, s1, 3, 1))
	conn.refuse.Store(1)
	s.send(ask(client1, s1, 4, 1))
	st := s.Stats()
	checkConserved(t, st)
	if st.Answered != 1 || st.Unanswered[SendFailed] != 3 {
		t.Fatal(counted(st))
	}
	if n := strings.Count(log.String(), "no buffer space"); n != 1 {
		t.Fatalf("logged %d times:\n%s", n, &log)
	}
}

// running is a Server that runs on a testConn.
type running struct {
	*Server
	conn *testConn
	stop func() error
}

// serving runs a server until stop is called, which returns the result of Run.
func serving(run func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	return sync.OnceValue(func() error { cancel(); return <-done })
}

func run(t testing.TB, cfg Config) running {
	t.Helper()
	conn, given := cfg.Conn.(*testConn)
	if !given {
		conn = newTestConn()
	}
	cfg.Conn = conn
	cfg.Admit.Allow = testNetwork
	s := New(cfg)
	stop := serving(s.Run)
	t.Cleanup(func() { _ = stop() })
	return running{s, conn, stop}
}

// send returns when the server has handled a batch. The server reads the empty
// batch that follows only then.
func (r running) send(in ...mcast.Datagram) {
	for len(in) > 0 {
		n := min(len(in), mcast.BatchSize)
		r.conn.in <- in[:n]
		in = in[n:]
	}
	r.conn.in <- nil
}

// settle waits until every request is counted as answered or unanswered.
// Pending alone does not show that: it leaves out a request that is being handled.
func (r running) settle() {
	for {
		st := r.Stats()
		finished := st.Answered
		for _, n := range st.Unanswered {
			finished += n
		}
		if st.Pending == 0 && finished >= st.Requests {
			return
		}
		r.send()
	}
}

func TestFailedDiskReadIsCountedAndLogged(t *testing.T) {
	v := newMemView(1, 100, func(int) int { return 40 })
	v.cold = func(moldcast.Seq) bool { return true }
	v.fail = errors.New("checksum")
	v.entered = make(chan struct{}, 10)
	var log bytes.Buffer
	r := run(t, Config{Sessions: memSessions{s1: v, session("S2"): alwaysCold{v}}, Log: slog.New(slog.NewTextHandler(&log, nil))})
	r.send(ask(client1, s1, 1, 1), ask(client1, session("S2"), 1, 1))
	r.settle()
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	st := r.Stats()
	checkConserved(t, st)
	if st.Answered != 0 || st.Unanswered[ReadFailed] != 2 {
		t.Fatal(counted(st))
	}
	if !strings.Contains(log.String(), "archive cannot be read") {
		t.Fatalf("logged nothing: %s", &log)
	}
}

// alwaysCold returns ErrCold even if it may read the disk.
type alwaysCold struct{ *memView }

func (alwaysCold) Append(dst []byte, _ moldcast.Seq, _, _ int, _ bool) ([]byte, int, error) {
	return dst, 0, store.ErrCold
}

func TestSocketFailureEndsRun(t *testing.T) {
	boom := errors.New("boom")
	s := New(Config{Conn: failingConn{newTestConn(), boom}, Sessions: memSessions{}})
	if err := s.Run(context.Background()); err != boom {
		t.Fatal(err)
	}
}

type failingConn struct {
	*testConn
	err error
}

func (c failingConn) ReadBatch([]mcast.Datagram) (int, error) { return 0, c.err }

// This holds for every request that needs no disk read, even if it is refused.
func TestHotPathDoesNotAllocate(t *testing.T) {
	if envtest.Race {
		return // the race detector allocates
	}
	v := newMemView(1, 100_000, func(i int) int { return 20 + i%40 })
	v.missing = func(q moldcast.Seq) bool { return q%1000 == 0 }
	conn := newTestConn()
	conn.out = nil
	clock := &testClock{}
	s := run(t, Config{Conn: conn, Sessions: memSessions{s1: v}, Clock: clock,
		Admit: admit.Config{Client: 1e6, Total: 1e6}})
	in := make([]mcast.Datagram, mcast.BatchSize)
	fill := func(i int) {
		clock.now.Add(100_000)
		for k := range in {
			r := moldcast.Request{Session: s1, First: moldcast.Seq(1 + (i*64+k)*17%110_000), Count: uint16(k)}
			if k%16 == 15 {
				r.Session[9] = 'x'
			}
			in[k].Src = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(k % 4)}), 5000)
			in[k].Data = moldcast.AppendRequest(in[k].Data[:0], r)
		}
	}
	for i := range 100 {
		fill(i)
		s.send(in...)
	}
	i := 100
	if n := testing.AllocsPerRun(200, func() { fill(i); s.send(in...); i++ }); n != 0 {
		t.Fatalf("%v allocations a batch", n)
	}
	st := s.Stats()
	for _, r := range []Reason{Missing, BeyondHead, UnknownSession, CountZero} {
		if st.Unanswered[r] == 0 {
			t.Errorf("no %v among them: %s", r, counted(st))
		}
	}
	if st.Answered == 0 {
		t.Error("nothing answered")
	}
}

// FuzzBatch checks that each datagram is counted once, and that each answer matches
// its request.
func FuzzBatch(f *testing.F) {
	f.Add([]byte{}, uint16(5000), uint32(0x0a000001))
	f.Add(ask(client1, s1, 1, 10).Data, uint16(5000), uint32(0x0a000001))
	f.Add(ask(client1, s1, 90, 65534).Data, uint16(5000), uint32(0x7f000001))
	f.Add(ask(client1, s1, ^moldcast.Seq(0), 65535).Data, uint16(0), uint32(0xe0000001))
	f.Add(make([]byte, 64), uint16(1), uint32(0))
	v := newMemView(1, 100, func(i int) int { return i * 50 })
	v.missing = func(q moldcast.Seq) bool { return q%10 == 0 }
	f.Fuzz(func(t *testing.T, b []byte, port uint16, host uint32) {
		conn := newTestConn()
		s := run(t, Config{Conn: conn, Sessions: memSessions{s1: v}})
		from := netip.AddrPortFrom(netip.AddrFrom4([4]byte{byte(host >> 24), byte(host >> 16), byte(host >> 8), byte(host)}), port)
		s.send(mcast.Datagram{Src: from, Data: b})
		checkConserved(t, s.Stats())
		if len(conn.out) == 0 {
			return
		}
		got := <-conn.out
		if len(conn.out) > 0 {
			t.Fatalf("%d more answers to one datagram", len(conn.out))
		}
		r, err := moldcast.ParseRequest(b)
		if err != nil {
			t.Fatalf("answered %x: %v", b, err)
		}
		p, err := moldcast.Parse(got.Data)
		if err != nil {
			t.Fatal(err)
		}
		if got.Dst != from || p.First != r.First || p.Range().Intersect(r.Range()) != p.Range() {
			t.Fatalf("asked %v, answered %v", r.Range(), p.Range())
		}
		checkAnswer(t, got.Data, v, r.Session, p.Range())
	})
}

// Answers from memory, from disk and from upstream leave from the address that
// their request was sent to.
func TestAnswerComesFromTheAddressOfTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &lacking{memView: newMemView(1, 1000, mixed)}
		v.cold = func(q moldcast.Seq) bool { return q < 100 }
		r := run(t, Config{Sessions: memSessions{s1: v}, Upstream: &wishes{}})
		for _, q := range []int{1, 2, 200, 201, 500, 501} {
			d := ask(client1, s1, moldcast.Seq(q), 1)
			d.Local = host(q).Addr()
			r.send(d)
		}
		v.fill()
		for range 6 {
			d := <-r.conn.out
			if p, _ := moldcast.Parse(d.Data); d.Local != host(int(p.First)).Addr() {
				t.Errorf("message %d was sent from %v", p.First, d.Local)
			}
		}
		synctest.Wait()
		if st := r.Stats(); st.Cold != 4 || st.Arrived != 2 {
			t.Error(counted(st))
		}
	})
}
