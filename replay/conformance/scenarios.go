package conformance

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/impair"
	"github.com/moldtape/moldtape/replay/pace"
)

const (
	shortFault  = 4   // messages
	longFault   = 400 // messages
	copyLag     = 20  // packets
	silentBeats = 5
	openGap     = 50 * time.Millisecond // On lo, a gap would close before the next packet.
	answerDelay = 200 * time.Millisecond

	// cutBytes is less than any message of CME, whose packets have no count or size.
	cutBytes = 7
)

// A Scenario is one named test.
type Scenario struct {
	Name  string `json:"name"`
	Fault string `json:"fault"` // for people

	play  func(*run)
	needs []need
}

var clean = &Scenario{"clean", "There is no fault, only heartbeats and End of Session.", (*run).session, nil}

// custom runs only with Config.Impair.
var custom = &Scenario{"impair", "The faults of --impair.", (*run).impaired, []need{numbers, impairedPart}}

var scenarios = []*Scenario{
	clean,
	{"gap", "4 messages are lost.", (*run).gap, []need{requests}},
	{"long-gap", "400 messages are lost. They may need several requests.", (*run).longGap, []need{requests}},
	{"late-join", "The first 400 messages are available only by request.", (*run).lateJoin, []need{requests, knownFirst}},
	{"tail-gap", "The last messages are lost, and only heartbeats show it.", (*run).tailGap, []need{requests, packetOf(moldcast.Heartbeat, "heartbeat outside its sequence")}},
	{"end-gap", "The last messages are lost, and only End of Session shows it.", (*run).endGap, []need{requests, packetOf(moldcast.End, "End of Session packet")}},
	{"duplicate", "A packet is sent twice.", (*run).duplicate, []need{numbers}},
	{"reorder", "Two packets are swapped.", (*run).reorder, []need{numbers}},
	{"overlap", "A packet has two old and two new messages.", (*run).overlap, []need{numbers, roomForOverlap}},
	{"lost-answer", "The first request for a gap gets no answer.", (*run).lostAnswer, []need{requests}},
	{"slow-answer", "Each answer takes 200 ms.", (*run).slowAnswer, []need{requests}},
	{"double-feed", "Each packet is sent twice during a gap.", (*run).doubleFeed, []need{requests}},
	{"lagging-copy", "Each packet is sent again 20 packets later.", (*run).laggingCopy, []need{numbers}},
	{"other-session", "A packet of another session has the expected number.", (*run).otherSession, []need{sessionNames}},
	{"cut-packet", "A truncated packet precedes the whole one.", (*run).cutPacket, []need{numbers}},
	{"failover", "Lines A and B lose different packets, and then A stops.", (*run).failover, []need{numbers, lineB}},
	{"new-session", "Another session follows and begins at 1. Deliver it, or exit.", (*run).newSession, []need{sessionNames, nextSession}},
	{"silence", "Nothing is sent for the time of 5 heartbeats.", (*run).silence, nil},
	{"burst", "The second with the most messages is sent at twice its speed.", (*run).burst, []need{busiestSecond}},
}

// Scenarios lists the scenarios in the order in which they run.
func Scenarios() []*Scenario { return slices.Clone(scenarios) }

// withhold drops messages on the only line.
func (r *run) withhold(messages moldcast.Range) {
	r.lines[0].script(impair.Drop, messages, 0)
	r.tell(messages.First, "%v was not sent", messages)
}

// fewAnswers shortens a range of long MoldUDP64 messages, because each packet needs a request.
func (r *run) fewAnswers(messages moldcast.Range) moldcast.Range {
	const bytes = 40 << 10
	if r.suite.Feed != moldcast.DefaultFeed {
		return messages
	}
	fitting := r.tape.messagesFrom(messages.First).Fit(int(messages.Len()), bytes)
	return leading(messages, uint64(max(2*shortFault, fitting)))
}

func (r *run) gap() {
	r.withhold(r.place.short)
	r.session()
}

func (r *run) longGap() {
	gap := r.fewAnswers(r.place.long)
	r.withhold(gap)
	r.heartbeat()
	r.pauseAfter(gap.Next)
	r.finish()
}

func (r *run) lateJoin() {
	early := r.fewAnswers(leading(r.tape.Range, r.place.long.Len()))
	r.lines[0].script(impair.Drop, early, 0)
	r.tell(early.First, "the handler joined after %v", early)
	r.advice = "If the handler is meant to begin with the first packet that it receives, use --skip late-join."
	r.pauseAfter(early.Next)
	r.finish()
}

func (r *run) tailGap() {
	r.withhold(r.place.tail)
	r.tell(r.place.tail.First, "only heartbeats followed")
	r.session()
}

func (r *run) endGap() {
	r.withhold(r.place.tail)
	r.heartbeat()
	r.sendUpTo(r.tape.Next)
	r.end()
}

func (r *run) duplicate() {
	r.lines[0].script(impair.Repeat, r.place.packet, 0)
	r.tell(r.place.packet.First, "%v was sent twice", r.place.packet)
	r.session()
}

func (r *run) reorder() {
	r.lines[0].script(impair.Hold, r.place.packet, 1)
	r.tell(r.place.packet.First, "%v was sent after the packet that follows it", r.place.packet)
	r.session()
}

func (r *run) overlap() {
	both := r.place.overlap
	r.heartbeat()
	r.sendUpTo(r.place.short.First)
	r.tell(r.next, "the messages up to %d were sent, and then a packet with %v", r.next-1, both)
	r.offer(both, r.tape.encode(r.tape.session(), r.tape.piece(both)))
	r.finish()
}

func (r *run) lostAnswer() {
	r.requests.loseAnswerWith(r.place.short.First)
	r.gap()
}

func (r *run) slowAnswer() {
	r.tap.delay.Store(int64(answerDelay))
	r.tell(r.place.short.First, "each answer took %v", answerDelay)
	r.gap()
}

func (r *run) doubleFeed() {
	after := moldcast.Range{First: r.place.short.Next, Next: r.tape.Next}
	r.withhold(r.place.short)
	r.tap.delay.Store(int64(openGap))
	r.lines[0].script(impair.Repeat, after, 0)
	r.tell(r.place.short.First, "each packet from %d on was sent twice", after.First)
	r.heartbeat()
	r.sendUpTo(after.First)
	r.drain()
	// On a busy host, the answer could otherwise precede the first copy.
	r.tap.withoutAnswers(func() { r.sendUpTo(r.tape.packetEnd(after.First)) })
	r.pauseAfter(after.First)
	r.finish()
}

func (r *run) laggingCopy() {
	rest := moldcast.Range{First: r.place.short.First, Next: r.tape.Next}
	r.lines[0].script(impair.Repeat, rest, copyLag)
	r.tell(rest.First, "each packet from %d on was sent again %d packets later", rest.First, copyLag)
	r.session()
}

func (r *run) otherSession() {
	name := r.suite.otherName(r.tape.session())
	p := r.tape.piece(r.place.packet)
	for rest := p.Msgs; rest.Len() > 0; {
		if message := rest.Next(); len(message) > 0 {
			message[len(message)-1] ^= 1
			r.foreign = append(r.foreign, message)
		}
	}
	r.heartbeat()
	r.sendUpTo(p.First)
	r.tell(p.First, "a packet of the session %v had the numbers %v", name, p.Range())
	r.lines[0].emit(r.tape.encode(name, p))
	r.finish()
}

func (r *run) cutPacket() {
	r.lines[0].script(impair.Truncate, r.place.packet, cutBytes)
	r.tell(r.place.packet.First, "the packet with %v was sent without its last %d bytes, and then whole", r.place.packet, cutBytes)
	r.session()
}

func (r *run) failover() {
	onA := r.place.short
	onB := span(r.place.long.Next, moldcast.Seq(onA.Len()))
	stop := onB.First + moldcast.Seq(r.place.long.Len())
	r.lines[0].script(impair.Drop, onA, 0)
	r.lines[1].script(impair.Drop, onB, 0)
	r.tell(onA.First, "%v was sent only on line B", onA)
	r.tell(onB.First, "%v was sent only on line A", onB)
	r.tell(stop, "line A stopped before %d", stop)
	r.heartbeat()
	r.sendUpTo(stop)
	r.lines = r.lines[1:]
	r.finish()
}

func (r *run) newSession() {
	r.session()
	r.await(never, settleTime) // It may exit, or open new sockets.
	r.tell(r.next, "the session %v began at 1", r.successor.session())
	r.advice = "If the handler is meant to keep running and to ignore later sessions, use --skip new-session."
	r.begin(r.successor)
	r.heartbeat()
	r.finish()
}

func (r *run) silence() {
	pause := silentBeats * r.suite.Heartbeat
	r.heartbeat()
	r.sendUpTo(r.place.short.First)
	r.tell(r.next, "nothing was sent for %v after message %d", pause, r.next-1)
	r.staySilent(pause)
	r.finish()
}

// burst lets the host drop packets only if the handler can request them. Otherwise the
// load of the host would decide the result.
func (r *run) burst() {
	r.heartbeat()
	r.sendUpTo(r.busiest.First)
	r.drain()
	r.tell(r.next, "%v was sent at twice its recorded speed", r.busiest)
	r.unchecked = requests(r.suite, &r.plan) == nil
	r.wasUnchecked = r.unchecked
	sent := r.play(r.busiest.Next, pace.Config{Speed: 2, MaxIdle: time.Second / 2})
	r.unchecked = false
	r.notef("The burst %v had %s. It was due in %.3f s, and took %.3f s.", r.busiest, counted(sent.Packets, "packet"), sent.Scheduled, sent.Elapsed)
	if !r.wasUnchecked {
		r.notef("The line waited for the handler, because that cannot request what the host drops.")
	}
	r.finish()
}

func (r *run) impaired() {
	r.lines[0].faults = r.suite.Impair
	r.tell(r.tape.First, "the line had the impairment %v", r.suite.Impair)
	r.notef("This scenario sent the messages %v.", r.tape.Range)
	r.excusesLosses = true
	r.heartbeat()
	r.finish()
}
