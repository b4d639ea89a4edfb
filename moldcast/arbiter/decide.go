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

	// takeoverWait is how long a stream must pause before another address replaces it.
	takeoverWait = 20 * time.Millisecond

	// undecidedAfter is longer than most decisions take.
	undecidedAfter = 10 * time.Millisecond

	// diskWait is how much longer than usual a decision waits for the disk.
	diskWait = 10 * time.Second
)

// A verdict says what happens to a run. Any value other than the constants below
// begins another take, and its text gives the reason.
type verdict string

const (
	wait      verdict = "wait"
	join      verdict = "join"
	reject    verdict = "reject"
	firstTake verdict = ""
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
	v := firstTake
	if r.home != nil {
		if !a.compare(r, force) {
			return
		}
		if t := a.begunElsewhere(r); t != nil {
			a.move(snd, t)
			return
		}
		v = a.judge(r, a.weigh(r, force))
	} else if len(r.packets) == 1 && r.Empty() && !a.cfg.Offline && len(a.cfg.Sessions) == 0 {
		// A single packet without messages is not worth a recording.
		v = evidence{final: force || !a.recent(r.began)}.ifConfirmed(wait)
	}
	switch {
	case v == wait:
		a.doubt(s, r)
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
		a.beginTake(snd, string(v))
	}
}

func (a *Arbiter) weigh(r *run, force bool) (e evidence) {
	e.forced = force
	outvoted := r.rivals >= confirmPackets || r.rivals > 0 && r.data == 0
	e.final = force || a.now >= r.due || outvoted
	e.unopposed = e.final && r.rivals == 0 && r.rivalAt.Sub(r.began) < maxDelay
	switch {
	case r.streak >= confirmPackets:
		e.confirmed = !r.stranger || e.final || a.now.Sub(max(r.began, r.rivalAt)) >= takeoverWait
	case r.different >= confirmPackets:
		e.confirmed = e.final // Two senders use the name at the same time.
	default:
		e.confirmed = r.streak >= 2 && e.unopposed
	}
	return e
}

// judge applies the table of the package documentation. It finds strays and restarts,
// and leaves all other runs to judgePlace.
func (a *Arbiter) judge(r *run, e evidence) verdict {
	t := r.home
	echoed := a.echoed(r) && (!r.stranger || e.unopposed)
	// A new address is suspect, unless a second line shows the same, or it has the first messages of the take.
	stranger := r.stranger && (t.lowest != 0 || r.data == 0) && !echoed
	if stranger && !a.cfg.Offline && r.mayBeStray() && r.sample(t) != Same {
		// A pause of the sender does not confirm such a short run. In the end, the
		// run is kept only if it simply continues the take.
		if !e.final || e.unopposed && !e.forced {
			return wait
		}
		onlyStrayMarks := r.data == 0 && r.compared <= strayPackets
		if r.different > 0 || a.jumps(r.First, t.known) || onlyStrayMarks {
			return reject
		}
	}
	back := a.goesBack(r.First, r.from)
	restart := e
	if a.cfg.Feed.Dated() && back || r.reset {
		// No new name announces such a session, and nobody would send its packets again.
		restart.confirmed = echoed || e.alone().confirmed || a.continuesReset(r)
	}
	switch {
	case a.endsHome(r):
		return restart.ifConfirmed("the venue has reset its sequence numbers")
	case r.conflicts() && (back || !a.mayBeStandby(r)):
		return restart.ifConfirmed("the sender repeats sequence numbers with other messages")
	case t.beginsAfterRollOver(&r.packets[0].Packet):
		return "the file is from before a roll-over of the sequence numbers"
	case a.beginsBelow(r):
		return restart.ifConfirmed("the sequence numbers begin again")
	case stranger && !e.alone().confirmed && r.sample(t) != Same:
		return e.ifConfirmed(wait)
	}
	return a.judgePlace(r, e)
}

// judgePlace judges a run without a conflict by where it lies in its home.
func (a *Arbiter) judgePlace(r *run, e evidence) verdict {
	switch {
	case r.repeatsLastMessage():
		return join
	case a.followsEnd(r):
		alone := e.alone()
		alone.confirmed = alone.confirmed && !r.onlyEnds()
		return alone.ifConfirmed("messages follow the End of Session")
	case r.marksBelowHead():
		return evidence{final: e.final}.ifConfirmed(wait) // Only messages can show their take.
	case a.goesBack(r.First, r.from), r.onlyFillsAfterPause():
		return a.judgeBack(r, e)
	case a.unconfirmedJump(r, e):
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
	case !e.final:
		return wait
	case !e.forced && !a.overdue(r.home.active):
		return e.ifConfirmed("the lines carry different sequence numbers")
	}
	r.sender.suspect = moldcast.Skipped
	return join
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
	case slowLine, r.hasCaughtUp(), r.fillsLongHole():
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
	case match == Unknown && r.home.end != 0 && r.First > r.home.end+maxRepeat && !r.onlyEnds():
		return e.ifConfirmed("messages follow the End of Session")
	case match == Unknown && a.nextDay(r) && (r.data > 0 || r.First != r.home.known):
		return "the session was silent for 12 hours"
	case match == Unknown && a.awaitsOtherLine(r, e):
		return wait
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
			snd.high = t.head
		}
	} else if r.fills >= confirmPackets && r.same == 0 && r.rivalAt == 0 {
		snd.high = r.First // The stream continues here. Its highest packet was a stray one.
	}
	if t.active == 0 && r.First > t.known {
		t.addBelow(moldcast.Hole{Range: moldcast.Range{First: t.known, Next: r.First}, Before: t.headStamp, After: packets[0].Stamp})
		t.gaps.Prefer(moldcast.Range{First: t.known, Next: r.First}) // A restart is no late join.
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
	snd.disputed = nil
	snd.suspect = ""
	snd.conduct = conduct{}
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
func (a *Arbiter) beginTake(snd *sender, cause string) {
	s, r := snd.session, snd.run
	switch t, err := a.createTake(s, &r.packets[0].Packet, cause); err {
	case nil:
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
	if len(s.takes) >= maxTakes && !a.cfg.Offline {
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
