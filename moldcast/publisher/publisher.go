// Package publisher sends one MoldUDP64 session from your own Go program. It packs and paces
// the messages, sends heartbeats, answers requests for the newest ones, and ends the session.
//
// MoldUDP64 has no flow control, so the sender never waits for a receiver. By default it sends as fast as it can, and keeps only
// the newest 65,536 messages, which may be less than a tenth of a second. A receiver that falls further behind loses messages.
// Its requests are then counted in Summary.TooLate, and logged at most every 10 s. Two settings help: a larger Config.Ring
// keeps more messages, and Config.Rate limits the speed.
//
// Its API is stable within version 1, except for [Advanced] and its results. It works on Linux, with IPv4.
package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/late"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	warnEvery  = 10 * time.Second
	readAhead  = 256                   // the most messages that are read ahead from an input that may block
	batchBytes = 16 << 10              // a larger batch is sent at once
	stopGap    = 50 * time.Millisecond // between the repeated Ends of Session after a stop
)

// MinRate and MaxRate limit Config.Rate, in messages per second.
const MinRate, MaxRate = 1e-3, 1e9

// Input provides the messages in order.
type Input interface {
	// Next returns a message of at most 65,485 bytes that is valid until the next call, or io.EOF.
	Next() ([]byte, error)
}

// FromChannel returns an Input that ends when the channel is closed. Do not change a message after sending it.
func FromChannel(messages <-chan []byte) Input { return channelInput(messages) }

type channelInput <-chan []byte

func (c channelInput) Next() ([]byte, error) {
	data, isOpen := <-c
	if !isOpen {
		return nil, io.EOF
	}
	return data, nil
}

// A Publisher publishes one session. Open it, and then call Run once. Its methods are safe for concurrent use.
//
// Run packs the messages with a moldcast.Sender, and sends the packets in batches. Two more goroutines answer requests
// from the sender's ring and receive the acknowledgements of archives, if those are configured.
type Publisher struct {
	cfg     Config
	session moldcast.Session
	clock   mcast.Clock
	late    *late.Reporter
	lossLog *slog.Logger // for the warnings that must not be dropped; see Config.Log

	out            mcast.Socket
	requests, acks mcast.Socket   // may be nil
	sockets        []mcast.Socket // all that are open
	isUsed         atomic.Bool    // by Run or Close; the first of them closes the sockets
	closed         context.Context
	close          context.CancelFunc

	mu     sync.Mutex // never held during I/O
	sender *moldcast.Sender
	line   *impair.Line   // loses or reorders packets on purpose; see Advanced.Impair
	quorum *quorum.Quorum // may be nil
	totals Summary        // without the counters that sender, line and quorum keep

	// Run owns the rest.
	timer         *time.Timer
	packet, arena []byte
	batch         [][]byte // the packets of the next send; their bytes are in arena
	sendErr       error    // set while the newest packets could not be sent
	dropWarning   rate.Sometimes
}

func (p *Publisher) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// Run publishes the input, ends the session, lingers, and closes the sockets. If the input fails or ctx
// is done before its end, Run returns that error and sends no End of Session; see Config.AlwaysEnd.
// It also fails if the system refuses the last End of Session. Summary.NotSent counts earlier refusals.
// A stop during Config.Linger is no error. A second call returns net.ErrClosed.
func (p *Publisher) Run(ctx context.Context, in Input) error {
	if p.isUsed.Swap(true) {
		return net.ErrClosed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.closed, cancel)()
	var readers sync.WaitGroup
	defer readers.Wait()
	defer p.closeSockets()
	if p.requests != nil {
		readers.Go(p.answerRequests)
	}
	if p.acks != nil {
		readers.Go(p.receiveAcks)
	}
	return p.runSession(ctx, in)
}

// Close closes the sockets, or stops a running Run as its context would. It may be called more than once.
func (p *Publisher) Close() error {
	p.close()
	if !p.isUsed.Swap(true) {
		p.closeSockets()
	}
	return nil
}

func (p *Publisher) closeSockets() {
	for _, socket := range p.sockets {
		socket.Close()
	}
}

// runSession publishes the input, waits for the archives if Advanced.Gate is set, sends End of Session, and lingers.
func (p *Publisher) runSession(ctx context.Context, in Input) error {
	began := time.Now()
	p.flush() // The first heartbeat announces the first sequence.
	err := p.publish(ctx, in)
	p.flush()
	if !errors.Is(err, io.EOF) && !p.cfg.AlwaysEnd {
		return err
	}
	stopErr := ctx.Err()                          // A later stop only shortens the lingering.
	if errors.Is(err, io.EOF) || err == stopErr { // Neither the end of the input nor a stop is a failure to warn of.
		err = nil
	} else {
		p.cfg.Log.Warn("publishing failed, so the session ends early", "err", err)
	}
	gateErr := p.waitForQuorum(ctx)
	p.locked(func() { p.totals.Elapsed = time.Since(began).Seconds() })
	if gateErr != nil {
		return errors.Join(gateErr, err)
	}
	p.locked(p.sender.Finish)
	p.flush()
	if ctx.Err() != nil {
		for range 2 { // A stop leaves no time to linger, but a single End of Session could be lost.
			time.Sleep(stopGap)
			p.locked(p.sender.Finish)
			p.flush()
		}
	} else if err == nil || p.Summary().Messages > 0 { // After a failure before the first message, nobody can request anything.
		p.idle(ctx, p.clock.Now().Add(max(p.cfg.Linger, 0)), nil)
	}
	return cmp.Or(err, p.sendErr, stopErr)
}

// message is a result of Input.Next.
type message struct {
	data []byte
	err  error
}

// readLive copies the input to out, until it has passed on an error or ctx is done. It runs on its own goroutine, so that
// heartbeats continue while Input.Next blocks.
func readLive(ctx context.Context, in Input, out chan<- message) {
	buffers := make([][]byte, cap(out)+2) // Besides those in the channel, one is being filled and one is being published.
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
	if !p.cfg.FullPackets {
		reading, stop := context.WithCancel(ctx)
		defer stop()
		go readLive(reading, in, live)
	}
	now := p.clock.Now()
	for start, count := now, 0.0; ; count++ {
		var m message
		var offset moldcast.Instant // Config.Rate makes this message due at start+offset.
		if p.cfg.Rate > 0 {
			offset = moldcast.Instant(count * 1e9 / p.cfg.Rate)
		}
		switch {
		case p.cfg.FullPackets:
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
	if p.sender.Published()-p.sender.Sent() == moldcast.Seq(p.cfg.Ring) {
		p.sender.Flush() // The ring is full before the packet is, and the sender would refuse the next message.
	}
	// A scripted fault must affect exactly its messages, so a packet ends where such a fault begins or ends.
	if next := p.sender.Published(); p.cfg.Advanced.Impair.Script.NextCut(next-1) == next {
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
	if len(p.batch) == 0 {
		return
	}
	p.sendErr = nil
	if n, err := p.out.Send(p.batch); err != nil {
		p.sendErr = fmt.Errorf("the last packets could not be sent to %s: %w", p.cfg.Group, err)
		p.locked(func() { p.totals.NotSent += uint64(len(p.batch) - n) })
		p.dropWarning.Do(func() { p.cfg.Log.Warn("packets could not be sent", "total", p.totals.NotSent, "err", err) })
	}
	p.arena, p.batch = p.arena[:0], p.batch[:0]
}

// idle sends all published messages, and then heartbeats. It returns at the instant until, at the end of ctx, or with the next
// message from live. live is nil if the caller waits for no message.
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
