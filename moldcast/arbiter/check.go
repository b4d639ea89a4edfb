package arbiter

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// An answer names its session but not its take. So a stored message is requested
// first, and the answer is compared.
const (
	checkEvery = 10 * time.Millisecond
	checkLimit = time.Second // after this time without an answer, no comparison is possible

	// If a source sends only other messages for this many rounds, it lacks the stored
	// ones. A stream reports that at once, but the answer of a server may be lost.
	serverRounds, streamRounds = 8, 4

	askingTries = 3 // of a first check; see declared.go
)

// A check finds out whether a source of repairs holds the messages of a take.
type check struct {
	match      Match
	equalAt    moldcast.Instant // when the source last sent equal bytes
	answeredAt moldcast.Instant // when it last sent missing messages
	filledAt   moldcast.Instant // the same, also if a newer take exists

	newest, older moldcast.Seq // are requested in turn
	due           moldcast.Instant
	tries         int // since the last equal bytes

	absent  int          // rounds in which the source held neither of them
	witness moldcast.Seq // another message that a server has sent in this round, or 0

	by *supplier // or nil

	answerers answerers // of a batch server
}

func (t *Take) supplierOf(source int) *supplier {
	c := &t.checks[source]
	if c.by == nil {
		c.by = &supplier{bit: 1 << source}
	}
	return c.by
}

// believes reports whether the answers of a source belong to t. It needs a
// comparison, unless none is possible and there is no sign of another take. A venue's
// feed always needs one, because the peer may have guessed the channel and the day.
func (t *Take) believes(source int) bool {
	c, rounds := &t.checks[source], serverRounds
	if t.arbiter.cfg.Gap.Sources[source].Reports {
		rounds = streamRounds
	}
	if c.match != Unknown {
		return c.match == Same
	}
	incomparable := t.lowest == 0 || c.absent >= rounds
	return !t.arbiter.venue() && t.alone() && incomparable
}

// alone reports whether t is the only take that answers could belong to.
func (t *Take) alone() bool {
	s := t.session
	return t.active != 0 && len(s.takes) == 1 && (s.runs == 0 || !slices.ContainsFunc(s.senders, doubted))
}

// upToDate reports whether the lines would have shown a restart of the sender since
// the given instant. They would not while they are silent, or while their packets
// wait in a queue.
func (t *Take) upToDate(since moldcast.Instant) bool {
	switch a := t.arbiter; {
	case t.lowest == 0:
		return true
	case t.behind && !a.overdue(t.active):
		return since != 0 && a.now.Sub(since) <= maxDelay
	default:
		return !a.overdue(max(t.active, since))
	}
}

// usable reports whether a source may receive requests. A check hardly delays a repair:
// a source that keeps answering stays usable, and the first request to a server
// directly follows its check.
func (t *Take) usable(source int) bool {
	if t.arbiter.cfg.Gap.Sources[source].IsBatch() {
		return t.atVenue()
	}
	c, isStream := &t.checks[source], t.arbiter.cfg.Gap.Sources[source].Reports
	if isStream && t.hasPaused(source) && t.needsRenewal(source) && c.tries <= renewalTries {
		return false
	}
	if t.believes(source) && t.upToDate(max(c.equalAt, c.answeredAt)) {
		return true
	}
	uncheckedServer := c.match == Unknown && !isStream
	return uncheckedServer && t.alone() && !t.arbiter.overdue(t.active)
}

// doubt stops the repairs of a session until its sources are checked again,
// because the run may be a restart.
func (a *Arbiter) doubt(s *session, r *run) {
	unexplained := r.same == 0 && r.fills == 0 && !r.afterCut()
	if !r.doubted && (r.different > 0 || unexplained) {
		r.doubted = true
		s.distrust()
	}
}

func doubted(snd *sender) bool { return snd.run != nil && snd.run.doubted }

// mayRestart reports whether a sender of t seems to have restarted: a doubted run
// has gone back in t, or a newer take is being received.
func (t *Take) mayRestart() bool {
	return slices.ContainsFunc(t.session.senders, func(snd *sender) bool {
		newer := snd.take != nil && snd.take.began > t.began && snd.take.followedBy(snd)
		return newer || doubted(snd) && snd.run.home == t && t.arbiter.goesBack(snd.run.First, snd.run.from)
	})
}

// recheck reports whether an answer must wait for another check. A server that
// suddenly sends the first messages, which it has lacked so far, may have restarted.
func (t *Take) recheck(p *Answer) bool {
	c := &t.checks[p.Source]
	if c.match != Same || p.First > t.first+maxRepeat || !t.gaps.Failing(p.First) {
		return false
	}
	t.rechecked = !t.rechecked
	if t.rechecked {
		*c = check{}
	}
	return t.rechecked
}

func (s *session) distrust() {
	for _, t := range s.takes {
		clear(t.checks)
	}
}

// pollCheck checks a source if necessary, and returns when to call it again.
func (t *Take) pollCheck(source int) moldcast.Instant {
	a, c := t.arbiter, &t.checks[source]
	switch {
	case a.cfg.Gap.Sources[source].IsBatch():
		return moldcast.Never
	case t.believes(source) && t.upToDate(c.equalAt) && !t.needsRenewal(source), t.lowest == 0, !t.rec.Room(t.firstMissing()):
		return moldcast.Never
	case a.now < c.due:
	case a.cfg.Gap.Pace.Allow(a.now):
		t.sendCheck(source)
	default:
		return a.now.Add(time.Millisecond)
	}
	return c.due
}

// firstMissing returns the lowest missing message, or else the head.
func (t *Take) firstMissing() moldcast.Seq {
	missing, _ := t.gaps.Missing(moldcast.Range{First: 1, Next: t.head})
	return cmp.Or(missing.First, t.head)
}

// sendCheck requests two messages in turn. A short ring holds only the newest
// one, and an incomplete peer only the older one.
func (t *Take) sendCheck(source int) {
	c := &t.checks[source]
	if c.tries%2 == 0 {
		c.newest = t.head - 1
	}
	// Takes may begin with the same messages, so only the newest ones distinguish them.
	c.older = cmp.Or(c.older, c.newest)
	if len(t.session.takes) == 1 && t.session.runs == 0 {
		c.older = max(t.lowest, t.firstMissing()-1)
	}
	c.older = cmp.Or(t.renewals[source].neighbour, c.older)
	request := t.requestOne
	isLateJoin := t.firstMissing() < t.lowest
	// Later tries do not ask, because a server may refuse a request that reaches beyond its head.
	isFirstOfRecorder := c.tries < askingTries && t.arbiter.cfg.Proved != nil
	if c.match != Same && (isLateJoin || isFirstOfRecorder) {
		request = t.requestProof
	}
	// A server that is slightly behind holds the newest message one round later.
	if c.tries%2 == 0 || c.newest != c.older && !t.arbiter.cfg.Gap.Sources[source].Reports {
		request(source, c.newest, t.sender)
	}
	if c.tries%2 == 1 {
		request(source, c.older, t.sender)
	}
	if c.witness != 0 {
		t.requestOne(source, c.witness, t.sender)
		c.witness = 0
	}
	c.due = t.arbiter.now.Add(gap.Backoff(checkEvery, checkLimit, c.tries/2))
	c.tries++
}

// noteCheck compares an answer that arrives while its source is being checked.
func (t *Take) noteCheck(p *Answer) {
	a, c := t.arbiter, &t.checks[p.Source]
	switch match := t.compare(&p.Packet); {
	case match == Pending:
		c.absent = 0
	case match == Unknown:
		// The server is running. The next rounds show whether it lacks the stored messages.
		if c.match == Unknown && c.witness == 0 && t.alone() && !a.cfg.Gap.Sources[p.Source].Reports {
			c.absent++
			c.witness = p.First
			c.due = min(c.due, a.now.Add(checkEvery))
		}
	case match == Different:
		if c.match != Different && len(t.session.takes) == 1 && t.session.runs == 0 {
			a.Counters.Conflicts++
		}
		t.noteDifferent(p.Source)
	case c.match == Different && a.venue() && p.First < c.newest:
		// Each day may begin with the same messages, so an older one proves nothing.
	case p.First >= min(c.older, c.newest) && t.renew(p):
		t.confirm(p.Source)
		by := t.supplierOf(p.Source)
		by.equal = by.equal[:0] // It may have restarted since the last check.
		t.noteEqual(by, p.Range())
	}
}

// confirm notes that a source holds t. It holds only one take at a time.
func (t *Take) confirm(source int) {
	now, c := t.arbiter.now, t.checks[source]
	if c.match != Same {
		t.gaps.Hurry(now, moldcast.Range{First: 1, Next: t.known})
	}
	for _, other := range t.session.takes {
		if other.checks[source].match == Same {
			other.checks[source] = check{due: now.Add(checkLimit)}
		}
	}
	t.checks[source] = check{match: Same, equalAt: now, by: c.by}
}

// noteFill is called before a source fills a missing range.
func (t *Take) noteFill(source int, r moldcast.Range) {
	t.noteRepair(r)
	if t.arbiter.cfg.Gap.Sources[source].IsBatch() {
		return // repairBatch has judged this answer.
	}
	c := &t.checks[source]
	switch {
	case t.lowest == 0:
		if t.arbiter.overdue(t.active) {
			t.noteReplaced()
		}
		t.unlinkLines() // Their first message is then compared with the source.
		t.supplierOf(source).addEqual(r.First)
	case c.match == Same && t.stale(c):
		c.answeredAt = t.arbiter.now
		c.by = nil
	case c.by != nil && t.hasPaused(source):
		// The proof of an earlier repair says nothing about this one.
		c.by = &supplier{equal: slices.Clone(c.by.equal), bit: c.by.bit}
	}
	t.noteSupplied(source, r)
	c.filledAt = t.arbiter.now
}

// stale reports whether a source that held t may have restarted since, unseen by the lines.
func (t *Take) stale(c *check) bool {
	silence := t.arbiter.now.Sub(max(t.edgeAt, c.equalAt, c.answeredAt))
	return silence > maxDelay+t.gaps.RoundTrip()
}
