// Package listener delivers one MoldUDP64 session to an application: each message
// once, and in order. A [Listener] is the sink of a receiver, which repairs the gaps.
//
// A listener that starts late can begin with a [Snapshot] from a peer. While its line
// is silent, it follows the peers. So it also receives a session that has ended.
package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/google/btree"
	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// DefaultBufferBytes is the default of Delivery.BufferBytes.
const DefaultBufferBytes = 64 << 20

const (
	recentBytes = 4 << 20 // of each ring that duplicates are compared with
	pieceCost   = 96      // bytes of memory of a buffered piece beside its messages

	proofLimit = 15 * time.Second // After Delivery.Count, new gaps could keep the arbiter busy.
)

// Delivery says how a Listener passes messages to an application. The functions
// run on the goroutine of Run. An error ends Run, which returns nil for receiver.ErrDone.
type Delivery struct {
	Messages func(moldcast.Piece) error // The piece is valid during the call.
	Flush    func() error               // follows each batch; may be nil

	// Unordered delivers messages on arrival. Otherwise they wait in a buffer for
	// their predecessors. Those that do not fit are requested again later.
	Unordered   bool
	BufferBytes int

	// Snapshot receives the state that delivery begins with. It may be nil.
	Snapshot Snapshot

	// Count ends Run after this many delivered messages. 0 is no limit.
	Count uint64

	// Timeout makes Run fail after this time without a packet or a new message. 0 is never.
	Timeout time.Duration

	// Proves waits after the last message until the possible restarts are ruled out.
	Proves bool
}

// Listener is a Receiver that delivers each message of one take once. It has
// one line, and takes the first session that arrives.
type Listener struct {
	*receiver.Receiver
	SnapshotSeq      moldcast.Seq // where delivery began after a snapshot, or 0
	SnapshotRestarts uint64       // snapshots that did not connect to the stream

	cfg      receiver.Config
	inbox    *mcast.Inbox
	delivery Delivery
	session  *moldcast.Session // nil until it is known
	take     *delivered        // nil before the first packet
	err      error
	began    moldcast.Instant
	warned   bool // about the current silence

	delivered   uint64           // messages
	received    uint64           // messages up to lastMessage
	lastMessage moldcast.Instant // from the line or a source of repairs

	doubts       int              // that no proof has ended
	doneAt       moldcast.Instant // when the last message was delivered
	wrongSession sync.Once
}

// New is like receiver.New, with a Delivery in the place of the sink.
func New(cfg receiver.Config, inbox *mcast.Inbox, d Delivery) (l *Listener, err error) {
	d.BufferBytes = cmp.Or(d.BufferBytes, DefaultBufferBytes)
	cfg.EnsureDefaults()
	l = &Listener{inbox: inbox, delivery: d}
	if len(cfg.Arbiter.Sessions) == 1 {
		l.session = &cfg.Arbiter.Sessions[0]
	}
	cfg.Arbiter.Gap.OldestFirst = !d.Unordered
	cfg.Arbiter.KeepOpen = true
	l.cfg = cfg
	l.Receiver, err = receiver.New(cfg, inbox, l)
	return l, err
}

// Run delivers until the session has ended or ctx is done. It fails if the
// sender restarts, or if the session ends before the first wanted message.
func (l *Listener) Run(ctx context.Context) error {
	l.began = l.cfg.Clock.Now()
	var peers sync.WaitGroup
	defer peers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if len(l.cfg.Peers.Addrs) > 0 {
		peers.Go(func() { l.usePeers(ctx) })
	}
	err := l.Receiver.Run(ctx, l.step)
	l.Arbiter.Close(l.cfg.Clock.Now())
	if l.doubts > 0 {
		l.cfg.Log.Warn("no source could confirm that all messages are of one take", "unchecked_joins", l.doubts)
	}
	if l.err == receiver.ErrDone {
		return err
	}
	if l.err == nil && l.take != nil && l.take.paused {
		l.err = errors.New("no snapshot has arrived, so nothing was delivered")
	}
	return cmp.Or(err, l.err)
}

func (l *Listener) step(now moldcast.Instant) error {
	l.watchLine(now)
	if l.err == nil && l.timedOut(now) {
		return fmt.Errorf("no packet arrived on %v for %v", l.inbox.Line(0).Addr, l.delivery.Timeout)
	}
	if l.err == nil && l.delivery.Flush != nil {
		l.err = l.delivery.Flush()
	}
	if l.err == receiver.ErrDone {
		return l.awaitProofs(now)
	}
	d := l.take
	if d == nil || d.paused || l.err != nil {
		return l.err
	}
	l.forgetDelivered()
	switch {
	case d.end == 0 || d.next < d.end:
		return nil
	case d.first > d.end:
		return fmt.Errorf("session %v ended with message %d, so it has no message %d", *l.session, d.end-1, d.first)
	}
	return l.awaitProofs(now)
}

// awaitProofs ends Run after the last message, unless a proof is expected soon.
func (l *Listener) awaitProofs(now moldcast.Instant) error {
	l.doneAt = cmp.Or(l.doneAt, now)
	mayWait := l.delivery.Proves && now.Sub(l.doneAt) < proofLimit
	if mayWait && l.doubts > 0 && l.Arbiter.Busy() {
		return nil
	}
	return receiver.ErrDone
}

func (l *Listener) timedOut(now moldcast.Instant) bool {
	if n := l.Arbiter.Counters.Messages; n != l.received {
		l.received = n
		l.lastMessage = now
	}
	quiet := now.Sub(max(l.began, l.lastMessage, l.LastPacket(0)))
	if l.delivery.Timeout <= 0 || quiet < l.delivery.Timeout {
		return false
	}
	ended := l.take != nil && l.take.end != 0 || l.Arbiter.Ending() // The timeouts of the last gaps then limit the wait.
	return !ended && l.inbox.Idle()
}

func (l *Listener) silent(now moldcast.Instant) bool {
	return now.Sub(max(l.LastPacket(0), l.began)) > l.Arbiter.Silence() && !l.Arbiter.Ending()
}

// watchLine warns once for each silence.
func (l *Listener) watchLine(now moldcast.Instant) {
	silent := l.silent(now)
	if silent && !l.warned {
		l.warnSilent()
	}
	l.warned = silent
	if c := &l.Arbiter.Counters; c.WrongSession > 0 && c.Packets == 0 && now.Sub(l.began) > l.Arbiter.Silence() {
		l.wrongSession.Do(func() { l.cfg.Log.Warn("packets arrive, but none is of the wanted session; check --session") })
	}
}

func (l *Listener) warnSilent() {
	if l.Malformed() != nil && l.Arbiter.Counters.Packets == 0 {
		l.cfg.Log.Warn("packets arrive, but none is MoldUDP64; a replay of another feed needs --as moldudp64", "why", l.Malformed())
		return
	}
	line := l.inbox.Line(0)
	l.cfg.Log.Warn("no packets", "group", line.Addr, "interface", line.Interface, "check", l.inbox.Diagnose(0))
}

// forgetDelivered ends the requests for lost messages that delivery has passed.
func (l *Listener) forgetDelivered() {
	for t := range l.Arbiter.Takes {
		if t.Writer == l.take {
			t.Forget(l.take.next)
		}
	}
}

// Load implements arbiter.Sink.
func (l *Listener) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	if l.session != nil && *l.session != id.Session {
		return nil, arbiter.ErrUnwanted
	}
	return nil, nil
}

// Create implements arbiter.Sink. A later take delivers nothing. It exists so
// that the arbiter can distinguish a restart from a few stray packets.
func (l *Listener) Create(id arbiter.ID, _ string) (merge.TakeWriter, error) {
	if l.session == nil {
		l.session = &id.Session
	} else if *l.session != id.Session {
		return nil, arbiter.ErrUnwanted
	}
	d := &delivered{
		listener: l, paused: l.take != nil || l.delivery.Snapshot != nil,
		newest: moldcast.NewRing(recentBytes), repaired: moldcast.NewRing(recentBytes),
		buffer: btree.NewG(16, func(a, b moldcast.Piece) bool { return a.First < b.First }),
		warn:   rate.Sometimes{First: 20, Interval: 10 * time.Second},
	}
	l.take = cmp.Or(l.take, d)
	return d, nil
}

// delivered is the recording of a Listener.
type delivered struct {
	listener *Listener
	warn     rate.Sometimes

	// Sources of repairs are checked with the highest message. A long repair must
	// not displace it, so the messages below head have their own ring.
	newest, repaired *moldcast.Ring
	head             moldcast.Seq

	first, next, end moldcast.Seq // nothing below next is wanted any more; next is 0 until that is known
	done             moldcast.Set // is delivered, buffered or lost
	paused           bool         // until the snapshot has arrived

	buffer *btree.BTreeG[moldcast.Piece]
	bytes  int // in the buffer
}

var errBufferFull = errors.New("the buffer is full")

func (d *delivered) Append(p moldcast.Piece) (stored int, err error) {
	if d != d.listener.take {
		d.remember(p)
		return 0, nil
	}
	if !d.immediate(p.First) && d.full() {
		return 0, errBufferFull
	}
	for p.Msgs.Len() > 0 {
		part, done := d.done.Cut(p.Range())
		piece := p
		piece.Msgs, p.Msgs = p.Msgs.Split(int(part.Len()))
		p.First = part.Next
		if done {
			continue
		}
		stored += piece.Msgs.Len()
		d.remember(piece)
		if d.immediate(piece.First) {
			d.deliver(piece)
		} else {
			piece.Msgs = piece.Msgs.Clone()
			d.buffer.ReplaceOrInsert(piece)
			d.count(piece, 1)
		}
		d.advance(part)
	}
	return stored, nil
}

func (d *delivered) remember(p moldcast.Piece) {
	if next := p.Range().Next; next > d.head {
		d.head = next
		d.newest.Add(p)
	} else {
		d.repaired.Add(p)
	}
}

func (d *delivered) immediate(q moldcast.Seq) bool {
	return !d.paused && (q <= d.next || d.listener.delivery.Unordered)
}

func (d *delivered) buffered(q moldcast.Seq) (found bool) {
	d.buffer.DescendLessOrEqual(moldcast.Piece{First: q}, func(p moldcast.Piece) bool {
		found = p.Range().Contains(q)
		return false
	})
	return found
}

func (d *delivered) full() bool {
	return d.bytes >= d.listener.delivery.BufferBytes
}

func (d *delivered) count(p moldcast.Piece, sign int) {
	d.bytes += sign * (pieceCost + len(p.Msgs.Framed()))
}

func (d *delivered) deliver(p moldcast.Piece) {
	if l := d.listener; l.err == nil && p.Range().Next > d.first {
		if p.First < d.first {
			_, p.Msgs = p.Msgs.Split(int(d.first - p.First))
			p.First = d.first
		}
		l.err = l.pass(p)
	}
}

// pass hands p to the application, up to Delivery.Count.
func (l *Listener) pass(p moldcast.Piece) error {
	var done error
	if left := l.delivery.Count - l.delivered; l.delivery.Count > 0 && left <= uint64(p.Msgs.Len()) {
		p.Msgs, _ = p.Msgs.Split(int(left))
		done = receiver.ErrDone
	}
	err := l.delivery.Messages(p)
	if err == nil || err == receiver.ErrDone {
		l.delivered += uint64(p.Msgs.Len())
	}
	return cmp.Or(err, done)
}

// advance marks r as done, and delivers the buffered messages that follow.
func (d *delivered) advance(r moldcast.Range) {
	d.done.Add(r)
	if d.paused {
		return
	}
	d.next = d.done.Ranges()[0].Next
	for p, ok := d.buffer.Min(); ok && p.First < d.next; p, ok = d.buffer.Min() {
		d.buffer.DeleteMin()
		d.count(p, -1)
		d.deliver(p)
	}
}

func (d *delivered) Start(first moldcast.Seq) {
	if first > d.first {
		d.first = first
		d.advance(moldcast.Range{Next: first})
	}
}

func (d *delivered) Room(first moldcast.Seq) bool {
	return d.next != 0 && (d.immediate(first) || !d.full())
}

func (d *delivered) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	same, different = d.newest.Compare(first, m)
	if same+different < m.Len() {
		moreSame, moreDifferent := d.repaired.Compare(first, m)
		return min(same+moreSame, m.Len()), different + moreDifferent
	}
	return same, different
}

func (d *delivered) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	return merge.MatchOf(d.CompareRecent(first, m))
}

func (d *delivered) AddControl(m moldcast.ControlPacket) {
	if m.Kind == moldcast.End {
		d.end = m.Next
	}
}

func (d *delivered) Withdraw() { d.end = 0 }

func (d *delivered) Lose(r moldcast.Range, _ moldcast.HoleReason) {
	d.warn.Do(func() { d.listener.cfg.Log.Warn("messages are lost", "range", r, "messages", r.Len()) })
	d.advance(r)
}

func (d *delivered) OpenDiscontinuity(discontinuity moldcast.Doubt) {
	if discontinuity.Reason != moldcast.Source { // Each long repair has such a discontinuity for a moment.
		d.listener.cfg.Log.Warn("the sender may have restarted within these messages; a request server can rule that out", "messages", discontinuity)
	}
	d.countDoubt(1)
}

func (d *delivered) EndDiscontinuity(moldcast.Doubt) { d.countDoubt(-1) }

func (d *delivered) countDoubt(sign int) {
	if d == d.listener.take {
		d.listener.doubts += sign
	}
}

// A listener does not continue after a restart, so it needs no history.
func (*delivered) AddSender(netip.Addr)                    {}
func (*delivered) AddStaleSender(moldcast.StaleSender)     {}
func (*delivered) AddSeqRegression(moldcast.SeqRegression) {}
func (*delivered) AddLineStats(measure.Second)             {}
func (*delivered) Refuse(*merge.Packet)                    {}

func (d *delivered) SetCurrent(current bool) {
	if l := d.listener; !current && d == l.take && (d.end == 0 || d.next < d.end) {
		l.err = cmp.Or(l.err, fmt.Errorf("the sender restarted session %v; the messages below %d were delivered", *l.session, d.next))
	}
}

// Close gives up the open gaps, so that the buffered messages are delivered.
func (d *delivered) Close(t, _ *merge.Take) {
	for g := range t.Gaps.Gaps {
		if !d.paused && d.listener.err == nil && (d.end == 0 || g.First < d.end) {
			d.listener.Arbiter.Counters.MessagesLost += g.Len()
			d.Lose(g.Range, moldcast.Unrecoverable)
		}
	}
}
