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
	checkLimit = time.Second // without an answer, nothing can be compared

	// A source lacks the stored messages after so many rounds in which it has only
	// sent others. A stream reports that, but a server's answer may be lost.
	serverRounds, streamRounds = 8, 4
)

// A check finds out whether a source of repairs holds the messages of a take.
type check struct {
	match Match
	at    moldcast.Instant // when the source last sent equal bytes

	seqs  [2]moldcast.Seq // are requested in turn
	due   moldcast.Instant
	tries int // since the last equal bytes

	absent  int          // rounds in which the source did not hold seqs
	witness moldcast.Seq // another message that a server has sent in this round, or 0
	counted bool         // in Counters.UncheckedJoins
}

// believes reports whether the answers of a source belong to t. It believes
// without a comparison only if none is possible, and no other take is in sight.
func (t *Take) believes(source int) bool {
	c, rounds := &t.checks[source], serverRounds
	if t.arbiter.cfg.Gap.Sources[source].Stream {
		rounds = streamRounds
	}
	if c.match != Unknown {
		return c.match == Same
	}
	return t.arbiter.cfg.Compared || t.alone() && (t.lowest == 0 || c.absent >= rounds)
}

// alone reports whether t is the only take that answers could belong to.
func (t *Take) alone() bool {
	s := t.session
	return t.active != 0 && len(s.takes) == 1 && (s.runs == 0 || !slices.ContainsFunc(s.sources, doubted))
}

// upToDate reports whether a restart of a source would have been noticed. That
// is not so while the lines are silent, or while their packets wait in a queue.
func (t *Take) upToDate(source int) bool {
	a, checked := t.arbiter, t.checks[source].at
	switch {
	case a.cfg.Compared || t.lowest == 0:
		return true
	case t.behind:
		return checked != 0 && a.now.Sub(checked) <= maxDelay
	}
	return !a.overdue(max(t.active, checked))
}

// trusts reports whether a source needs no check now.
func (t *Take) trusts(source int) bool { return t.believes(source) && t.upToDate(source) }

// usable reports whether a source may receive requests. The first request to a
// server directly follows the check, so that the check does not delay a repair.
func (t *Take) usable(source int) bool {
	unchecked := t.checks[source].match == Unknown && !t.arbiter.cfg.Gap.Sources[source].Stream
	return t.trusts(source) || unchecked && t.alone() && t.upToDate(source)
}

// doubt stops the repairs of a session until its sources are checked again,
// because the run may be a restart.
func (a *Arbiter) doubt(s *session, r *run) {
	if !r.doubted && (r.different > 0 || r.same == 0 && r.fills == 0) {
		r.doubted = true
		s.distrust()
	}
}

func doubted(src *source) bool { return src.run != nil && src.run.doubted }

func (s *session) distrust() {
	for _, t := range s.takes {
		clear(t.checks)
	}
}

// pollCheck checks a source if necessary, and returns when to call it again.
func (t *Take) pollCheck(source int) moldcast.Instant {
	if t.trusts(source) || t.lowest == 0 || !t.rec.Room(t.firstMissing()) {
		return moldcast.Never
	}
	if t.arbiter.now >= t.checks[source].due {
		t.sendCheck(source)
	}
	return t.checks[source].due
}

// firstMissing returns the lowest missing message, or else the head.
func (t *Take) firstMissing() moldcast.Seq {
	missing, _ := t.gaps.Missing(moldcast.Range{First: 1, Next: t.head})
	return cmp.Or(missing.First, t.head)
}

// sendCheck requests two messages in turn. A short ring holds only the newest
// one, and a slow or incomplete peer only the older one.
func (t *Take) sendCheck(source int) {
	c := &t.checks[source]
	c.seqs = [2]moldcast.Seq{t.head - 1, cmp.Or(c.seqs[1], t.head-1)}
	// Takes may begin with the same messages, so only the newest ones tell them apart.
	if len(t.session.takes) == 1 && t.session.runs == 0 {
		c.seqs[1] = max(t.lowest, t.firstMissing()-1)
	}
	t.requestOne(source, c.seqs[c.tries%2], t.sender)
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
		if c.match == Unknown && c.witness == 0 && t.alone() && !a.cfg.Gap.Sources[p.Source].Stream {
			c.absent++
			c.witness, c.due = p.First, min(c.due, a.now.Add(checkEvery))
		}
	case match == Different:
		if c.match != Different && len(t.session.takes) == 1 && t.session.runs == 0 {
			a.Counters.Conflicts++
		}
		c.match = Different
	case p.First >= c.seqs[1]:
		t.confirm(p.Source)
	}
}

// confirm notes that a source holds t. It holds only one take at a time.
func (t *Take) confirm(source int) {
	now := t.arbiter.now
	if t.checks[source].match != Same {
		t.gaps.Hurry(now, moldcast.Range{First: 1, Next: t.known})
	}
	for _, other := range t.session.takes {
		if other.checks[source].match == Same {
			other.checks[source] = check{due: now.Add(checkLimit)}
		}
	}
	t.checks[source] = check{match: Same, at: now}
}

// noteUnchecked reports that the messages from q on may belong to another take.
func (a *Arbiter) noteUnchecked(t *Take, q moldcast.Seq) {
	if a.Counters.UncheckedJoins++; a.cfg.Unchecked != nil {
		a.cfg.Unchecked(t.rec, q)
	}
}
