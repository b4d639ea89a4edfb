// Package receiver receives a feed and repairs its gaps. It passes the datagrams of the lines to an arbiter, which merges them,
// and sends the arbiter's requests to the sources of repairs. New messages go to the caller's sink.
//
//	lines ───► inbox ───► framing ───► arbiter ───► sink
//	             ▲                      ▲   │ requests
//	     request servers    streams, venues ◄┘
package receiver

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

const (
	batchSize      = 512                   // datagrams between two polls of the arbiter
	congestedEvery = 32                    // datagrams between two calls of Config.Congested
	congestedWait  = 10 * time.Millisecond // the pause after it has returned true

	// A stop reads the sockets until they are quiet, and then repairs the last gaps.
	stopQuiet  = 20 * time.Millisecond
	stopRead   = 300 * time.Millisecond
	stopRepair = 100 * time.Millisecond

	// stopCatchUp is how long a stop continues to read while the inbox has a backlog.
	stopCatchUp = 10 * time.Second
)

// Server is a MoldUDP64 request server.
type Server struct {
	// Addr may have only a port. Requests then go to the sender of the stream.
	Addr mcast.Remote

	// Window is the number of newest messages that it holds, or 0 if that is unknown.
	Window uint64
}

// IsAtSender reports whether Addr has only a port.
func (s Server) IsAtSender() bool {
	addr, err := s.Addr.AddrPort()
	return err == nil && !addr.IsValid()
}

// Peers are servers of recovery streams, which send missing messages over SoupBinTCP. They are usually other nodes.
type Peers struct {
	Channel string // our name for the feed, or ""; see soup.Login

	Addrs          []string // HOST:PORT
	User, Password string   // at most 6 and 10 bytes

	// AreWatched says that the caller reports the errors for which IsPeerFault is true, so they are not logged.
	AreWatched bool

	// Take describes the take (the run of the sender's numbers) that a request is for, so that a peer can find its own recording
	// of it. It is nil for MoldUDP64. Any goroutine may call it.
	Take func(fill.Request) soup.Take

	// Dial opens a connection. The default is plain TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// Config configures a Receiver. A zero field selects its default.
type Config struct {
	Arbiter arbiter.Config // New sets its Lines, Feed and Gap.Sources.
	Framing feed.Framing   // default MoldUDP64
	Servers []Server
	Peers   Peers
	Venues  []Venue // request servers in a venue's own protocol

	// OwnAnswers ignores what a venue answers to its other customers.
	OwnAnswers bool

	// Timestamps says how the time Datagram.Exact of the lines is stored.
	Timestamps moldcast.Timestamps

	// Lines is the number of lines. The datagrams of a raw feed have no numbers by which its lines could be merged. So each of
	// its lines is a unit, that is, a sequence with a recording of its own. Line 0 is unit 1.
	Lines int

	// LineCopies, if set, also receives each line as a unit of a raw feed.
	LineCopies arbiter.Sink

	// OnPacket, if set, sees each valid packet of a line before the arbiter, whatever its session. It must not keep or change it.
	OnPacket func(now moldcast.Instant, p *merge.Packet)

	// Congested, if set, is called before each 32 datagrams. While it returns true, the
	// datagrams stay in the inbox, and a stop delays the handover of the sockets.
	Congested func(now moldcast.Instant) bool

	// NeverWaits lets the Loop of the inbox run the Receiver, which saves most of its CPU time. The sink and the step must then
	// call Receiver.StepAside before they wait for anything.
	NeverWaits bool

	// StepEvery is the longest time between two steps of Run; default 50 ms, and at most 500 ms.
	StepEvery time.Duration

	Requests mcast.Socket // sends requests and receives answers; default a new UDP socket
	Host     mcast.Host   // provides the default sockets and clock; default mcast.System
	Clock    mcast.Clock
	Log      *slog.Logger
}

// EnsureDefaults fills the fields that are zero, except Requests.
func (c *Config) EnsureDefaults() {
	if c.Framing == nil {
		c.Framing = feed.MoldUDP64{}
	}
	c.Host = mcast.HostOrSystem(c.Host)
	if c.Clock == nil {
		c.Clock = c.Host.NewClock()
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Peers.Dial == nil {
		host := c.Host
		c.Peers.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return host.DialStream(ctx, "tcp", addr)
		}
	}
	c.StepEvery = cmp.Or(c.StepEvery, 50*time.Millisecond)
	c.Arbiter.Gap.Seed = cmp.Or(c.Arbiter.Gap.Seed, uint64(c.Clock.Wall()))
}

// A Receiver runs the path of a datagram for one channel. It reads batches from an inbox, parses them, offers them to the
// arbiter, and sends the requests that the arbiter returns.
//
// The arbiter has no locks, so one goroutine at a time does all of this: that of Run, or one of the inbox's Loop. Other
// goroutines may call only Do and Post, which run a function there between two batches.
//
// The embedded Sources has the configuration (cfg), the inbox and the connections to the sources of repairs. Its Send sends
// requests, its Receive takes a request server's answer, and its RunCalls runs the functions that other goroutines have queued.
type Receiver struct {
	*Sources
	Arbiter    *arbiter.Arbiter
	LineCopies *arbiter.Arbiter // nil without Config.LineCopies

	// LeavesBacklog says that Run has stopped before it had caught up with the lines.
	LeavesBacklog bool

	packet     merge.Packet // is reused for each datagram
	copied     merge.Packet // is reused for each datagram of LineCopies
	unitByLine bool         // Each line of this raw feed is recorded on its own.
	hasClocks  bool         // a card or a switch takes the times
	malformed  error        // see Malformed
	lastPacket [moldcast.AnswerLine]moldcast.Instant
	senders    []Senders // of each line
	clocks     clocks
	isOffering bool // An arbiter is handling packet or copied, whose bytes may lie in a receive ring.
	isHeldUp   bool // Config.Congested has ended the last batch.
	linesLeft  bool // Run is stopping, and handles only answers.
}

// New returns a Receiver for the lines of inbox. The caller closes the inbox,
// which then also closes the socket for requests. With Venues, it also calls Close.
func New(cfg Config, inbox *mcast.Inbox, sink arbiter.Sink) (*Receiver, error) {
	sources, err := OpenSources(cfg, inbox)
	if err != nil {
		return nil, err
	}
	cfg = sources.cfg
	r := &Receiver{Sources: sources, senders: make([]Senders, max(cfg.Lines, 1))}
	r.clocks = clocks{timestamps: cfg.Timestamps, lines: make([]LineClock, len(r.senders)), leader: &noLeader}
	r.hasClocks = !cfg.Timestamps.IsHost()
	properties := cfg.Framing.Properties()
	cfg.Arbiter.Lines = cfg.Lines
	cfg.Arbiter.Feed = properties
	cfg.Arbiter.Gap.Sources = sources.Limits()
	r.Arbiter = arbiter.New(cfg.Arbiter, sink)
	r.unitByLine = properties.Covers == feed.CoversLine && cfg.Lines > 1
	if cfg.LineCopies != nil {
		r.LineCopies = arbiter.New(arbiter.Config{Feed: feed.Raw{}.Properties()}, cfg.LineCopies)
	}
	return r, nil
}

// ErrDone is returned by a step function to end Run without an error.
var ErrDone = errors.New("the receiver is done")

// Run receives until ctx is done, a socket fails, or step returns an error. It
// calls step after each batch of packets and at each multiple of Config.StepEvery. Afterwards
// the caller closes both arbiters. Run may be called once.
func (r *Receiver) Run(ctx context.Context, step func(now moldcast.Instant) error) (err error) {
	defer context.AfterFunc(ctx, r.inbox.Kick)()
	stop := r.Start(r.Arbiter)
	defer stop()
	turn := func() (time.Duration, bool) {
		now, idle := r.work()
		socketErr := r.inbox.Err()
		stepErr := step(now) // It runs even after a failure, because it completes the last batch.
		err = cmp.Or(socketErr, stepErr)
		// The wait ends when the arbiter has work, or at the next multiple of StepEvery.
		return min(idle, r.cfg.StepEvery-time.Duration(now)%r.cfg.StepEvery), err == nil && ctx.Err() == nil
	}
	switch {
	case ctx.Err() != nil:
	case r.cfg.NeverWaits:
		r.inbox.Serve(turn)
	default:
		for idle, goesOn := turn(); goesOn; idle, goesOn = turn() {
			r.wait(idle)
		}
	}
	if err == ErrDone {
		err = nil
	} else {
		handOver := ctx.Err() != nil
		r.finish(handOver)
	}
	return err
}

// wait waits for datagrams, unless the sink has no room for those that wait already.
func (r *Receiver) wait(d time.Duration) {
	if r.isHeldUp {
		r.inbox.Pause(d)
	} else {
		r.inbox.Wait(d)
	}
}

// StepAside must precede each wait of the sink or the step; see Config.NeverWaits.
func (r *Receiver) StepAside() {
	if r.isOffering { // The Loop is about to return the memory of the datagram to the kernel.
		r.packet = r.packet.Clone()
		r.copied = r.copied.Clone()
	}
	r.inbox.StepAside()
}

// batchers are shared by all receivers, so that their memory stays in the processor's cache.
var batchers = sync.Pool{New: func() any { return new(arbiter.Batcher) }}

// work handles one batch. It returns how long the receiver may then sleep.
func (r *Receiver) work() (now moldcast.Instant, idle time.Duration) {
	now = r.cfg.Clock.Now()
	n := 0
	batcher := batchers.Get().(*arbiter.Batcher)
	for ; n < batchSize; n++ {
		r.isHeldUp = n%congestedEvery == 0 && r.cfg.Congested != nil && r.cfg.Congested(now)
		if r.isHeldUp {
			break
		}
		d := r.inbox.Pop()
		if d == nil {
			break
		}
		r.receive(now, d, batcher)
	}
	batcher.Flush(r.Arbiter, now)
	batchers.Put(batcher)
	r.RunCalls()
	now = r.cfg.Clock.Now()
	requests, next := r.Arbiter.Poll(now)
	r.Send(now, requests)
	if r.LineCopies != nil {
		_, due := r.LineCopies.Poll(now)
		next = min(next, due)
	}
	if n == batchSize { // More datagrams may be waiting.
		return now, 0
	}
	if r.isHeldUp {
		next = min(next, now.Add(congestedWait))
	}
	return now, next.Sub(now)
}

func (r *Receiver) receive(now moldcast.Instant, d *mcast.Datagram, batcher *arbiter.Batcher) {
	p := &r.packet
	p.Line = d.Line
	p.Sender = d.Src
	p.Stamp = d.Stamp
	switch {
	case d.Line == moldcast.AnswerLine:
		batcher.Flush(r.Arbiter, now)
		r.Receive(now, d)
	case r.linesLeft: // Run is stopping, and drops the datagrams of the lines.
	case d.Line < 0: // No line accepts its sender.
		r.Arbiter.Counters.WrongSession++
	default:
		if r.hasClocks {
			p.Times = r.clocks.times(now, d)
		}
		r.receiveOnLine(now, d, batcher)
	}
}

// receiveOnLine parses a datagram for both arbiters before it offers it, because it is not valid after StepAside.
func (r *Receiver) receiveOnLine(now moldcast.Instant, d *mcast.Datagram, batcher *arbiter.Batcher) {
	isCopied := r.LineCopies != nil && r.parseCopy(d) // A malformed datagram is copied too.
	err := r.cfg.Framing.Parse(d.Data, &r.packet.Packet)
	if err != nil {
		r.packet.Packet = feed.Packet{} // It may still point to an earlier datagram.
	}
	r.isOffering = true
	if isCopied {
		r.LineCopies.Offer(now, &r.copied)
	}
	if err == nil {
		r.offer(now, &r.packet, batcher)
	} else {
		r.Arbiter.Counters.Malformed++
		r.malformed = err
	}
	r.isOffering = false
}

// parseCopy reads a datagram as one of a raw feed, and reports whether it is worth keeping.
func (r *Receiver) parseCopy(d *mcast.Datagram) bool {
	p := &r.copied
	err := feed.Raw{}.Parse(d.Data, &p.Packet)
	p.Unit = uint32(d.Line + 1)
	p.Line = d.Line
	p.Stamp = d.Stamp
	p.Times = r.packet.Times
	return err == nil
}

func (r *Receiver) offer(now moldcast.Instant, p *merge.Packet, batcher *arbiter.Batcher) {
	if r.unitByLine {
		p.Unit = uint32(p.Line + 1)
	}
	r.lastPacket[p.Line] = now
	p.Resent = p.Resent || p.Unavailable // A packet that declines a request is from a retransmission group too.
	if r.Arbiter.Wants(p.Session) {
		r.senders[p.Line].note(now, p)
	}
	if r.cfg.OnPacket == nil {
		batcher.Offer(r.Arbiter, now, p)
		return
	}
	r.cfg.OnPacket(now, p) // It may look at the arbiter, which must therefore have got all earlier packets.
	r.Arbiter.Offer(now, p)
}

// finish is the orderly stop of Run. It stores what the kernel has already received, and repairs the last gaps. Otherwise
// every stop on a lossy line would leave holes. With handOver, it also leaves the sockets to the next process. A receiver
// that fails alone must not do that, because it may share its sockets with others.
func (r *Receiver) finish(handOver bool) {
	// First read until no line has delivered a packet for stopQuiet.
	last, since := r.lastPacket, r.cfg.Clock.Now()
	r.workUntil(stopRead, func(now moldcast.Instant) bool {
		if last != r.lastPacket {
			last, since = r.lastPacket, now
		}
		return now.Sub(since) >= stopQuiet && r.inbox.Idle()
	})
	// Until the next process reads, only the kernel buffers packets, and it holds far less than the inbox. So a sink that can
	// be congested catches up first.
	if handOver && r.cfg.Congested != nil {
		r.workUntil(stopCatchUp, func(now moldcast.Instant) bool {
			r.LeavesBacklog = r.cfg.Congested(now) || r.inbox.IsBehind()
			return !r.LeavesBacklog
		})
		r.workUntil(stopQuiet, func(moldcast.Instant) bool { return r.inbox.Idle() }) // A few datagrams are no backlog.
		r.LeavesBacklog = r.LeavesBacklog && !r.inbox.Idle()
	}
	// This has no time limit, because the next process cannot receive what this one has read.
	for handOver && !r.inbox.HandOver() {
		_, idle := r.work()
		r.wait(min(idle, time.Millisecond))
	}
	r.linesLeft = true
	r.workUntil(stopRepair, func(moldcast.Instant) bool { return !r.Arbiter.Busy() })
}

// workUntil works until done returns true, or for the time limit. One round counts for at most a tenth of the limit. So a
// pause of the whole machine, in which no socket could be read, does not use it up.
func (r *Receiver) workUntil(limit time.Duration, done func(now moldcast.Instant) bool) {
	before := r.cfg.Clock.Now()
	for spent := time.Duration(0); spent < limit; {
		now, idle := r.work()
		if done(now) {
			return
		}
		r.wait(min(idle, time.Millisecond))
		spent += min(now.Sub(before), limit/10)
		before = now
	}
}

// LastPacket is when a line last delivered a valid packet, or 0.
func (r *Receiver) LastPacket(line int) moldcast.Instant { return r.lastPacket[line] }

// Malformed returns why the last malformed datagram of a line was refused, or nil.
func (r *Receiver) Malformed() error { return r.malformed }

// Counters returns the counters of the arbiter together with those of the sockets.
func (r *Receiver) Counters() merge.Counters {
	c, sockets := r.Arbiter.Counters, r.inbox.Counters()
	c.Add(r.counters)
	for _, v := range r.Venues() {
		c.NaksSent += v.Requests
	}
	c.QueueDropped += sockets.QueueDropped
	c.KernelDropped += sockets.KernelDropped
	c.Malformed += sockets.Invalid
	return c
}
