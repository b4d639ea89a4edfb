// Package listener receives one MoldUDP64 session in your own Go program. It delivers each
// message once and in order, requests what the network has lost, and reports what stays lost.
//
// Its API is stable within version 1, except for [Advanced]. It works on Linux, with IPv4.
package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// proofLimit is the longest wait, after the last message, for answers that rule out a possible restart. Without it, new
// gaps could keep the arbiter busy for good after Config.Count is reached.
const proofLimit = 15 * time.Second

// ErrUnverified means that no number was missing, but that the messages may be from before and
// after a restart of the sender. A request server that holds both sides rules that out.
// Run also returns it after strays, which are messages of the session that fit neither a gap nor the delivered messages.
var ErrUnverified = errors.New("the sender may have restarted within the delivered messages")

// Further errors of Run. Test them with errors.Is.
var (
	ErrTimeout = errors.New("no packet arrived")    // see Config.Timeout
	ErrRestart = errors.New("the sender restarted") // It uses the numbers again, for other messages.

	// ErrReplaced means that the sender has continued with another session, Summary.Successor, and has not ended ours.
	// That takes 3 s to show, or 10 s if the new one has only heartbeats, or ours still has.
	// With Config.Session, the heartbeats of that session keep it alive.
	ErrReplaced = errors.New("another session has taken over")

	// ErrAmbiguous means that several sessions send only heartbeats or ends, so no message shows which one is in use. If one
	// of them was alone at first, its messages may have been delivered. Set Config.Session.
	ErrAmbiguous = errors.New("the session in use is unknown")
)

// errDeliveryFailed stops the receiver when Listener.err is set. That may be an application's error, which cannot be compared.
var errDeliveryFailed = errors.New("the delivery has failed")

const outdatedPackets = "heartbeats or ends with earlier numbers; the sender has restarted, or only its former site is left"

// A Message is one numbered message of the session.
type Message struct {
	Seq     uint64    // from 1
	Arrival time.Time // of its packet, or of the answer that has repaired it
	Data    []byte    // is valid only during the call; copy it to keep it
}

// A Loss is a range of messages that are never delivered. Both ends are inclusive.
// Without Config.OnLoss, it is the error of Run.
type Loss struct{ First, Last uint64 }

// Error names the range.
func (l Loss) Error() string { return fmt.Sprintf("the messages %d..%d are lost", l.First, l.Last) }

// A Listener receives one session. It uses the same line arbitration and gap fill as a capture, but passes the messages to
// the callbacks of its Config instead of an archive. Open it, and then call Run once.
type Listener struct {
	cfg      Config
	receiver *receiver.Receiver
	inbox    *mcast.Inbox
	clock    mcast.Clock
	sources  receiver.Config // names the sources of repairs: request servers and peers

	hasSources bool // of repairs
	isNamed    bool // Config.Session has selected the session.

	// Tests use smaller values for these.
	bufferLimit int // bytes; see buffer.go
	recent      int // messages; see fingerprints

	isUsed   atomic.Bool // by Run or Close; the first of them closes the inbox
	isClosed atomic.Bool

	// Run owns the rest. sessions.go explains the first group.
	sessions     []*activity       // what the lines have carried
	lastNoted    moldcast.Instant  // the newest instant in sessions
	resumedAt    moldcast.Instant  // when a packet of any session last followed a possible outage
	session      *moldcast.Session // nil until it is known
	take         *delivery         // the run of the sender that is delivered; nil before the first packet
	hasBegun     bool              // A message has arrived or a snapshot is being fetched, so session and take are final.
	isUndecided  bool              // The heartbeats do not show yet which session is in use.
	hasRestarted bool              // Another take has replaced l.take.

	totals Summary // without the counters of the receiver
	err    error   // ends the delivery; it is receiver.ErrDone after Config.Count
	began  moldcast.Instant
	doneAt moldcast.Instant // when the last wanted message was delivered, or 0

	received    uint64           // the count of stored messages at lastMessage
	lastMessage moldcast.Instant // when a line or a source of repairs last supplied a new message

	warned       bool // about the current silence
	stuckWarning sync.Once
	lossWarning  rate.Sometimes
	strayWarning rate.Sometimes
}

// Open joins the group. From then on, packets are buffered for Run. Call Run or Close afterwards.
func Open(c Config) (*Listener, error) {
	inbox, err := c.openLines()
	if err != nil {
		return nil, err
	}
	l, err := newListener(c, inbox)
	if err != nil {
		inbox.Close()
		return nil, err
	}
	return l, nil
}

func newListener(c Config, inbox *mcast.Inbox) (*Listener, error) {
	sources, err := c.receiver()
	if err != nil {
		return nil, err
	}
	if c.OnMessage == nil && c.Advanced.OnPiece == nil {
		return nil, errors.New("a listener needs the function OnMessage")
	}
	if min(c.GapTimeout, c.Timeout) < 0 || c.BufferBytes < 0 {
		return nil, errors.New("a listener cannot have a negative GapTimeout, Timeout or BufferBytes")
	}
	c.Log = sources.Log
	l := &Listener{cfg: c, inbox: inbox, clock: sources.Clock, sources: sources}
	l.lossWarning = rate.Sometimes{First: 20, Interval: 10 * time.Second}
	l.strayWarning = rate.Sometimes{Interval: 10 * time.Second}
	l.bufferLimit = min(cmp.Or(c.BufferBytes, defaultBufferBytes), math.MaxInt-reserveBytes) + reserveBytes
	l.recent = recentMessages
	l.isNamed = len(sources.Arbiter.Sessions) == 1
	l.isUndecided = !l.isNamed
	if l.isNamed {
		l.session = &sources.Arbiter.Sessions[0]
	}
	sources.OnPacket = l.notePacket
	l.receiver, err = receiver.New(sources, inbox, sink{l})
	if err != nil {
		return nil, err
	}
	l.hasSources = len(l.receiver.Limits()) > 0
	return l, nil
}

// Addr returns Config.Group, with the port that the kernel has selected for port 0.
func (l *Listener) Addr() string { return l.inbox.Line(0).Addr.String() }

// Close closes the sockets, or makes a running Run do so and return net.ErrClosed.
// Any goroutine may call it, also more than once.
func (l *Listener) Close() error {
	l.isClosed.Store(true)
	if l.isUsed.Swap(true) {
		return nil
	}
	return l.inbox.Close()
}

// Run delivers the session, and closes the sockets. It returns nil only if each message up to
// End of Session or Config.Count was passed to OnMessage or OnLoss. Otherwise it returns a [Loss],
// the error of a callback or of ctx, or another error such as [ErrRestart] or [ErrReplaced]. If all was
// delivered without a loss, but a restart is possible, or if a stray was not delivered, it returns [ErrUnverified].
//
// An End of Session counts when no message has followed it for 1.25 s.
// When ctx is done, all that has arrived is still delivered, and the open gaps count as lost. Close stops at once.
func (l *Listener) Run(ctx context.Context) error {
	if l.isUsed.Swap(true) {
		return net.ErrClosed
	}
	defer l.inbox.Close()
	err := l.receive(ctx)
	l.receiver.Arbiter.Close(l.clock.Now())
	l.flush()
	if l.totals.Doubts > 0 {
		l.cfg.Log.Warn("no server could confirm that all messages are of one take", "unchecked_joins", l.totals.Doubts)
	}
	switch {
	case err == errDeliveryFailed:
		return l.err
	case err != nil && l.hasFailed(): // The messages that had waited behind a gap could not all be delivered.
		return fmt.Errorf("%w; %w", err, l.err)
	case errors.Is(err, ErrRestart): // Only now is it known how far the delivery has come.
		return fmt.Errorf("%w; the delivery has ended before message %d", err, l.take.next)
	case err != nil:
		return err
	case l.hasFailed():
		return l.err
	case l.take != nil && l.take.paused: // It still waits for Advanced.Snapshot.
		return errors.New("no snapshot has arrived, so nothing was delivered")
	case l.doneAt == 0: // The run was stopped before the last message.
		return ctx.Err()
	case l.totals.Doubts > 0 && l.totals.Lost == 0, l.receiver.Arbiter.Counters.Strays > 0:
		return ErrUnverified
	}
	return nil
}

func (l *Listener) receive(ctx context.Context) error {
	l.began = l.clock.Now()
	var peers sync.WaitGroup
	defer peers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if len(l.sources.Peers.Addrs) > 0 {
		peers.Go(func() { l.usePeers(ctx) })
	}
	return l.receiver.Run(ctx, l.step)
}

// fail ends the delivery with err, unless that is nil or the delivery has ended already.
func (l *Listener) fail(err error) {
	if l.err == nil {
		l.err = err
	}
}

// flush calls Config.Flush. Its error replaces a successful end, because the last messages may not have reached their
// destination.
func (l *Listener) flush() {
	if l.cfg.Flush == nil {
		return
	}
	if err := l.cfg.Flush(); err != nil && !l.hasFailed() {
		l.err = err
	}
}

func (l *Listener) hasFailed() bool { return l.err != nil && l.err != receiver.ErrDone }

// step runs after each batch of packets. It gives up hopeless gaps, and returns an error when Run must end.
func (l *Listener) step(now moldcast.Instant) error {
	if l.isClosed.Load() {
		l.fail(net.ErrClosed)
	}
	if l.err == nil {
		if err := l.watch(now); err != nil {
			return err
		}
	}
	d := l.take
	isDelivering := d != nil && !d.paused && !l.isUndecided
	if isDelivering && l.err == nil {
		l.reviewGaps(now)
		d.deliverBacklog(backlogPerStep)
	}
	l.flush()
	switch {
	case l.err == receiver.ErrDone:
		return l.awaitProofs(now)
	case l.err != nil:
		return errDeliveryFailed
	case !isDelivering:
		return nil
	case d.hasBacklog():
		l.inbox.Kick() // The next step must not wait for a packet.
		return nil
	case !d.hasReachedEnd():
		return nil
	case d.first > d.end: // The first wanted message lies behind the End of Session.
		return fmt.Errorf("session %v ended with message %d, so it has no message %d", *l.session, d.end-1, d.first)
	}
	return l.awaitProofs(now)
}

// watch returns an error if the session does not continue. What has arrived of it is still delivered afterwards.
func (l *Listener) watch(now moldcast.Instant) error {
	if l.hasRestarted {
		return fmt.Errorf("%w session %v", ErrRestart, *l.session)
	}
	if err := l.reviewSessions(now); err != nil {
		return err
	}
	l.warnOfSilence(now)
	if !l.timedOut(now) {
		return nil
	}
	if l.isStuck() {
		return fmt.Errorf("%w with messages on %v for %v; the heartbeats of session %v announce the messages %v, which nothing has supplied",
			ErrTimeout, l.Addr(), l.cfg.Timeout, *l.session, l.take.expired.Bounds())
	}
	if l.hasOnlyOutdated() {
		return fmt.Errorf("%w for session %v on %v for %v, except %s", ErrTimeout, *l.session, l.Addr(), l.cfg.Timeout, outdatedPackets)
	}
	if others := l.otherSessions(); len(others) > 0 && l.session != nil {
		return fmt.Errorf("%w for session %v on %v for %v; the lines have carried the other sessions %v", ErrTimeout, *l.session, l.Addr(), l.cfg.Timeout, others)
	} else if len(others) > 0 {
		return fmt.Errorf("%w on %v for %v, except the End of Session of %v; to fetch such a session, select it by its name", ErrTimeout, l.Addr(), l.cfg.Timeout, others)
	}
	return fmt.Errorf("%w on %v for %v (packets of other senders: %d)", ErrTimeout, l.Addr(), l.cfg.Timeout, l.receiver.Arbiter.Counters.WrongSession)
}

// awaitProofs ends Run after the last message. It delays that while a request may still rule out a possible restart.
func (l *Listener) awaitProofs(now moldcast.Instant) error {
	if l.doneAt == 0 {
		l.doneAt = now
	}
	mayWait := !l.cfg.Advanced.SkipsProofs && now.Sub(l.doneAt) < proofLimit
	// Doubts counts the possible restarts. A busy arbiter still has requests or decisions open.
	if mayWait && l.totals.Doubts > 0 && l.receiver.Arbiter.Busy() {
		return nil
	}
	return receiver.ErrDone
}

// timedOut reports whether Config.Timeout has passed without a packet or a new message. The inbox must be empty too, because
// after a pause of this process, packets may still wait in it.
func (l *Listener) timedOut(now moldcast.Instant) bool {
	if n := l.receiver.Arbiter.Counters.Messages; n != l.received {
		l.received = n
		l.lastMessage = now
	}
	last := max(l.began, l.lastMessage)
	if !l.isStuck() {
		last = max(last, l.lastPacket())
	}
	if l.cfg.Timeout <= 0 || now.Sub(last) < l.cfg.Timeout {
		return false
	}
	// After an End of Session, confirmed or not, silence is expected. The timeouts of the last gaps then limit the wait.
	ended := l.take != nil && l.take.end != 0 || l.receiver.Arbiter.Ending()
	hasBacklog := l.take != nil && l.take.hasBacklog()
	isAmbiguous := l.isUndecided && len(l.sessions) > 1 // The end may be that of yesterday's session.
	return (!ended || isAmbiguous) && !hasBacklog && l.inbox.Idle()
}

// isSilent reports whether the lines have missed three heartbeats, although the session has not announced its end.
func (l *Listener) isSilent(now moldcast.Instant) bool {
	return now.Sub(max(l.lastPacket(), l.began)) > l.receiver.Arbiter.Silence() && !l.receiver.Arbiter.Ending()
}

// isStuck reports whether heartbeats announce messages that no source has supplied in time, and no message has arrived at all.
// reviewGaps does not report those as lost, so the heartbeats must not count as a sign that all is well.
func (l *Listener) isStuck() bool {
	return l.take != nil && l.take.isEmpty() && l.take.expired.Len() > 0
}

// warnOfSilence warns once for each silence, and once if only heartbeats arrive although messages are missing.
func (l *Listener) warnOfSilence(now moldcast.Instant) {
	if l.isStuck() {
		l.stuckWarning.Do(func() {
			l.cfg.Log.Warn("heartbeats announce messages that nothing has supplied; they count as lost when a later message or the end arrives",
				"session", l.session, "range", l.take.expired.Bounds())
		})
	}
	wasSilent := l.warned
	l.warned = l.isSilent(now) && (wasSilent || l.inbox.Idle()) // With a slow application, packets may only be waiting.
	switch {
	case wasSilent || !l.warned:
	case l.hasOnlyOutdated():
		l.cfg.Log.Warn("no packets, except "+outdatedPackets, "session", l.session)
	case len(l.sessions) > 0 && l.lastPacket() == 0:
		l.cfg.Log.Warn("packets arrive, but none is of the wanted session", "session", l.session, "others", l.otherSessions())
	case len(l.sessions) == 0 && l.receiver.Malformed() != nil:
		l.cfg.Log.Warn("packets arrive, but none is MoldUDP64; another feed needs `moldtape replay --as moldudp64`", "why", l.receiver.Malformed())
	default:
		line := l.inbox.Line(0)
		l.cfg.Log.Warn("no packets", "group", line.Addr, "interface", line.Interface, "session", l.session, "check", l.inbox.Diagnose(0))
	}
}

// arbiterTake returns what the arbiter knows about the delivered take, or nil if there is none.
func (l *Listener) arbiterTake() *merge.Take {
	for t := range l.receiver.Arbiter.Takes {
		if t.Writer == l.take {
			return t
		}
	}
	return nil
}

// forgetDelivered stops the requests for lost messages that the delivery has already passed. It returns arbiterTake.
func (l *Listener) forgetDelivered() *merge.Take {
	t := l.arbiterTake()
	if t != nil {
		t.Forget(l.take.next)
	}
	return t
}
