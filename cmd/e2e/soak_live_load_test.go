package e2e

import (
	"context"
	"errors"
	"flag"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	protocols "github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/replay/books/live"
)

var liveSymbols = flag.Int("live-symbols", 5000, "the symbols in the soak test of live clients; fewer make it harder")

// The test asserts nothing that a busy machine could break. There, even a fast session
// may be conflated or closed. The stopped one has so many trades that it is closed early.
func TestLiveClientsGetEveryUpdateOrTheNewestBook(t *testing.T) {
	envtest.LongOnly(t)
	runLiveLoad(t, liveLoad{
		rate: 25_000, symbols: 600, clients: 200, stoppedSymbols: 500,
		calm: time.Second, busy: 5 * time.Second, settle: 1200 * time.Millisecond,
	})
}

// The test needs two idle cores. It runs for longer than the 30 s after which a stopped session is closed.
func TestSoakThousandLiveClientsDoNotDelayTheCapture(t *testing.T) {
	soakOnly(t)
	runLiveLoad(t, liveLoad{
		rate: 50_000, symbols: *liveSymbols, clients: 1000, stoppedSymbols: 20,
		calm: 30 * time.Second, busy: 30 * time.Second, settle: 5 * time.Second, timed: true,
	})
}

type liveLoad struct {
	rate                             float64 // messages per second
	symbols, clients, stoppedSymbols int
	calm, busy                       time.Duration // of the feed without and with clients
	settle                           time.Duration // of the feed while clients log in
	timed                            bool          // The speed is checked too.
}

// liveRig is a generated feed, its capture, and a server on the same archive.
type liveRig struct {
	liveLoad
	t               *testing.T
	rng             *rand.Rand
	capture, server *Process
	status, live    string // their HTTP addresses
	line            *net.UDPConn
	source          *Source
	generator       *itchgen.Generator

	mu     sync.Mutex
	framed []byte // all messages
	ends   []int  // in framed, by sequence

	books   *book.Books // Other tests compare this package with a map of orders.
	decoder *book.Decoder
	applied moldcast.Seq
	want    map[string]*history
}

func runLiveLoad(t *testing.T, load liveLoad) {
	r := newLiveRig(t, load)
	calm := r.publish(load.calm)
	r.serveCrowd(calm)
	r.reconnectCrowd()
	r.serveThroughRelay()

	peak := peakMemory(t, r.server.Cmd.Process.Pid)
	t.Logf("the server's peak memory is %d MB; %v", peak/1e6, r.stats())
	if peak > 500e6 {
		t.Error("want at most 500 MB")
	}
	channel := r.channel()
	if dropped := Number(t, channel, "kernel_dropped") + Number(t, channel, "queue_dropped"); dropped > 0 && load.timed {
		t.Errorf("the capture has dropped %d", dropped)
	}
	stopped := r.capture.Ended(r.last()+1, r.line)
	if Number(t, stopped, "messages") != int(r.last()) || Number(t, stopped, "holes") != 0 {
		t.Errorf("%d messages were published: %v", r.last(), stopped)
	}
	r.capture.Exit(0)
	r.server.Signal(syscall.SIGTERM)
	r.server.Exit(0)
}

func newLiveRig(t *testing.T, load liveLoad) *liveRig {
	r := &liveRig{
		liveLoad: load, t: t, rng: envtest.Rand(20, 4), ends: []int{0}, want: map[string]*history{},
		generator: itchgen.Day{Messages: 1 << 30, Seed: envtest.Seed(), Symbols: load.symbols, Orders: 40 * load.symbols}.Generator(),
	}
	dir := t.TempDir()
	r.source = NewSourceOf(t, 1<<40, 0, 30, r.packet)
	r.capture = Start(t, dir, "capture", "--line", "127.0.0.1:0", "--request-server", r.source.Addr(), "--gap-timeout", "1h",
		"--http", "127.0.0.1:0", "--until-end", "--strict", "--log-level", "warn")
	ready := r.capture.Event("ready")
	r.status, r.line = ready["http"].(string), DialLines(t, ready)[0]
	r.publish(100 * time.Millisecond) // A login needs a recording.
	r.server = Start(t, dir, "retransmit", "--http", "127.0.0.1:0", "--log-level", "warn")
	r.live = r.server.Event("ready")["http"].(string)

	// The date of ITCH times is that of the first arrival.
	first := Recordings(t, dir, "default", 1)[0].FirstTime
	cfg := book.Config{Protocol: protocols.ITCH}
	cfg.Calendar.Learn(9*time.Hour, moldcast.StampOf(*first))
	r.books = book.New(cfg)
	r.decoder = book.NewDecoder(cfg)
	return r
}

func (r *liveRig) last() moldcast.Seq { return moldcast.Seq(len(r.ends) - 1) }

// packet generates the messages that do not exist yet.
func (r *liveRig) packet(first, next moldcast.Seq) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.last()+1 < next {
		m, _ := r.generator.Next()
		r.framed = moldcast.AppendMessage(r.framed, m)
		r.ends = append(r.ends, len(r.framed))
	}
	return append(moldcast.AppendHeader(nil, Session, first, uint16(next-first)), r.framed[r.ends[first-1]:r.ends[next-1]]...)
}

// publish sends the messages of a duration, and waits until they are durable.
// It returns the 99th percentile of the age of the oldest message that is not durable.
func (r *liveRig) publish(d time.Duration) (p99 time.Duration) {
	const perPacket = 10
	const sampleEvery = 57 * time.Millisecond // The syncs and the cache of /status have 50 ms.
	first, began := r.last()+1, time.Now()
	next := first + moldcast.Seq(d.Seconds()*r.rate/perPacket)*perPacket
	// Growing later would stall the feed.
	r.mu.Lock()
	r.framed, r.ends = slices.Grow(r.framed, int(next-first)*40), slices.Grow(r.ends, int(next-first))
	r.mu.Unlock()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		pace := Pacer{Rate: r.rate, Sent: first}
		for q := first; q < next; q += perPacket {
			p := r.packet(q, q+perPacket)
			r.source.Published(q + perPacket)
			_, _ = r.line.Write(p) // The capture requests what is lost.
			pace.Wait(q + perPacket)
		}
	}()
	var lags []float64
	for durable := 0; durable < int(next); <-time.After(sampleEvery) {
		select {
		case <-sent:
			_, _ = r.line.Write(moldcast.AppendHeader(nil, Session, next, 0))
		default:
		}
		for _, s := range r.channel()["sessions"].([]any) {
			durable, lags = Number(r.t, s.(map[string]any), "durable_seq"), append(lags, s.(map[string]any)["lag_seconds"].(float64))
		}
		if time.Since(began) > d+Hang {
			r.t.Fatalf("only %d of %d messages are durable", durable-1, next-1)
		}
	}
	<-sent
	slices.Sort(lags)
	return time.Duration(lags[len(lags)*99/100] * 1e9)
}

// histories returns what has happened to each symbol.
func (r *liveRig) histories() map[string]*history {
	for ; r.applied < r.last(); r.applied++ {
		var m book.Message
		r.decoder.Decode(&m, r.framed[r.ends[r.applied]+moldcast.LengthSize:r.ends[r.applied+1]], r.applied+1, &moldcast.Piece{})
		e := r.books.Apply(&m)
		if e.Book == nil {
			continue
		}
		if r.want[e.Book.Symbol] == nil {
			r.want[e.Book.Symbol] = &history{}
		}
		h := r.want[e.Book.Symbol]
		for _, c := range e.Changes {
			h.changes[c.Side] = append(h.changes[c.Side], live.Change{Seq: r.applied + 1, Level: c.Level})
		}
		if e.Trade != nil {
			h.trades = append(h.trades, *e.Trade)
		}
	}
	return r.want
}

// statusOf repeats the request if the node was too busy to answer in time.
func (r *liveRig) statusOf(addr string) (status map[string]any) {
	envtest.Eventually(r.t, "the node has a status", func() bool {
		code, m, err := Get(addr, "/status")
		status = m
		return err == nil && code == http.StatusOK
	})
	return status
}

func (r *liveRig) stats() map[string]any { return r.statusOf(r.live)["live"].(map[string]any) }

func (r *liveRig) channel() map[string]any {
	return r.statusOf(r.status)["channels"].([]any)[0].(map[string]any)
}

// A liveCrowd is screens that log in within one second.
type liveCrowd struct {
	screens []*screen
	began   time.Time
	hurry   chan struct{}
	cut     context.CancelFunc
}

// lastSnapshot needs screens that have ended.
func (c *liveCrowd) lastSnapshot() (after time.Duration) {
	for _, s := range c.screens {
		after = max(after, s.ready.Sub(c.began))
	}
	return after.Round(time.Millisecond)
}

// newCrowd gives each screen 20 random symbols. One in ten is slow.
func (r *liveRig) newCrowd(n, keepEvery int) *liveCrowd {
	c, symbols := &liveCrowd{hurry: make(chan struct{})}, slices.Sorted(maps.Keys(r.histories()))
	for i := range n {
		s := &screen{keeps: i%keepEvery == 0}
		for _, k := range r.rng.Perm(len(symbols))[:20] {
			s.symbols = append(s.symbols, symbols[k])
		}
		if i%10 == 9 {
			s.pace = c.hurry
		}
		c.screens = append(c.screens, s)
	}
	return c
}

func (r *liveRig) connect(c *liveCrowd, addr string) {
	ctx, cut := context.WithCancel(r.t.Context())
	c.began, c.cut = time.Now(), cut
	for _, s := range c.screens {
		wait := time.Duration(r.rng.Int64N(int64(time.Second)))
		s.done = make(chan struct{})
		go func() {
			defer close(s.done)
			s.err = s.run(ctx, addr, wait)
		}()
	}
}

func (r *liveRig) await(c *liveCrowd, seq moldcast.Seq) {
	envtest.Eventually(r.t, "all clients have caught up", func() bool {
		return !slices.ContainsFunc(c.screens, func(s *screen) bool { return !s.reached(seq) })
	})
}

// finish lets the slow screens catch up, and then cuts all.
func (r *liveRig) finish(c *liveCrowd) {
	close(c.hurry)
	r.await(c, r.last())
	c.cut()
	for _, s := range c.screens {
		<-s.done
	}
}

func (r *liveRig) check(c *liveCrowd, what string) {
	var conflated, closed, refusals, changes, trades int
	for i, s := range c.screens {
		<-s.done
		stalled := !r.timed && strings.Contains(s.err.Error(), "i/o timeout") // A relay has waited 10 s for a frame.
		if !errors.Is(s.err, context.Canceled) && !s.closedAsSlow() && !stalled {
			r.t.Fatalf("%s: session %d: %v", what, i, s.err)
		}
		if err := s.check(r.histories()); err != nil && s.from > 0 {
			r.t.Fatalf("%s: session %d: %v", what, i, err)
		}
		if r.timed && s.pace == nil && (s.conflated() || s.closedAsSlow()) {
			r.t.Errorf("%s: the fast session %d has %d snapshots, and ends with: %v", what, i, s.snapshots, s.err)
		}
		if s.closedAsSlow() {
			closed++
		} else if s.conflated() {
			conflated++
		}
		refusals, changes, trades = refusals+s.refusals, changes+s.changes, trades+s.trades
	}
	r.t.Logf("%s: %d clients, %d refusals, the last snapshot after %v; %d changes and %d trades; %d conflated, %d closed",
		what, len(c.screens), refusals, c.lastSnapshot(), changes, trades, conflated, closed)
}

// serveCrowd measures the steady state, with one more session that has stopped reading.
func (r *liveRig) serveCrowd(calm time.Duration) {
	c, one := r.newCrowd(r.clients, 49), r.newCrowd(1, 1)
	stopped := one.screens[0]
	stopped.symbols, stopped.pace, stopped.stopped = slices.Sorted(maps.Keys(r.want))[:r.stoppedSymbols], one.hurry, true
	r.connect(one, r.live)
	r.connect(c, r.live)
	r.publish(r.settle)
	r.await(one, 1)
	r.await(c, 1)

	began, sent := time.Now(), Number(r.t, r.stats(), "bytes")
	serverCPU, captureCPU := r.server.CPU(), r.capture.CPU()
	busy := r.publish(r.busy)
	took := time.Since(began).Seconds()
	r.t.Logf("%.0f messages/s: durable p99 %v without clients, %v with them: %.2f times",
		r.rate*r.busy.Seconds()/took, calm.Round(time.Microsecond), busy.Round(time.Microsecond), float64(busy)/float64(calm))
	r.t.Logf("the server sends %.0f MB/s with %.2f cores and %.0f MB; the capture takes %.2f cores",
		float64(Number(r.t, r.stats(), "bytes")-sent)/1e6/took, (r.server.CPU()-serverCPU)/took, ResidentMemory(r.t, r.server), (r.capture.CPU()-captureCPU)/took)
	if r.timed && (busy > calm*13/10 || took > 1.05*r.busy.Seconds()) {
		r.t.Error("want the full rate, and at most 1.3 times")
	}
	r.finish(c)
	r.checkStopped(one, c) // It comes first, because the reason waits for only 30 s.
	r.check(c, "first login")
}

func (r *liveRig) checkStopped(one, others *liveCrowd) {
	closed := len(slices.DeleteFunc(slices.Clone(others.screens), func(s *screen) bool { return !s.closedAsSlow() }))
	envtest.Eventually(r.t, "the stopped session is closed", func() bool {
		stats := r.stats()
		return Number(r.t, stats, "closed_slow") > closed || Number(r.t, stats, "clients") == 0
	})
	r.finish(one)
	stopped := one.screens[0]
	r.t.Logf("the stopped session ends with: %v", stopped.err)
	// Some time after 30 s, the server gives up a socket that has no room for the reason.
	if !stopped.closedAsSlow() && (r.timed || time.Since(one.began) < 30*time.Second && closed == 0) {
		r.t.Error("want the reason")
	}
}

// reconnectCrowd cuts all clients while the feed runs. They are back within a second.
func (r *liveRig) reconnectCrowd() {
	before, after := r.newCrowd(r.clients, 49), r.newCrowd(r.clients, 49)
	r.connect(before, r.live)
	r.publish(r.settle)
	r.await(before, 1)
	before.cut()
	r.connect(after, r.live)
	r.publish(r.settle)
	r.finish(after)
	r.check(after, "reconnect")
	r.check(before, "before the cut")
	if r.timed && after.lastSnapshot() > 5*time.Second {
		r.t.Error("want all snapshots within 5 s of the cut")
	}
}

func (r *liveRig) serveThroughRelay() {
	relay := Start(r.t, r.t.TempDir(), "retransmit", "--http", "127.0.0.1:0", "--relay", "ws://"+r.live+"/live", "--log-level", "warn")
	c := r.newCrowd(r.clients/10, 3)
	r.connect(c, relay.Event("ready")["http"].(string))
	r.await(c, 1)
	cpu := relay.CPU()
	r.publish(r.settle)
	r.t.Logf("the relay takes %.2f cores", (relay.CPU()-cpu)/r.settle.Seconds())
	r.finish(c)
	r.check(c, "relay")
}
