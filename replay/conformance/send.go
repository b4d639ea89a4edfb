package conformance

import (
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/impair"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
)

const (
	rate = 50_000 // messages a second, unless the handler is slower

	// The line waits for the handler after this much. It is a third of what a socket
	// of the default size holds.
	windowPackets = 32
	windowBytes   = 32 << 10

	// afterFault is the number of messages between a fault and the pause for its recovery.
	// They reveal one request for each packet, but overflow no usual buffer.
	afterFault = 1000

	recoveryPause = 1500 * time.Millisecond // Some handlers request only while packets arrive.
)

// A line is one multicast group with its faults.
type line struct {
	faults impair.Config
	link   *impair.Line // made from faults for the first packet
	emit   func(packet []byte)
}

func (l *line) script(a impair.Action, messages moldcast.Range, n int) {
	l.faults.Script = append(l.faults.Script, impair.Fault{Action: a, Messages: messages, N: n})
}

// sender is the part of a run that describes what was sent.
type sender struct {
	lines    []*line
	current  *tape
	space    *replay.Space // of current
	next     moldcast.Seq
	ended    bool // End of Session was sent
	silent   bool // no heartbeat may be sent
	lastSent time.Time
	parsed   feed.Packet

	unread struct{ packets, bytes int } // sent since the handler's sockets were empty

	unchecked, wasUnchecked bool // The line does not wait for the handler.
}

// SendConfig returns the settings that keep a group on this host.
func SendConfig(group netip.AddrPort) mcast.SendConfig {
	return mcast.SendConfig{Addr: group, Interface: "lo", Bind: Loopback, TTL: new(0)}
}

func (r *run) addLine(group netip.AddrPort) error {
	socket, err := mcast.Dial(SendConfig(group))
	if err != nil {
		return err
	}
	r.closers = append(r.closers, socket.Close)
	r.lines = append(r.lines, &line{emit: func(packet []byte) {
		r.tap.recordLine(socket.LocalAddr(), group, packet)
		if _, err := socket.Send([][]byte{packet}); err != nil {
			r.abandon(fmt.Errorf("cannot send to %v on lo: %w", group, err))
		}
		r.sockets.sent[group.Port()]++
		r.unread.packets++
		r.unread.bytes += len(packet)
		r.lastSent = time.Now()
	}})
	return nil
}

// begin starts the session of a tape.
func (r *run) begin(t *tape) {
	r.current = t
	r.space = r.requests.spaces[t.session()]
	r.next = t.First
	r.ended = false
	r.output.expect(t)
}

// session sends the whole tape, with a pause after the faults.
func (r *run) session() {
	r.heartbeat()
	r.pauseAfter(r.place.short.Next)
	r.finish()
}

func (r *run) pauseAfter(fault moldcast.Seq) {
	r.sendUpTo(r.tape.packetEnd(r.fewAnswers(span(fault, afterFault)).Next))
	hasRecovered := r.awaitRecovery(min(recoveryPause, r.suite.patience))
	if !hasRecovered && r.requests.seen.count > 0 { // It may wait longer before it repeats a request.
		r.awaitRecovery(r.suite.patience - recoveryPause)
	}
}

// finish sends the rest. End of Session follows only if no gap is open.
func (r *run) finish() {
	r.sendUpTo(r.current.Next)
	if r.awaitRecovery(r.suite.patience) {
		r.end()
	}
}

// end sends End of Session. A feed without one continues with heartbeats.
func (r *run) end() {
	r.drain()
	r.ended = true
	r.heartbeat()
	hasEnd := len(r.current.mark(moldcast.End, r.next)) > 0
	if hasEnd && r.isListening() && r.current == r.tape {
		r.tell(r.next, "End of Session was sent")
	}
	r.drain()
}

// heartbeat sends one, or repeats End of Session.
func (r *run) heartbeat() {
	r.lastSent = time.Now()
	mark := r.current.mark(moldcast.End, r.next)
	if !r.ended || len(mark) == 0 {
		mark = r.current.mark(moldcast.Heartbeat, r.next)
	}
	if len(mark) == 0 {
		return
	}
	for _, l := range r.lines {
		l.emit(mark)
	}
}

// flush sends the packets that the lines hold back.
func (r *run) flush() {
	for _, l := range r.lines {
		if l.link != nil {
			l.link.Flush(l.emit)
		}
	}
}

func (r *run) sendUpTo(next moldcast.Seq) { r.play(next, pace.Config{Rate: rate}) }

// play replays the messages below next.
func (r *run) play(next moldcast.Seq, p pace.Config) (report replay.Report) {
	t := r.current
	stream := replay.Stream{Session: t.session(), View: t.view, Range: moldcast.Range{First: r.next, Next: next}, Sender: r}
	if stream.Range.Empty() || r.isOver() {
		return report
	}
	for _, l := range r.lines {
		stream.Cuts = append(stream.Cuts, l.faults.Script...)
	}
	player, err := replay.New(replay.Config{Streams: []replay.Stream{stream}, Pace: p, OnHole: replay.Stop, Spin: replay.SpinNever})
	if err == nil {
		report, err = player.Run(r.suite.ctx)
	}
	if err != nil && !r.isOver() {
		r.abandon(err)
	}
	return report
}

// Send implements replay.Sender. The scenario sends the heartbeats and the end itself.
func (r *run) Send(batch [][]byte) (int, error) {
	for i, packet := range batch {
		if err := r.suite.framing.Parse(packet, &r.parsed); err != nil {
			r.abandon(fmt.Errorf("the packet of message %d is not valid: %w", r.next, err))
		}
		if r.isOver() {
			return i, net.ErrClosed
		}
		if r.parsed.Kind == moldcast.Data {
			r.offer(span(r.next, moldcast.Seq(r.parsed.Msgs.Len())), packet)
		}
	}
	return len(batch), nil
}

// offer puts a packet on all lines. It waits only before that, so that no pause separates
// two swapped packets, or the copies on A and B.
func (r *run) offer(messages moldcast.Range, packet []byte) {
	isFull := r.unread.packets >= r.suite.window || r.unread.bytes >= windowBytes
	if isFull && !r.unchecked {
		r.drain()
	}
	r.output.trustUntil = time.Now().Add(maxTimeouts * r.suite.patience)
	r.next = messages.Next
	r.space.Publish(r.next)
	// With the real time, jitter would give another order in each run.
	now := moldcast.Instant(messages.First-r.current.First) * moldcast.Instant(time.Second/rate)
	passed := false
	for _, l := range r.lines {
		if l.link == nil {
			l.link, _ = impair.New(l.faults) // Run has checked those of the user.
		}
		l.link.Poll(now, l.emit)
		fate := l.link.OfferMessages(now, messages, packet, l.emit)
		passed = passed || fate.Lost == impair.NotLost
		if fate != (impair.Fate{}) {
			r.impairedPackets++
		}
	}
	isLast := r.next == r.current.Next
	switch {
	case passed:
	case isLast && len(r.current.mark(moldcast.Heartbeat, r.next)) == 0:
		r.notef("The last packet was not dropped, because no heartbeat could show that.")
		r.lines[0].emit(packet)
	default:
		r.space.Drop(messages)
	}
}
