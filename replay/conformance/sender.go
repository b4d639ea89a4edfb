package conformance

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
)

const (
	rate = 50_000 // messages a second, unless the handler is slower

	// The sender waits for the handler after this much. It is a third of what a socket of the default size holds.
	maxUnreadPackets = 32
	maxUnreadBytes   = 32 << 10

	// afterFault is the number of messages between a fault and the pause for its recovery. They are enough to expose a
	// handler that sends a request for each packet, but overflow no usual buffer.
	afterFault = 1000

	// recoveryPause limits that pause, because some handlers request only while packets arrive.
	recoveryPause = 1500 * time.Millisecond

	// Answers are held back for at most a fifth of the timeout, and for a fifth of that if the handler makes no progress.
	holdShare = 5
)

// A line is one multicast group with its faults.
type line struct {
	faults impair.Config
	link   *impair.Line        // applies the faults; it is created for the first packet
	emit   func(packet []byte) // sends a packet without any fault
}

// drop makes the line lose the packets with these messages.
func (l *line) drop(messages moldcast.Range) { l.script(impair.Drop, messages, 0) }

// repeat makes the line send the packets with these messages twice in a row.
func (l *line) repeat(messages moldcast.Range) { l.script(impair.Repeat, messages, 0) }

// script adds a fault for the packets with these messages. n is a distance in packets, or the bytes to truncate.
func (l *line) script(a impair.Action, messages moldcast.Range, n int) {
	l.faults.Script = append(l.faults.Script, impair.Fault{Action: a, Messages: messages, N: n})
}

// A sender sends the packets of one run of a scenario to the handler under test, on one or two lines.
//
// The scenario's fault must be the only one. If the sender outran the handler, the kernel would drop further packets. So
// after every few packets it waits until the handler's sockets are empty; see drain. It also waits for the handler's start
// before the fault, and for the handler's recovery after it.
//
// The embedded history collects the outcome of the run: notef adds a note to the result, and abandon ends the run without a
// verdict, after an error of the test itself. The suite has the settings that all runs share. The sender stops early once
// the run is decided, which means that no further packet could change the result.
type sender struct {
	*history
	suite   *suite
	handler *handler // observes the program under test from outside
	tap     *Tap     // records the traffic, and can hold back the answers of the recovery servers
	lines   []*line

	current        *tape                    // the messages of the session that is being sent
	window         *replay.RetransmitWindow // what the servers may resend of current, and what the handler still lacks
	next           moldcast.Seq             // the next message to send
	pauseAt        moldcast.Seq             // the message at which pauseBeforeFault runs
	isLaterSession bool                     // current is the second session of the scenario new-session
	ended          bool                     // End of Session was sent
	lastSent       time.Time
	holdUntil      time.Time // when held answers are released at the latest
	awaitedLoads   int       // the result of loads after the last awaitLoad
	parsed         feed.Packet

	unread struct{ packets, bytes int } // sent since the handler's sockets were empty

	isUnthrottled, wasUnthrottled bool // The sender does not wait for the handler, now or at some time of this run.
	awaitsStart                   bool // The fault must wait until the handler has started.
	startsSlowly                  bool // The handler's output did not show at once that it had started.
	excusesLosses                 bool // The handler may send more requests for each impaired packet.
}

// SendConfig returns the settings that keep a group on this host.
func SendConfig(group netip.AddrPort) mcast.SendConfig {
	return mcast.SendConfig{Addr: group, Interface: "lo", Bind: Loopback, TTL: new(0)}
}

func (s *sender) addLine(socket mcast.Socket, group netip.AddrPort) {
	s.lines = append(s.lines, &line{emit: func(packet []byte) {
		s.tap.recordUDP(time.Now(), socket.LocalAddr(), group, packet)
		if _, err := socket.Send([][]byte{packet}); err != nil {
			s.abandon(fmt.Errorf("cannot send to %v on lo: %w", group, err))
		}
		s.handler.sockets.sent[group.Port()]++
		s.unread.packets++
		s.unread.bytes += len(packet)
		s.lastSent = time.Now()
	}})
}

// begin starts the session of a tape, which holds the messages to send.
func (s *sender) begin(t *tape) {
	s.isLaterSession = s.current != nil
	s.current = t
	s.window = s.handler.requests.windows.Of(t.session())
	s.moveTo(t.First)
	s.ended = false
	s.handler.output.expect(t)
}

// miss treats the first messages as sent and lost, as they are for a handler that joins late.
func (s *sender) miss(first moldcast.Range) {
	s.moveTo(max(s.next, first.Next))
	s.window.Publish(s.next) // The servers may now resend all messages below next.
	s.window.Drop(first)     // The handler is expected to request these.
}

func (s *sender) moveTo(next moldcast.Seq) {
	s.next = next
	s.handler.position = next
	if s.isLaterSession {
		s.handler.position = math.MaxUint64 // The position counts in the first session, which is now complete.
	}
}

// finish sends the rest once the handler has started. End of Session follows only if no gap is open.
func (s *sender) finish() {
	s.flush()
	s.awaitStart()
	s.sendUpTo(s.current.Next)
	if s.awaitRecovery(s.suite.runTimeout) {
		s.awaitLoad()
		s.end()
	}
}

// end sends End of Session. A feed without one continues with heartbeats.
func (s *sender) end() {
	s.drain()
	s.ended = true
	s.heartbeat()
	hasEnd := len(s.current.control(moldcast.End, s.next)) > 0
	if hasEnd && s.handler.isListening() && !s.isLaterSession {
		s.addEvent(s.next, "End of Session was sent")
	}
	s.drain()
}

// heartbeat sends a heartbeat on all lines, or repeats End of Session. It sends nothing if the feed has neither.
func (s *sender) heartbeat() {
	s.lastSent = time.Now()
	control := s.current.control(moldcast.End, s.next)
	if !s.ended || len(control) == 0 {
		control = s.current.control(moldcast.Heartbeat, s.next)
	}
	if len(control) == 0 {
		return
	}
	for _, l := range s.lines {
		l.emit(control)
	}
}

// flush sends the packets that the lines hold back.
func (s *sender) flush() {
	for _, l := range s.lines {
		if l.link != nil {
			l.link.Flush(l.emit)
		}
	}
}

func (s *sender) sendUpTo(next moldcast.Seq) { s.play(next, pace.Config{Rate: rate}) }

// play sends the messages below next. A replay.Player encodes and paces them, and passes them back to Send.
func (s *sender) play(next moldcast.Seq, p pace.Config) (report replay.Report) {
	t := s.current
	stream := replay.Stream{Session: t.session(), View: t.view, Range: moldcast.Range{First: s.next, Next: next}, Sender: s}
	if stream.Range.Empty() || s.handler.isDecided() {
		return report
	}
	for _, l := range s.lines {
		stream.Cuts = append(stream.Cuts, l.faults.Script...) // Packets are split there, so that a fault hits no other message.
	}
	player, err := replay.New(replay.Config{Streams: []replay.Stream{stream}, Pace: p, OnHole: replay.Stop, Spin: replay.SpinNever})
	if err == nil {
		report, err = player.Run(s.ctx)
	}
	if err != nil && !s.handler.isDecided() {
		s.abandon(err)
	}
	return report
}

// Send implements replay.Sender. It discards the Player's heartbeats and its End of Session, because the scenario decides
// when those are sent.
func (s *sender) Send(batch [][]byte) (int, error) {
	for i, packet := range batch {
		if err := s.suite.framing.Parse(packet, &s.parsed); err != nil {
			s.abandon(fmt.Errorf("the packet of message %d is not valid: %w", s.next, err))
		}
		if s.handler.isDecided() {
			return i, net.ErrClosed
		}
		if s.parsed.Kind == moldcast.Data {
			s.offer(rangeOf(s.next, moldcast.Seq(s.parsed.Msgs.Len())), packet)
		}
	}
	return len(batch), nil
}

// offer puts a packet on all lines, through their faults. It waits only before or after that, so no pause separates the
// copies on A and B, or a held packet from the one that releases it.
func (s *sender) offer(messages moldcast.Range, packet []byte) {
	s.awaitRoom()
	s.handler.output.trustUntil = time.Now().Add(maxTimeouts * s.suite.runTimeout) // Until then, a growing output counts as progress.
	s.moveTo(messages.Next)
	s.window.Publish(s.next)
	// The faults get a time that is derived from the sequence number. With the real time, jitter would give another order
	// in each run.
	now := moldcast.Instant(messages.First-s.current.First) * moldcast.Instant(time.Second/rate)
	passed := false
	for _, l := range s.lines {
		if l.link == nil {
			l.link = impair.New(l.faults)
		}
		l.link.Poll(now, l.emit)
		fate := l.link.OfferMessages(now, messages, packet, l.emit)
		passed = passed || fate.Lost == impair.NotLost
		if isImpaired := fate != (impair.Fate{}); isImpaired && s.excusesLosses {
			s.handler.excusedPackets++
		}
	}
	isLast := s.next == s.current.Next
	switch {
	case passed: // Some line has delivered the packet, so there is nothing to recover.
	case isLast && len(s.current.control(moldcast.Heartbeat, s.next)) == 0:
		s.notef("The last packet was not dropped, because no heartbeat could show that.")
		s.lines[0].emit(packet)
	default:
		s.window.Drop(messages)
	}
	if s.next >= s.pauseAt {
		s.pauseAt = math.MaxUint64 // There is only one such pause.
		s.pauseBeforeFault()
	}
}

// awaitRoom waits for the handler if another packet might overflow its socket.
func (s *sender) awaitRoom() {
	isFull := s.unread.packets >= s.suite.unreadLimit || s.unread.bytes >= maxUnreadBytes
	if isFull && !s.isUnthrottled {
		s.drain()
	}
}

// holdAnswers makes the servers wait until the tap is released; see limitHold.
func (s *sender) holdAnswers() {
	s.drain()
	s.holdUntil = time.Now().Add(s.longestHold())
	s.tap.hold()
}

// longestHold grows with the timeout, because a slow handler needs longer to read the whole fault.
func (s *sender) longestHold() time.Duration { return max(briefTime, s.suite.Timeout/holdShare) }

// limitHold releases the held answers early if the handler is slow, or reads nothing while it waits for an answer.
// Otherwise the handler might give up. The scenario then tests less, so the report says that.
func (s *sender) limitHold() {
	h := s.handler
	keepsUp := time.Now().Before(s.holdUntil) && h.await(h.sockets.areEmpty, s.longestHold()/holdShare)
	if !keepsUp && h.isListening() {
		s.tap.release()
		s.notef("The answer was sent before the handler had read the whole fault, so a flaw may be hidden. If the handler is only slow, raise --timeout.")
	}
}

// await is handler.await, but sends heartbeats while it waits.
func (s *sender) await(done func() bool, limit time.Duration) bool {
	return s.handler.await(func() bool {
		if done() {
			return true
		}
		if time.Since(s.lastSent) >= s.suite.Heartbeat {
			s.heartbeat()
		}
		return false
	}, limit)
}

// drain waits, without heartbeats, until the handler has read all packets. The kernel may not show any progress before the
// handler has read a quarter of its buffer, so a longer backlog gets more time.
func (s *sender) drain() {
	h := s.handler
	timeouts := min(max(1, s.unread.packets/maxUnreadPackets), maxTimeouts)
	limit := time.Duration(timeouts) * s.suite.runTimeout
	if !h.output.showsStart() {
		limit = max(limit, s.suite.Wait, s.suite.StartTime) // The handler may still be loading.
	}
	h.isDraining = true
	if s.tap.isHeld {
		s.limitHold()
	}
	if !h.await(h.sockets.areEmpty, limit) && h.isListening() {
		h.sockets.ignoreUnread()
		s.notef("The handler did not read a socket for %v before message %d, so the line no longer waited for it; see --timeout.", limit, s.next)
	}
	h.isDraining = false
	s.unread.packets = 0
	s.unread.bytes = 0
}

func (s *sender) staySilent(d time.Duration) {
	s.drain()
	s.handler.await(func() bool { return time.Since(s.lastSent) >= d }, d)
}

// awaitRecovery sends heartbeats until every lost message was resent to the handler, and reports whether that has happened.
func (s *sender) awaitRecovery(limit time.Duration) bool {
	h := s.handler
	s.drain()
	s.flush()
	s.heartbeat()
	s.drain()
	s.await(s.hasRecovered, limit)
	if !s.hasRecovered() {
		return false
	}
	// A handler may have discarded the packets after a gap, and still be requesting them. So give its output time to catch
	// up.
	wantedBytes := h.output.sizeBelow(s.current, s.next)
	hasCaughtUp := func() bool { return h.output.matched >= wantedBytes }
	if h.sockets.dropped() > 0 { // The kernel has dropped packets too, which the handler must also recover.
		s.await(hasCaughtUp, min(limit, recoveryPause))
	} else if hasMoreToSend := s.next < s.current.Next; hasMoreToSend || h.requests.seen.hasContact {
		s.await(hasCaughtUp, settleTime+time.Duration(s.tap.delay.Load()))
	}
	return true
}

// hasRecovered reports whether every message that was lost so far has been resent.
func (s *sender) hasRecovered() bool {
	_, unanswered := s.window.Owed()
	return unanswered.Empty()
}

// awaitOutput waits after the last packet until the result cannot change any more.
// It then waits for the time settle, in which the handler may still fail.
func (s *sender) awaitOutput(settle time.Duration) {
	h := s.handler
	isFinal := func() bool {
		if s.suite.mayWrite || h.output.exists {
			return h.output.isComplete()
		}
		// A handler without an output is judged only by its requests, and by whether it reads its sockets.
		return s.hasRecovered() && !h.sockets.isStuck()
	}
	hasFinished := s.ended && s.await(isFinal, s.suite.runTimeout)
	h.hasTimedOut = !hasFinished && !h.output.isWrong
	s.await(never, settle)
}
