package capture

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// These tests show how the healer reports a peer that fails. The scripts of cmd/internal/simulation show what it fetches.

// A peerNode serves an archive as a recovery stream.
type peerNode struct {
	archive  *testArchive
	listener atomic.Pointer[pipes]
	admits   func() bool // decides about each connection
}

// serve calls edit with the configuration of the server, and runs that until the call of stop.
func (p *peerNode) serve(edit func(*retransmit.StreamConfig)) (stop func()) {
	listener := &pipes{make(chan net.Conn), make(chan struct{}), new(sync.Once)}
	catalog := retransmit.NewCatalog(p.archive.Archive, nil, silent)
	catalog.Captured = func() []string { return []string{"test"} }
	cfg := retransmit.StreamConfig{Listener: listener, Recordings: catalog, Log: silent}
	edit(&cfg)
	must(0, p.archive.Resident().Update())
	p.listener.Store(listener)
	return inBackground(func(ctx context.Context) { retransmit.NewStream(cfg).Run(ctx) })
}

func withoutProtection(*retransmit.StreamConfig) {}

func inBackground(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

func (p *peerNode) dial(context.Context, string) (net.Conn, error) {
	time.Sleep(time.Millisecond)
	l := p.listener.Load()
	if l == nil || !p.admits() {
		return nil, syscall.ECONNREFUSED
	}
	ours, theirs := net.Pipe()
	select {
	case l.conns <- fromLoopback{theirs}:
		return ours, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	}
}

// pipes is a listener in memory.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   *sync.Once
}

type fromLoopback struct{ net.Conn }

func (fromLoopback) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
func (*pipes) Addr() net.Addr             { return fromLoopback{}.RemoteAddr() }

func (l *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipes) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// healing runs fn with a channel whose healer has one peer. It is night, so the silence of the line is no problem.
func healing(t *testing.T, admits func() bool, fn func(*late, *peerNode)) {
	peer := &peerNode{admits: admits}
	tune := func(c *Config) {
		startLive(c)
		must(0, c.Calendar.Week.UnmarshalText([]byte("Mon-Sun 09:30-16:00 UTC")))
		c.Receiver.Peers = receiver.Peers{Addrs: []string{"peer:1"}, Dial: peer.dial}
	}
	virtual(t, false, tune, func(l *late) {
		peer.archive = newArchive(l.t)
		defer inBackground(l.heal)()
		fn(l, peer)
	})
}

func (l *late) heal(ctx context.Context) {
	dial := func(string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go remote.ServeConn(ctx, theirs, &repairConn{ctx: ctx, channel: l.c, archive: l.archive.Archive, awaitTurn: func() {}})
		return ours, nil
	}
	Channels{l.c}.Heal(ctx, l.archive.Archive, dial, "test")
}

func TestEachFaultOfAPeerIsOneProblemWhileItLasts(t *testing.T) {
	t.Parallel()
	for advice, protect := range map[string]func(*retransmit.StreamConfig){
		"password": func(c *retransmit.StreamConfig) {
			c.Users = retransmit.NewUsers(recovery.Login{User: "u", Password: "p"})
		},
		"allow":              func(c *retransmit.StreamConfig) { c.Allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")} },
		"TLS":                func(c *retransmit.StreamConfig) { c.TLS = new(tls.Config) },
		"connection refused": func(c *retransmit.StreamConfig) { c.Listener.Close() },
	} {
		healing(t, func() bool { return true }, func(l *late, peer *peerNode) {
			stop := peer.serve(protect)
			defer stop()
			for _, pause := range []time.Duration{30 * time.Second, 5 * time.Minute} {
				time.Sleep(pause)
				l.wantProblems("peer")
			}
			report := health.Judge(health.Node{Now: time.Now(), Channels: []health.Channel{l.status().Facts()}})
			if text := report.Problems[0].Cases[0].Text; !strings.Contains(text, advice) {
				l.t.Errorf("%q lacks %q", text, advice)
			}
			stop()
			defer peer.serve(withoutProtection)()
			time.Sleep(15 * time.Second)
			l.wantProblems("")
			l.logged("degraded: peer", 1)
			l.logged("resolved: peer", 1)
		})
	}
}

// The peer accepts one connection in each round, so it lists its recordings but sends no message.
func TestAFetchThatKeepsFailingIsAProblemAndIsRepeatedInTime(t *testing.T) {
	t.Parallel()
	limit := rate.NewLimiter(rate.Every(firstRoundPause/2), 1)
	healing(t, limit.Allow, func(l *late, peer *peerNode) {
		const missed = 20
		first := l.archive.take(1).Info().FirstSeq
		l.head += missed
		peer.archive.prefill(1, packet(first, l.head))
		defer peer.serve(withoutProtection)()
		time.Sleep(10 * time.Second)
		l.wantProblems("")
		time.Sleep(10 * time.Minute) // A pause that kept doubling would now be too long.
		l.wantProblems("not_fetched")
		limit.SetLimit(rate.Inf)
		time.Sleep(longestSkip*longestRoundPause + 10*time.Second)
		l.wantProblems("")
		if got := l.archive.messages(l.archive.take(1)); len(got) != int(l.head-first) {
			l.t.Errorf("%d messages are stored, want %d", len(got), l.head-first)
		}
	})
}
