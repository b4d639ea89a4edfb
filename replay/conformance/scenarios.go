package conformance

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/replay/pace"
)

const (
	shortFault  = 4                     // messages
	longFault   = 400                   // messages
	gapDistance = 20                    // messages between two gaps
	copyLag     = 20                    // packets between an original and its copy
	oldCopies   = 600                   // packets; three times the default of --max-requests, so a request for each one fails
	silentBeats = 5                     // heartbeat intervals
	openGap     = 50 * time.Millisecond // how long a gap is kept open; on lo, it would otherwise close before the next packet
	answerDelay = 200 * time.Millisecond

	// cutBytes is how much a truncated packet lacks. It is less than any message of CME, whose packets have no count or
	// size, so a cut between two messages would go unnoticed.
	cutBytes = 7
)

// A Scenario is one named test of a feed handler: one kind of fault, the script that sends it, and its needs. A need is a
// precondition, such as that the handler can request repairs. If one is not met, the scenario is skipped.
type Scenario struct {
	Name  string `json:"name"`
	Fault string `json:"fault"` // for people

	play  func(*script)
	needs []need
}

var clean = &Scenario{"clean", "There is no fault, only heartbeats and End of Session.", (*script).session, nil}

// custom runs only with Config.Impair.
var custom = &Scenario{"impair", "The faults of --impair.", (*script).impaired, []need{numbers, impairedPart}}

var scenarios = []*Scenario{
	clean,
	{"gap", "4 messages are lost.", (*script).gap, []need{repairs}},
	{"long-gap", "400 messages are lost. They may need several requests.", (*script).longGap, []need{repairs}},
	{"late-join", "The first 400 messages are available only by request or snapshot.", (*script).lateJoin, []need{repairs, lateStart}},
	{"tail-gap", "The last messages are lost, and only heartbeats show it.", (*script).tailGap, []need{repairs, packetOf(moldcast.Heartbeat, "heartbeat outside its sequence")}},
	{"end-gap", "The last messages are lost, and only End of Session shows it.", (*script).endGap, []need{repairs, packetOf(moldcast.End, "End of Session packet")}},
	{"duplicate", "A packet is sent twice.", (*script).duplicate, []need{numbers}},
	{"reorder", "Two packets are swapped.", (*script).reorder, []need{numbers}},
	{"overlap", "A packet has two old and two new messages.", (*script).overlap, []need{numbers, roomForOverlap}},
	{"lost-answer", "The first request for a gap gets no answer.", (*script).lostAnswer, []need{requests}},
	{"slow-answer", "Each answer takes 200 ms.", (*script).slowAnswer, []need{repairs}},
	{"double-feed", "Each packet is sent twice during a gap.", (*script).doubleFeed, []need{repairs}},
	{"second-gap", "4 more messages are lost before the answer for a gap arrives.", (*script).secondGap, []need{repairs}},
	{"old-packets", "An old packet is sent 600 times while a gap is open.", (*script).oldPackets, []need{repairs}},
	{"lagging-copy", "Each packet is sent again 20 packets later.", (*script).laggingCopy, []need{numbers}},
	{"other-session", "A packet of another session has the expected number.", (*script).otherSession, []need{sessionNames}},
	{"cut-packet", "A truncated packet precedes the whole one.", (*script).cutPacket, []need{numbers}},
	{"failover", "Lines A and B lose different packets, and then A stops.", (*script).failover, []need{numbers, lineB}},
	{"new-session", "Another session follows and begins at 1. Deliver it, or exit.", (*script).newSession, []need{sessionNames, nextSession}},
	{"silence", "Nothing is sent for the time of 5 heartbeats.", (*script).silence, nil},
	{"burst", "The second with the most messages is sent at twice its speed.", (*script).burst, []need{busiestSecond}},
}

// Scenarios lists the scenarios in the order in which they run.
func Scenarios() []*Scenario { return slices.Clone(scenarios) }

// A script plays a scenario in one run. Each scenario is a method, which sets up its fault, notes it with addEvent for the
// explanation of a failure, and sends the tape, which is the run of test messages.
//
// The embedded sender does the sending. sendUpTo sends the messages below a number, drain waits until the handler has read
// them, and finish sends the rest, and then End of Session once no gap is open. A fault that is set on a line (drop, repeat,
// script) takes effect when those messages are sent. s.suite has the settings of all runs, and s.handler observes the program
// under test.
type script struct {
	*sender        // lines[0] is line A, next is the next message to send, and tap delays or holds back the servers' answers
	plan           // has the tape
	place   places // the ranges of messages for the faults; most scenarios use place.short, which has shortFault messages
}

// session sends the whole tape, and pauses for the handler's recovery after the usual place of a fault.
func (s *script) session() {
	s.heartbeat()
	s.pauseAfter(s.place.short.Next)
	s.finish()
}

// control sends a session without the withheld messages, and does not wait for a recovery.
func (s *script) control() {
	end := s.withheld.First // If no message follows the withheld ones, the session ends before them.
	if s.withheld.Next < s.tape.Next {
		s.withhold(s.withheld)
		end = s.tape.Next
	}
	s.heartbeat()
	s.sendUpTo(end)
	s.drain()
	s.awaitLoad()
	s.end()
}

// pauseAfter sends some messages beyond a fault, and then waits until the handler has recovered what was lost.
func (s *script) pauseAfter(fault moldcast.Seq) {
	following := s.tape.shortenForRequests(rangeOf(fault, afterFault))
	s.sendUpTo(s.tape.packetEnd(following.Next))
	hasRecovered := s.awaitRecovery(min(recoveryPause, s.suite.runTimeout))
	// A handler that has contacted a server gets the whole timeout, because it may be slow to repeat a request.
	if !hasRecovered && s.handler.requests.seen.hasContact {
		s.awaitRecovery(s.suite.runTimeout - recoveryPause)
	}
}

// withhold drops messages on the only line.
func (s *script) withhold(messages moldcast.Range) {
	s.lines[0].drop(messages)
	s.addEvent(messages.First, "%v was not sent", messages)
}

func (s *script) gap() {
	s.withhold(s.place.short)
	s.session()
}

func (s *script) longGap() {
	gap := s.tape.shortenForRequests(s.place.long)
	s.withhold(gap)
	s.heartbeat()
	s.pauseAfter(gap.Next)
	s.finish()
}

func (s *script) lateJoin() {
	s.addEvent(s.missed.First, "the handler joined after %v", s.missed)
	s.advice = "If the handler is meant to begin with the first packet that it receives, use --skip late-join."
	s.pauseAfter(s.missed.Next)
	s.finish()
}

func (s *script) tailGap() {
	s.withhold(s.place.tail)
	s.addEvent(s.place.tail.First, "only heartbeats followed")
	s.session()
}

func (s *script) endGap() {
	s.withhold(s.place.tail)
	s.heartbeat()
	s.sendUpTo(s.place.short.First)
	s.awaitStart() // After the loss, the heartbeats of this wait would show the gap.
	s.sendUpTo(s.tape.Next)
	s.end()
}

func (s *script) duplicate() {
	s.lines[0].repeat(s.place.packet)
	s.addEvent(s.place.packet.First, "%v was sent twice", s.place.packet)
	s.session()
}

func (s *script) reorder() {
	s.lines[0].script(impair.Hold, s.place.packet, 1) // It waits for one later packet.
	s.addEvent(s.place.packet.First, "%v was sent after the packet that follows it", s.place.packet)
	s.session()
}

func (s *script) overlap() {
	both := s.place.overlap
	s.heartbeat()
	s.sendUpTo(s.place.short.First)
	s.addEvent(s.next, "the messages up to %d were sent, and then a packet with %v", s.next-1, both)
	s.offer(both, s.tape.encode(s.tape.session(), s.tape.piece(both)))
	s.finish()
}

func (s *script) lostAnswer() {
	s.handler.requests.loseAnswerWith(s.place.short.First)
	s.gap()
}

func (s *script) slowAnswer() {
	s.tap.delay.Store(int64(answerDelay))
	s.addEvent(s.place.short.First, "each answer took %v", answerDelay)
	s.gap()
}

func (s *script) doubleFeed() {
	after := moldcast.Range{First: s.place.short.Next, Next: s.tape.Next}
	s.withhold(s.place.short)
	s.tap.delay.Store(int64(openGap))
	s.lines[0].repeat(after)
	s.addEvent(s.place.short.First, "each packet from %d on was sent twice", after.First)
	s.duringRepair(func() { s.sendUpTo(s.tape.packetEnd(s.place.second.Next)) }) // A snapshot that answers the gap lacks these messages.
	s.pauseAfter(after.First)
	s.finish()
}

// duringRepair calls send between the request for a gap and its answer.
func (s *script) duringRepair(send func()) {
	s.heartbeat()
	s.sendUpTo(s.place.short.First)
	s.holdAnswers()
	s.sendUpTo(s.tape.packetEnd(s.place.short.Next))
	s.await(s.hasRecovered, recoveryPause) // This waits for the request. Cboe offers a snapshot only once a second.
	s.holdUntil = time.Now().Add(s.longestHold())
	send()
	s.drain()
	s.tap.release()
}

func (s *script) secondGap() {
	second := s.place.second
	s.withhold(s.place.short)
	s.lines[0].drop(second)
	s.addEvent(second.First, "%v was lost too, before the answer for the first gap was sent", second)
	s.duringRepair(func() { s.sendUpTo(s.tape.packetEnd(second.Next)) })
	s.pauseAfter(second.Next)
	s.finish()
}

// oldPackets repeats the message just before the gap. It avoids the first message, which a handler may take for a restart.
func (s *script) oldPackets() {
	old := rangeOf(s.place.short.First-1, 1)
	packet := s.tape.encode(s.tape.session(), s.tape.piece(old))
	s.withhold(s.place.short)
	s.addEvent(s.place.short.First, "message %d was sent %d more times while that gap was open", old.First, oldCopies)
	s.duringRepair(func() {
		for range oldCopies {
			s.awaitRoom()
			s.lines[0].emit(packet)
		}
	})
	s.pauseAfter(s.place.short.Next)
	s.finish()
}

func (s *script) laggingCopy() {
	rest := moldcast.Range{First: s.place.short.First, Next: s.tape.Next}
	s.lines[0].script(impair.Repeat, rest, copyLag)
	s.addEvent(rest.First, "each packet from %d on was sent again %d packets later", rest.First, copyLag)
	s.session()
}

func (s *script) otherSession() {
	name := s.suite.otherName(s.tape.session())
	p := s.tape.piece(s.place.packet)
	for rest := p.Msgs; rest.Len() > 0; {
		if message := rest.Next(); len(message) > 0 {
			message[len(message)-1] ^= 1 // The changed bit shows in the output if the handler delivers this message.
			s.foreignMessages = append(s.foreignMessages, message)
		}
	}
	s.heartbeat()
	s.sendUpTo(p.First)
	s.addEvent(p.First, "a packet of the session %v had the numbers %v", name, p.Range())
	s.lines[0].emit(s.tape.encode(name, p))
	s.finish()
}

func (s *script) cutPacket() {
	s.lines[0].script(impair.Truncate, s.place.cut, cutBytes)
	s.addEvent(s.place.packet.First, "the packet with %v was sent without its last %d bytes, and then whole", s.place.cut, cutBytes)
	s.session()
}

func (s *script) failover() {
	onA := s.place.short
	onB := rangeOf(s.place.long.Next, moldcast.Seq(onA.Len()))
	stop := onB.First + moldcast.Seq(s.place.long.Len())
	s.lines[0].drop(onA)
	s.lines[1].drop(onB)
	s.addEvent(onA.First, "%v was sent only on line B", onA)
	s.addEvent(onB.First, "%v was sent only on line A", onB)
	s.addEvent(stop, "line A stopped before %d", stop)
	s.heartbeat()
	s.sendUpTo(stop)
	s.lines = s.lines[1:] // Line A stops.
	s.finish()
}

func (s *script) newSession() {
	s.session()
	s.await(never, settleTime) // The handler may exit after End of Session, or open new sockets.
	s.addEvent(s.next, "the session %v began at 1", s.successor.session())
	s.advice = "If the handler is meant to keep running and to ignore later sessions, use --skip new-session."
	s.begin(s.successor)
	s.heartbeat()
	s.awaitRestart()
	s.heartbeat()
	s.sendUpTo(s.successor.packetEnd(s.successor.First)) // The rest waits until the handler has loaded again.
	s.finish()
}

func (s *script) silence() {
	pause := silentBeats * s.suite.Heartbeat
	s.heartbeat()
	s.sendUpTo(s.place.short.First)
	s.addEvent(s.next, "nothing was sent for %v after message %d", pause, s.next-1)
	s.staySilent(pause)
	s.finish()
}

// burst sends without waiting for the handler only if the handler can recover what the host then drops. Otherwise the load
// of the host would decide the result.
func (s *script) burst() {
	leadIn := leading(s.tape.Range, min(longFault, s.busiest.Len()/10)) // The handler starts with these.
	s.busiest.First = max(s.busiest.First, leadIn.Next)
	s.busiest.Next = min(s.busiest.Next, s.tape.Next-1) // Without heartbeats, only a later message shows what the host drops.
	s.pauseAt = s.busiest.First                         // The sender waits there until the handler has started.
	s.heartbeat()
	s.sendUpTo(s.busiest.First)
	s.drain()
	s.addEvent(s.next, "%v was sent at twice its recorded speed", s.busiest)
	s.isUnthrottled = s.suite.canRepair()
	s.wasUnthrottled = s.isUnthrottled
	sent := s.play(s.busiest.Next, pace.Config{Speed: 2, MaxIdle: time.Second / 2})
	s.isUnthrottled = false
	if s.isEarly {
		s.handler.excusedPackets += int(sent.Packets) // A handler that is loading need not have room for a whole burst.
	}
	s.notef("The burst %v had %s. It was due in %.3f s, and took %.3f s.", s.busiest, counted(sent.Packets, "packet"), sent.Scheduled, sent.Elapsed)
	if !s.wasUnthrottled {
		s.notef("The line waited for the handler, because that cannot request what the host drops.")
	}
	s.finish()
}

func (s *script) impaired() {
	s.lines[0].faults = s.suite.Impair
	s.addEvent(s.tape.First, "the line had the impairment %v", s.suite.Impair)
	s.notef("This scenario sent the messages %v.", s.tape.Range)
	s.excusesLosses = true   // Each impaired packet raises the limit of requests.
	s.pauseAt = s.tape.First // Any packet may be impaired, so the wait for the handler's start comes at the first.
	s.heartbeat()
	s.sendUpTo(s.tape.Next)
	s.finish()
}
