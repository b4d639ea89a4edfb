package listener

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// This file selects the session that is delivered, and notices when the sender has left it. A capture records every session,
// so it needs neither. A Listener delivers one, and the lines may carry others: the site that sent yesterday's session may
// still send its heartbeats, and a sender may start a new session without ending the old one.
//
// Only a message on a line shows for certain which session is in use. So, unless Config.Session names one:
//
//	the first message                                      selects its session
//	a session has only repeated its End of Session          it is yesterday's, and is ignored unless Config.From is above 1
//	only one session sends heartbeats                      its messages are requested, and the first answer selects it
//	several sessions do                                    nothing is requested, and the Listener waits for a message
//	they all announce wanted messages, or have ended       Run fails with ErrAmbiguous
//
// The selection is final, because the application has then received something. If another session takes over, Run fails with
// ErrReplaced; see activity.isReplacedBy.

const (
	maxSessions = 16 // that a Listener watches; the one with the oldest packet is forgotten first

	// idlePatience is how long a session that sends only heartbeats may leave open whether it is the one in use.
	idlePatience = 10 * time.Second

	// outagePatience is how long a silent session is still expected to continue while another one is in use.
	outagePatience = time.Minute
)

// An activity says what the lines have carried of one session. An instant is 0 if there was no such packet.
type activity struct {
	session   moldcast.Session
	packets   int
	announced moldcast.Seq // one past the highest message that its packets have shown to exist

	firstPacket, lastPacket   moldcast.Instant // lastPacket leaves out outdated heartbeats and ends.
	firstMessage, lastMessage moldcast.Instant // lastMessage leaves out copies, such as those of a slower line.
	lastOutdated              moldcast.Instant // of a heartbeat or end that precedes messages that have arrived

	hasEnded    bool // Its newest packet is an End of Session.
	mayBeWanted bool // It has had another packet than an End of Session, or the Listener resumes.
	isLogged    bool
}

// notePacket is called for each packet of a line, of any session.
func (l *Listener) notePacket(now moldcast.Instant, p *merge.Packet) {
	// The packets of one batch have the same instant, but the rules need their order.
	now = max(now, l.lastNoted+1)
	// Only the first pause after a packet of our session may be an outage. Further ones are the slow heartbeats of another session.
	followsPause := now.Sub(l.lastNoted) > l.receiver.Arbiter.Silence()/2
	if followsPause && l.lastPacket() >= l.resumedAt {
		l.resumedAt = now
	}
	l.lastNoted = now
	a := l.activityOf(p.Session)
	if a == nil {
		a = l.addActivity(activity{session: p.Session, firstPacket: now})
	}
	a.packets++
	a.announced = max(a.announced, p.Range().Next)
	var head moldcast.Seq // one past the highest message that has arrived; it is known only for the selected session
	if l.isSelected(a) && l.take != nil && !l.take.isEmpty() {
		head = l.take.done.Bounds().Next
	}
	if p.Kind != moldcast.Data && p.First < head { // A former site or a restarted sender does not show that the session is alive.
		a.lastOutdated = now
		return
	}
	a.lastPacket = now
	a.hasEnded = p.Kind == moldcast.End
	resumes := l.cfg.From > 1 // An application that continues at some number wants a session that has begun before.
	a.mayBeWanted = a.mayBeWanted || !a.hasEnded || resumes
	if p.Kind == moldcast.Data {
		a.firstMessage = moldcast.MinNonZero(a.firstMessage, now)
	}
	if p.Kind == moldcast.Data && p.Range().Next > head {
		a.lastMessage = now
	}
}

// hasOnlyOutdated reports whether outdated heartbeats or ends of the selected session have followed its last other packet.
func (l *Listener) hasOnlyOutdated() bool {
	return slices.ContainsFunc(l.sessions, func(a *activity) bool { return l.isSelected(a) && a.lastOutdated > a.lastPacket })
}

// activityOf returns nil if no line has carried the session.
func (l *Listener) activityOf(s moldcast.Session) *activity {
	for _, a := range l.sessions {
		if a.session == s {
			return a
		}
	}
	return nil
}

func (l *Listener) addActivity(a activity) *activity {
	if len(l.sessions) < maxSessions {
		l.sessions = append(l.sessions, new(a))
		return l.sessions[len(l.sessions)-1]
	}
	var oldest *activity
	for _, o := range l.sessions {
		if !l.isSelected(o) && (oldest == nil || o.lastPacket < oldest.lastPacket) {
			oldest = o
		}
	}
	*oldest = a
	return oldest
}

func (l *Listener) isSelected(a *activity) bool { return l.session != nil && a.session == *l.session }

// mayChangeSession reports whether at most heartbeats and ends have suggested the session so far.
func (l *Listener) mayChangeSession() bool { return !l.hasBegun && !l.isNamed }

// wants reports whether a session is selected, or may still be.
func (l *Listener) wants(s moldcast.Session) bool {
	if !l.mayChangeSession() {
		return *l.session == s
	}
	a := l.activityOf(s)
	return a == nil || a.mayBeWanted
}

// lastPacket returns when a line last delivered a packet of a wanted session, or 0.
func (l *Listener) lastPacket() (last moldcast.Instant) {
	for _, a := range l.sessions {
		if l.wants(a.session) {
			last = max(last, a.lastPacket)
		}
	}
	return last
}

// otherSessions returns the names of the sessions on the lines, except the selected one.
func (l *Listener) otherSessions() (names []moldcast.Session) {
	for _, a := range l.sessions {
		if !l.isSelected(a) {
			names = append(names, a.session)
		}
	}
	return names
}

// reviewSessions runs after each batch of packets. It returns an error if Run must end because of another session.
func (l *Listener) reviewSessions(now moldcast.Instant) error {
	l.logOtherSessions()
	if l.mayChangeSession() {
		return l.chooseSession(now)
	}
	l.closeUnwanted()
	return l.findSuccessor(now)
}

func (l *Listener) logOtherSessions() {
	for _, a := range l.sessions {
		switch {
		case l.isSelected(a) || a.packets < 2 || a.isLogged:
		case l.take != nil:
			a.isLogged = true
			l.cfg.Log.Warn("the lines carry more than one session", "session", l.session, "other", a.session)
		case !l.isNamed && !a.mayBeWanted:
			a.isLogged = true
			l.cfg.Log.Warn("this session has ended already, so the listener waits for the next one; to fetch it, select it by its name", "session", a.session)
		}
	}
}

// chooseSession follows the heartbeats and ends until a message arrives. It sets l.isUndecided, which delays all requests.
func (l *Listener) chooseSession(now moldcast.Instant) error {
	silence := l.receiver.Arbiter.Silence()
	var candidates []*activity
	for _, a := range l.sessions {
		// A session stays a candidate during a silence, which may be an outage. Only a single packet is forgotten.
		if a.mayBeWanted && (a.packets > 1 || now.Sub(a.lastPacket) <= silence) {
			candidates = append(candidates, a)
		}
	}
	// Another session may only be between two heartbeats, so the first one waits for one and a half intervals.
	l.isUndecided = len(candidates) != 1 || !l.isSelected(candidates[0]) || now.Sub(candidates[0].firstPacket) < silence/2
	if len(candidates) < 2 {
		return nil
	}
	isAlive := func(a *activity) bool { return now.Sub(a.lastPacket) <= outagePatience }
	mayOpen := func(a *activity) bool { // Its first message may follow, and would then select it.
		hasWantedMessages := l.cfg.From != 0 && uint64(a.announced) > l.cfg.From
		isNew := now.Sub(a.firstPacket) < idlePatience
		return isAlive(a) && (isNew || !hasWantedMessages && !a.hasEnded)
	}
	if slices.ContainsFunc(candidates, mayOpen) || !slices.ContainsFunc(candidates, isAlive) || !l.inbox.Idle() {
		return nil
	}
	var names []moldcast.Session
	for _, a := range candidates {
		names = append(names, a.session)
	}
	return fmt.Errorf("%w: the sessions %v have sent only heartbeats or ends on %v; select one by its name", ErrAmbiguous, names, l.Addr())
}

// selectTake makes d the take that is delivered.
func (l *Listener) selectTake(d *delivery) {
	if l.take != nil {
		l.take.paused = true
	}
	l.take = d
	l.session = &d.session
	l.totals.Doubts = d.doubts
	d.paused = l.cfg.Advanced.Snapshot != nil
	if d.first != 0 {
		d.startAt(d.first)
	}
}

// begin makes the selection final.
func (l *Listener) begin() {
	l.hasBegun = true
	l.isUndecided = false
}

// closeUnwanted closes a session that was not selected. Its packets then count as those of a wrong session.
func (l *Listener) closeUnwanted() {
	for t := range l.receiver.Arbiter.Takes {
		if !l.wants(t.Name) {
			l.receiver.Arbiter.Reload(arbiter.ID{Session: t.Name})
			return // Reload changes the list of takes. The next call closes any further one.
		}
	}
}

// findSuccessor returns ErrReplaced if another session has taken over from the selected one.
func (l *Listener) findSuccessor(now moldcast.Instant) error {
	own := l.activityOf(*l.session)
	if own == nil {
		return nil // A session that the user has named may begin much later.
	}
	silence := l.receiver.Arbiter.Silence()
	isGuess := !l.isNamed && own.firstMessage == 0 // Only heartbeats or ends have selected the session.
	mayResume := now.Sub(l.resumedAt) < silence    // After an outage of the lines, another session may only be the first to arrive.
	for _, other := range l.sessions {
		switch {
		case other == own, other.packets < 2: // A single packet may be damaged.
		case isGuess && !other.mayBeWanted: // That session is yesterday's.
		case isGuess && other.firstMessage == 0 && other.announced > 1: // That session has messages too, so it may be the right one.
			l.fail(fmt.Errorf("%w: session %v was fetched because only its heartbeats arrived, but now those of session %v arrive too; "+
				"select one of them by its name", ErrAmbiguous, own.session, other.session))
		case isGuess && other.firstMessage != 0:
			// The heartbeats were misleading. The rest of their session is of no use, so it is not even reported as lost.
			l.totals.Successor = other.session.String()
			l.fail(fmt.Errorf("%w: session %v was fetched because only its heartbeats arrived, but now the lines carry messages of session %v; "+
				"select one of them by its name", ErrReplaced, own.session, other.session))
		case !mayResume && own.isReplacedBy(now, other, silence, l.isNamed) && l.hasAllThatCanArrive(now):
			l.totals.Successor = other.session.String()
			return fmt.Errorf("%w: session %v has stopped without an End of Session after message %d, and the lines now carry session %v",
				ErrReplaced, own.session, own.announced-1, other.session)
		}
	}
	return nil
}

// isReplacedBy reports whether other has taken over from a. A sender counts as stopped after the time silence.
//
// Two sessions may also share a group for good, and one of them may be idle or have an outage. So it matters whether a has
// had new messages after the first one of other. isNamed says that the user has selected a, and so knows of the other sessions.
func (a *activity) isReplacedBy(now moldcast.Instant, other *activity, silence time.Duration, isNamed bool) bool {
	// A slower line may still deliver the old session for a while.
	hasContinued := a.lastMessage.Sub(other.firstMessage) > silence
	if now.Sub(a.lastPacket) <= silence {
		// a sends at least heartbeats, but those may come from a site that the feed has left.
		isOvertaken := other.lastMessage > a.lastMessage && !hasContinued
		return !isNamed && isOvertaken && now.Sub(max(a.lastMessage, other.firstMessage)) > idlePatience
	}
	// Heartbeats must not end the Listener during a failover of its sender. Those that began earlier may be yesterday's, and new
	// ones may come from the standby.
	beginsAfterwards := other.firstPacket > a.lastPacket && now.Sub(a.lastPacket) > idlePatience
	hasTakenOver := other.firstMessage != 0 && !hasContinued && other.lastPacket > a.lastPacket
	// If both sessions have sent messages side by side, later packets of other show that the lines work, and that a has stopped.
	// A session that the user has named gets more time to return.
	outlives := !isNamed && other.lastMessage.Sub(a.lastPacket) > silence/2
	hasGivenWay := other.firstMessage != 0 && other.lastPacket.Sub(a.lastPacket) > outagePatience
	return beginsAfterwards || hasTakenOver || outlives || hasGivenWay
}

// hasAllThatCanArrive reports whether the selected session has neither an End of Session nor anything else to wait for.
func (l *Listener) hasAllThatCanArrive(now moldcast.Instant) bool {
	if t := l.arbiterTake(); t != nil && (t.End != 0 || t.Gaps.Open() > 0 && l.hasBegun || l.take.hasBacklog()) {
		return false
	}
	// After a silence of the lines, a peer reports how far the session has come, which may take as long again.
	awaitsPeer := len(l.sources.Peers.Addrs) > 0 && now.Sub(cmp.Or(l.lastMessage, l.began)) < 2*l.receiver.Arbiter.Silence()
	return !awaitsPeer && l.inbox.Idle()
}
