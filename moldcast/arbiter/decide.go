package arbiter

import (
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// NewDay is the silence after which a session name is assumed to be reused.
	NewDay = 12 * time.Hour

	// takeoverWait is how long a stream must pause before an announced reset replaces it.
	takeoverWait = 20 * time.Millisecond

	// lineWait is how long a new line waits for slower lines to reach its first packet.
	lineWait = 10 * time.Second

	// undecidedAfter is longer than most decisions take.
	undecidedAfter = 10 * time.Millisecond

	// diskWait is how much longer than usual a decision waits for the disk.
	diskWait = 10 * time.Second
)

// A verdict says what happens to a run. Any value other than the first four
// begins a take, and its text gives the reason.
type verdict string

const (
	wait     verdict = "wait"
	join     verdict = "join"
	reject   verdict = "reject"
	leftOver verdict = "left over" // The heartbeats or ends of an old site are ignored while they repeat their number.

	firstTake  verdict = ""
	followsEnd verdict = "messages follow the End of Session"
)

// evidence is what time and the other packets say about a run.
type evidence struct {
	forced    bool // the decision cannot wait any longer
	final     bool // the normal waiting time is over
	unopposed bool // it is final, and the established stream has not continued
	confirmed bool
}

// ifConfirmed returns v for a confirmed run, and finally rejects an unconfirmed one.
func (e evidence) ifConfirmed(v verdict) verdict {
	switch {
	case e.confirmed:
		return v
	case e.final:
		return reject
	}
	return wait
}

// alone also accepts a single packet that nothing contradicts.
func (e evidence) alone() evidence {
	e.confirmed = e.confirmed || e.unopposed
	return e
}

func (a *Arbiter) decideAll(s *session, force bool) {
	for i := 0; i < len(s.senders) && s.runs > 0; i++ {
		if snd := s.senders[i]; snd.run != nil {
			a.decide(snd, force)
		}
	}
}

// decide ends the run of snd if enough is known, or if force is set.
func (a *Arbiter) decide(snd *sender, force bool) {
	s, r := snd.session, snd.run
	if a.now < s.retryAt {
		return
	}
	if r.home == nil && s.current != nil {
		// Another sender has begun the session meanwhile.
		for _, p := range a.endRun(snd) {
			a.route(s, &p.Packet)
		}
		return
	}
	a.prolong(r)
	force = force || a.waiting > maxWaiting || a.now >= r.due.Add(diskWait)
	var v verdict
	if r.home == nil {
		v = a.judgeFirst(r, force)
	} else {
		if !a.compare(r, force) {
			return
		}
		if t := a.begunElsewhere(r); t != nil {
			a.move(snd, t)
			return
		}
		v = a.judge(r, a.weigh(r, force))
	}
	switch {
	case v == wait:
		a.doubt(s, r)
		return
	case v == leftOver:
		snd.report.outvoted = true
		snd.denies = 0
		a.reject(snd)
		return
	case v == reject && a.cfg.Offline:
		a.salvage(snd)
		return
	case v == reject:
		a.reject(snd)
		return
	case v == join && (r.same > 0 || r.known):
		a.join(snd)
		return
	}
	switch other, pending := a.otherTake(snd, v != join); {
	case other != nil:
		a.move(snd, other)
	case pending && !force:
	case v == join:
		a.join(snd)
	default:
		a.beginTake(snd, v)
	}
}

func (a *Arbiter) weigh(r *run, force bool) (e evidence) {
	e.forced = force
	e.final = force || a.now >= r.due || r.rivals >= confirmPackets || r.isOutvoted()
	e.unopposed = e.final && r.rivals == 0 && r.rivalAt.Sub(r.began) < maxDelay
	switch {
	case r.streak >= confirmPackets:
		e.confirmed = true
	case r.different >= confirmPackets:
		e.confirmed = e.final // Two senders use the name at the same time.
	default:
		e.confirmed = r.streak >= 2 && e.unopposed
	}
	return e
}

// judgeFirst judges a run of a session that has no take.
func (a *Arbiter) judgeFirst(r *run, force bool) verdict {
	switch {
	case !r.Empty(), len(a.cfg.Sessions) > 0:
		return firstTake
	case a.isLeftOver(r):
		return leftOver
	case len(r.packets) > 1, a.cfg.Offline:
		return firstTake
	}
	// A single packet without messages is not worth a recording.
	return evidence{final: force || !a.recent(r.began)}.ifConfirmed(wait)
}

// judge applies the table of the package documentation. It finds strays and restarts,
// and leaves all other runs to judgePlace.
func (a *Arbiter) judge(r *run, e evidence) verdict {
	t := r.home
	back := a.goesBack(r.First, r.from)
	restart := e
	if a.cfg.Feed.Dated() && back || r.reset {
		// No new name announces such a session, and nobody would send its packets again.
		restart.confirmed = a.echoed(r) || e.alone().confirmed || a.continuesReset(r)
	}
	switch {
	case r.isOutvoted() && !r.known:
		return leftOver
	case a.endsHome(r):
		return restart.ifConfirmed("the venue has reset its sequence numbers")
	case r.conflicts() && (back || !a.mayBeStandby(r)):
		return restart.ifConfirmed("the sender repeats sequence numbers with other messages")
	case t.beginsAfterRollOver(&r.packets[0].Packet):
		return "the file is from before a roll-over of the sequence numbers"
	case a.beginsBelow(r):
		return restart.ifConfirmed("the sequence numbers begin again")
	case r.stranger && !a.takesOver(r) && !e.alone().confirmed && r.sample(t) != Same:
		return e.ifConfirmed(wait)
	}
	return a.judgePlace(r, e)
}

// judgePlace judges a run without a conflict by where it lies in its home.
func (a *Arbiter) judgePlace(r *run, e evidence) verdict {
	switch {
	case r.marksBelowHead():
		return evidence{final: e.final}.ifConfirmed(wait) // Only messages can show their take.
	case a.goesBack(r.First, r.from), r.onlyFillsAfterPause():
		return a.judgeBack(r, e)
	case a.jumps(r.First, r.home.known) && !e.confirmed:
		return e.ifConfirmed(wait)
	case a.awaitsReset(r, e):
		return wait
	case r.needsNoProof(), a.seamless(r):
		return join
	case a.mayHaveMissedRestart(r):
		return a.judgeAhead(r, e)
	case a.leadsOtherLines(r):
		return a.judgeOtherLine(r, e)
	}
	return join
}

// judgeOtherLine judges a line that begins above the messages of the other lines.
// Usually it is only faster, and they soon deliver the same bytes.
func (a *Arbiter) judgeOtherLine(r *run, e evidence) verdict {
	match := r.sample(r.home)
	if match == Unknown && r.Next <= r.home.known {
		return join // The other lines have announced these messages, and lost them.
	} else if match == Unknown {
		match = a.probe(r, e.forced)
	}
	switch {
	case match == Different:
		return e.ifConfirmed("the lines carry different messages")
	case match == Same:
		r.proved = true
		return join
	case e.forced, e.final && a.overdue(r.home.active):
		r.sender.suspect = moldcast.Skipped
		return join
	case !e.final, a.now.Sub(r.began) < lineWait:
		return wait
	}
	return e.ifConfirmed("the lines carry different sequence numbers")
}

// judgeBack judges a run that goes back and has no conflict.
func (a *Arbiter) judgeBack(r *run, e evidence) verdict {
	slowLine := a.isSlowLine(r)
	switch {
	case a.fromAnotherDay(r):
		return "the session was silent for 12 hours"
	case r.unproven() && e.confirmed && !slowLine:
		// A needless take only stores messages twice. A wrong join would discard them.
		return "the sequence numbers go back, and the stored messages cannot be read"
	case slowLine, r.hasCaughtUp():
		return join
	case a.restartsAfterEnd(r):
		return e.ifConfirmed("the sequence numbers begin again")
	case r.rivals >= 2: // The established stream continues, so the run is only late.
		return join
	case !e.final:
		return wait
	case !e.confirmed, !r.looksLikeNewStream():
		return join
	case a.isEarlierPart(r), a.connects(r) && !a.nextDay(r), r.onlyLaterMarks():
		return join
	}
	return "the sequence numbers begin again"
}

// judgeAhead judges a run that has no message in common with its home.
func (a *Arbiter) judgeAhead(r *run, e evidence) verdict {
	switch match := a.probe(r, e.forced || r.rivals >= confirmPackets); {
	case match == Pending:
		return wait
	case match == Different:
		return "a source of repairs holds other messages than the archive"
	case match == Same:
		return join
	case a.nextDay(r) && (r.data > 0 || r.First != r.home.known):
		return "the session was silent for 12 hours"
	case r.home.end != 0 && r.First > r.home.end+maxRepeat && !r.onlyEnds():
		return e.alone().ifConfirmed(followsEnd)
	case !a.mayBeTestSender(r):
	case !e.final:
		return wait
	case r.hasLivePredecessor():
		return "another sender uses the session name at the same time"
	}
	return join
}

// otherTake looks for an open take that holds the bytes of the run of snd. After
// a restart, it also accepts a take that another line has just begun.
func (a *Arbiter) otherTake(snd *sender, restarted bool) (found *Take, pending bool) {
	r, newer := snd.run, true
	for _, t := range slices.Backward(snd.session.takes) {
		if t == r.home {
			newer = false
			continue
		}
		switch r.sample(t) {
		case Same:
			return t, false
		case Pending:
			pending = true
		case Unknown:
			begun := (restarted || t.began >= r.began) && a.recent(t.active) && !t.followedOn(snd.line)
			expected := restarted && t.awaited()
			if found == nil && newer && (begun || expected) {
				found = t
			}
		}
	}
	return found, pending
}

// join adds the run of snd to its home.
func (a *Arbiter) join(snd *sender) {
	r, t := snd.run, snd.run.home
	if r.First <= t.head && a.changesAddressInSilence(r) { // A skip after a silence is a join anyway.
		t.unsure = t.head
	}
	packets := a.endRun(snd)
	if r.unproven() {
		snd.suspect = moldcast.Late
	}
	if i := slices.IndexFunc(packets, (*waitingPacket).hasMessages); i >= 0 {
		packets[i].proved = r.proved
	}
	if snd.take != t {
		snd.position = position{take: t, high: min(r.First, t.known), port: r.port}
		first := &packets[0].Packet
		part := a.cfg.Offline && (r.same == 0 || first.timed() && t.apart(first) <= a.Silence())
		if !r.homeLive && !part {
			// A sender that repeats the take is compared until it reaches the head.
			snd.high = r.from
		}
	}
	if t.active == 0 && r.First > t.known {
		t.addBelow(moldcast.Hole{Range: moldcast.Range{First: t.known, Next: r.First}, Before: t.headStamp, After: packets[0].Stamp})
		t.gaps.Prefer(moldcast.Range{First: t.known, Next: r.First}) // A restart is no late join.
		t.claim = claim{by: snd, at: a.now, mark: moldcast.Mark{Next: r.First}, from: t.known}
		t.known = r.First
	}
	if !r.homeLive {
		t.joined = a.now
	}
	snd.active, t.active = a.now, a.now
	t.acceptAll(snd, packets)
}

// reject discards the run of snd, except what lies before an equal packet.
func (a *Arbiter) reject(snd *sender) {
	r := snd.run
	packets := a.endRun(snd)
	snd.rejected = r
	if r.different > 0 && snd.belongsTo(r.home) && snd.near(r.Next, r.home.head, nearPackets) {
		snd.suspect = moldcast.Conflict // Its next packet may continue either stream.
	}
	packets = slices.DeleteFunc(packets, func(p *waitingPacket) bool {
		if p.First == 0 { // Nothing speaks against a packet without a number.
			a.routeUnnumbered(snd, &p.Packet)
		}
		return p.First == 0
	})
	for i, p := range slices.Backward(packets) {
		switch {
		case p.match == Same && !r.stranger:
			r.home.acceptAll(snd.stray(r.from), packets[:i+1])
			return
		case r.different > 0:
			a.Counters.Packets++
			a.Counters.Conflicts += uint64(p.Msgs.Len())
		default:
			a.Counters.Implausible++
		}
	}
}

// stray returns a sender for packets of snd that must not change its position.
func (snd *sender) stray(high moldcast.Seq) *sender {
	return &sender{session: snd.session, line: snd.line, size: snd.size, position: position{high: high}}
}

// move lets snd follow another take, beginning with its run.
func (a *Arbiter) move(snd *sender, t *Take) {
	r := snd.run
	packets := a.endRun(snd)
	snd.previous = snd.position
	snd.suspect = ""
	snd.reached = 0
	snd.denies = 0
	snd.conflicts = 0
	snd.position = position{take: t, high: t.number(r.First), port: r.port, active: a.now}
	if t.active == 0 && t.lowest != 0 {
		snd.high = t.head
	}
	if r.home != nil && r.home.followers() == 0 {
		r.home.confirmEnd()
	}
	t.active = a.now
	packets[0].First = t.number(packets[0].First)
	t.accept(snd, &packets[0].Packet)
	for _, p := range packets[1:] {
		a.route(snd.session, &p.Packet) // The run may contain the next restart.
	}
	a.elect(snd.session)
}

// beginTake creates a take for the run of snd.
func (a *Arbiter) beginTake(snd *sender, cause verdict) {
	s, r := snd.session, snd.run
	switch t, err := a.createTake(s, &r.packets[0].Packet, string(cause)); err {
	case nil:
		if old := r.home; cause == followsEnd { // Nothing shows that the old take has not simply continued.
			old.noteUnchecked(moldcast.Conflict, old.joinAt(old.head))
		}
		if r.reset {
			t.floor = 0 // No lower numbers exist, so they are not requested.
		}
		t.start(t.number(r.First), r.packets[0].Stamp)
		a.move(snd, t)
	case errTooManyTakes:
		a.reject(snd)
	case ErrUnwanted:
		a.Counters.WrongSession += uint64(len(a.endRun(snd)))
	default:
		s.retryAt = a.now.Add(sinkRetry)
	}
}

var errTooManyTakes = errors.New("too many takes are open")

// createTake adds an empty take for its first packet.
func (a *Arbiter) createTake(s *session, first *Packet, cause string) (*Take, error) {
	if len(s.takes) >= a.limits.takes {
		i := slices.IndexFunc(s.takes, (*Take).unused)
		if i < 0 {
			return nil, errTooManyTakes
		}
		a.closeTake(s.takes[i])
	}
	id := a.idOf(s, first)
	rec, err := a.sink.Create(id, cause)
	if err != nil {
		return nil, err
	}
	s.distrust()
	t := a.newTake(s, rec, id.Session)
	t.floor = a.cfg.From
	if s.current == nil {
		s.current = t
	}
	rec.SetCurrent(t == s.current)
	return t, nil
}
