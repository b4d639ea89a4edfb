// Package publisher runs a moldcast.Sender on a socket. It paces the messages,
// sends heartbeats and ends the session, optionally after a quorum of archives
// holds it. A request server reads the sender's ring through Bounds and Append.
package publisher

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	warnEvery  = 10 * time.Second
	readAhead  = 256                   // messages of a live input
	batchBytes = 16 << 10              // a larger batch is sent at once
	stopGap    = 50 * time.Millisecond // between the Ends of Session of a stopped publisher
)

// MinRate and MaxRate limit Config.Rate, in messages per second.
const MinRate, MaxRate = 1e-3, 1e9

// Input provides the messages in order.
type Input interface {
	// Next returns a message that is valid until the next call, or io.EOF.
	Next() ([]byte, error)
}

// Config configures a Publisher.
type Config struct {
	Sender moldcast.SenderConfig
	Out    mcast.Socket  // dialled to the group
	Impair impair.Config // for data packets; Jitter is not supported
	Rate   float64       // messages per second; 0 is no limit
	Live   bool          // the Input may block, so messages do not wait for a full packet
	Linger time.Duration // how long End of Session is repeated
	Log    *slog.Logger  // nil: silent

	Quorum      *quorum.Quorum // optional; the Publisher owns it
	Acks        mcast.Socket   // receives the acknowledgements for Quorum
	Gate        bool           // End of Session waits until the quorum holds everything
	GateTimeout time.Duration  // time without progress before ErrGateLost; 0: unlimited
}

// Stats are the totals of a Publisher.
type Stats struct {
	moldcast.SenderStats
	Impair     impair.Counters
	Dropped    uint64        // packets that the system refused
	Publishing time.Duration // of Run, without Linger
}

// Publisher publishes one session. Its methods are safe for concurrent use.
type Publisher struct {
	cfg   Config
	clock mcast.Clock

	mu      sync.Mutex // also guards cfg.Quorum; never held during I/O
	sender  *moldcast.Sender
	line    *impair.Line
	stats   Stats
	waiting bool // for the quorum

	// Run owns the rest.
	timer         *time.Timer
	packet, arena []byte
	batch         [][]byte // in arena
	dropWarning   rate.Sometimes
}

// New checks the configuration and returns a Publisher.
func New(c Config) (*Publisher, error) {
	sender, senderErr := moldcast.NewSender(c.Sender)
	line, lineErr := impair.New(c.Impair)
	switch {
	case senderErr != nil || lineErr != nil:
		return nil, errors.Join(senderErr, lineErr)
	case c.Out == nil || c.Impair.Jitter != 0:
		return nil, errors.New("a publisher needs a socket, and cannot delay packets")
	case !(c.Rate == 0 || c.Rate >= MinRate && c.Rate <= MaxRate):
		return nil, fmt.Errorf("rate %v: want 0, or 0.001..1e9 messages per second", c.Rate)
	case (c.Quorum == nil) != (c.Acks == nil) || c.Gate && c.Quorum == nil:
		return nil, errors.New("a gate needs a quorum, and a quorum needs a socket")
	}
	c.Sender = sender.Config()
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Publisher{cfg: c, clock: mcast.NewClock(), sender: sender, line: line,
		timer: time.NewTimer(0), dropWarning: rate.Sometimes{Interval: warnEvery}}, nil
}

// Bounds returns the oldest message in the ring, and one past the last one sent.
func (p *Publisher) Bounds() (first, head moldcast.Seq) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sender.Kept().First, p.sender.Sent()
}

// Append copies messages from the ring; see moldcast.Sender.Append.
func (p *Publisher) Append(dst []byte, first moldcast.Seq, count, size int) (out []byte, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sender.Append(dst, first, count, size)
}

// Stats returns the totals so far.
func (p *Publisher) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.SenderStats, p.stats.Impair = p.sender.Stats(), p.line.Counters()
	return p.stats
}

func (p *Publisher) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// Run publishes the input, ends the session, lingers, and closes the sockets. It also
// ends the session if the input fails, or if ctx is cancelled, which is no error. After
// ErrGate or ErrGateLost the session has not ended. Call Run only once.
func (p *Publisher) Run(ctx context.Context, in Input) error {
	defer p.cfg.Out.Close()
	if p.cfg.Acks != nil {
		var reader sync.WaitGroup
		reader.Go(p.receiveAcks)
		defer reader.Wait()
		defer p.cfg.Acks.Close()
	}
	began := time.Now()
	p.flush() // The first heartbeat announces the first sequence.
	err := p.publish(ctx, in)
	if errors.Is(err, io.EOF) || err == ctx.Err() {
		err = nil
	} else {
		p.cfg.Log.Warn("publishing failed, so the session ends early", "err", err)
	}
	p.flush()
	gateErr := p.waitForQuorum(ctx)
	p.locked(func() { p.stats.Publishing = time.Since(began) })
	if gateErr != nil {
		return errors.Join(gateErr, err)
	}
	p.locked(p.sender.Finish)
	p.flush()
	if ctx.Err() != nil {
		for range 2 { // A single End of Session could be lost.
			time.Sleep(stopGap)
			p.locked(p.sender.Finish)
			p.flush()
		}
	} else if err == nil || p.Stats().Messages > 0 {
		p.idle(ctx, p.clock.Now()+moldcast.Instant(p.cfg.Linger), nil)
	}
	return err
}

// message is a result of Input.Next.
type message struct {
	data []byte
	err  error
}

// readLive copies the input to out, until it has passed on an error or ctx is done.
func readLive(ctx context.Context, in Input, out chan<- message) {
	buffers := make([][]byte, cap(out)+2) // Each end of the channel holds one more.
	for i := 0; ; i = (i + 1) % len(buffers) {
		data, err := in.Next()
		buffers[i] = append(buffers[i][:0], data...)
		select {
		case out <- message{buffers[i], err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// publish paces the messages until the first error of the input, ctx or the sender.
func (p *Publisher) publish(ctx context.Context, in Input) error {
	live := make(chan message, readAhead)
	if p.cfg.Live {
		reading, stop := context.WithCancel(ctx)
		defer stop()
		go readLive(reading, in, live)
	}
	now := p.clock.Now()
	for start, count := now, 0.0; ; count++ {
		var m message
		var offset moldcast.Instant
		if p.cfg.Rate > 0 {
			offset = moldcast.Instant(count * 1e9 / p.cfg.Rate)
		}
		switch {
		case !p.cfg.Live:
			m.data, m.err = in.Next()
		case len(live) > 0:
			m = <-live
		default:
			m = p.idle(ctx, moldcast.Never, live)
			start = max(start, p.clock.Now()-offset) // A pause of the input causes no burst.
		}
		if m.err == nil && start+offset > now {
			p.idle(ctx, start+offset, nil)
			now = p.clock.Now()
		}
		if m.err != nil {
			return m.err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := p.add(now, m.data); err != nil {
			return fmt.Errorf("message %d: %w", p.sender.Published(), err)
		}
		if len(p.batch) >= mcast.BatchSize || len(p.arena) >= batchBytes {
			p.send()
			now = p.clock.Now()
		}
	}
}

// add publishes one message, and moves full packets to the batch.
func (p *Publisher) add(now moldcast.Instant, data []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.sender.Publish(data)
	if p.sender.Published()-p.sender.Sent() == moldcast.Seq(p.cfg.Sender.Ring) {
		p.sender.Flush() // The ring is smaller than a packet.
	}
	if next := p.sender.Published(); p.cfg.Impair.Script.NextCut(next-1) == next {
		p.sender.Flush()
	}
	p.collect(now)
	return err
}

// collect moves the ready packets to the batch. The caller holds the mutex.
func (p *Publisher) collect(now moldcast.Instant) {
	for more := true; more; {
		first := p.sender.Sent()
		p.packet, more = p.sender.Next(now, p.packet[:0])
		if more {
			p.line.OfferMessages(now, moldcast.Range{First: first, Next: p.sender.Sent()}, p.packet, p.enqueue)
		}
	}
}

func (p *Publisher) enqueue(packet []byte) {
	p.arena = append(p.arena, packet...)
	p.batch = append(p.batch, p.arena[len(p.arena)-len(packet):])
}

// flush sends all published messages, and a heartbeat or End of Session if due.
func (p *Publisher) flush() {
	now := p.clock.Now()
	p.mu.Lock()
	p.sender.Flush()
	p.collect(now)
	if control, due := p.sender.Poll(now, p.packet[:0]); due {
		p.line.Flush(p.enqueue) // Otherwise the reordered packets would look lost.
		p.enqueue(control)
	}
	p.mu.Unlock()
	p.send()
}

// send empties the batch. Receivers can request what the system refuses.
func (p *Publisher) send() {
	if n, err := p.cfg.Out.Send(p.batch); n < len(p.batch) {
		p.locked(func() { p.stats.Dropped += uint64(len(p.batch) - n) })
		p.dropWarning.Do(func() { p.cfg.Log.Warn("packets could not be sent", "total", p.Stats().Dropped, "err", err) })
	}
	p.arena, p.batch = p.arena[:0], p.batch[:0]
}

// idle sends heartbeats until a time, the end of ctx, or a live message.
func (p *Publisher) idle(ctx context.Context, until moldcast.Instant, live <-chan message) message {
	for p.clock.Now() < until && ctx.Err() == nil {
		p.flush()
		p.timer.Reset(time.Duration(min(until, p.sender.Deadline()) - p.clock.Now()))
		select {
		case m := <-live:
			return m
		case <-p.timer.C:
		case <-ctx.Done():
		}
	}
	return message{}
}
