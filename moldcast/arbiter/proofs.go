package arbiter

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

const (
	maxJoins = 100 // that a take tries to prove; older ones stay open

	// Both sides of a join are requested in rounds. The urgent ones take about 10 s, and the
	// end of a session waits for them. The others follow for five minutes.
	urgentRounds, proofRounds = 16, 26
	proofPause                = 30 * time.Second
)

// An openJoin is an unchecked join that a line or a source of repairs may still prove.
type openJoin struct {
	moldcast.Doubt
	sample // of a join with the reason Source

	neighbour moldcast.Seq // the stored side of new messages that fill a hole, or 0
	isProved  bool         // see endJoins

	lowerBy  *sender // has delivered the lower side last
	filled   bool    // a line has delivered new messages between its sides
	repaired bool    // a source has done so

	rounds int
	ration gap.Ration
	due    moldcast.Instant

	// These have a bit for each source. Both sides must be equal in the same round.
	lower, upper, useless uint64
}

func (j *openJoin) last() moldcast.Seq { return j.Range.Next - 1 }

// skips reports whether a part of r lies between the sides of j.
func (j *openJoin) skips(r moldcast.Range) bool {
	return !r.Intersect(moldcast.Range{First: j.Range.First + 1, Next: j.last()}).Empty()
}

// noteUnchecked reports a join.
func (t *Take) noteUnchecked(reason moldcast.DoubtReason, r moldcast.Range) {
	a := t.arbiter
	if reason == moldcast.Conflict && t.conflicts.Intersect(r) == r {
		return
	}
	if reason != moldcast.Conflict || t.conflicts.Empty() {
		a.Counters.UncheckedJoins++
	}
	d := moldcast.Doubt{Reason: reason, Range: r}
	t.track(d)
	if a.cfg.Unchecked != nil {
		a.cfg.Unchecked(t.rec, d)
	}
}

// track remembers an open join. Its two sides cannot prove conflicts, merged joins or unconfirmed messages.
func (t *Take) track(d moldcast.Doubt) {
	switch {
	case d.Reason == moldcast.Conflict:
		t.conflicts = t.conflicts.Span(d.Range)
		t.addUnprovable(t.conflicts)
	case d.Reason == moldcast.Unconfirmed, d.Reason == moldcast.Several:
		t.addUnprovable(d.Range)
	case d.HasTwoSides():
		if len(t.joins) == maxJoins {
			t.addUnprovable(t.joins[0].Range)
			t.addUnprovable(t.joins[0].reported)
			t.joins = slices.Delete(t.joins, 0, 1)
		}
		j := openJoin{Doubt: d}
		if d.Reason == moldcast.Late {
			j.neighbour = j.last()
		}
		if d.Reason == moldcast.Source && d.Range.First <= CommonBeginning {
			j.useless = t.allSources() // That side may be equal in each take, so the supplier itself must have the other.
		}
		t.joins = append(t.joins, j)
		t.joinsBelow = max(t.joinsBelow, d.Range.Next)
	}
}

// endJoins ends the joins for which proves returns true. Each of them waits for the older
// joins that have its neighbour in doubt.
func (t *Take) endJoins(proves func(*openJoin) bool) {
	for i := len(t.joins) - 1; i >= 0; i-- {
		if j := &t.joins[i]; !j.isProved && proves(j) {
			j.isProved = true
			t.endProvedFrom(i)
		}
	}
}

func (t *Take) endProvedFrom(i int) {
	for i < len(t.joins) {
		j := &t.joins[i]
		if !j.isProved || t.mayBeForeign(j.neighbour, t.joins[:i]) {
			i++
			continue
		}
		if j.by != nil {
			t.endSample(j)
		}
		if report := t.arbiter.cfg.Proved; report != nil {
			report(t.rec, j.Doubt)
		}
		t.joins = slices.Delete(t.joins, i, i+1)
	}
}

// proveByLine ends the joins whose sides the stretch of snd has delivered, and those that p
// has closed. p is stored already, and isNew says that it had new messages.
func (t *Take) proveByLine(snd *sender, p *Packet, isNew bool) {
	r, from := p.Range(), snd.stretch.from
	t.endJoins(func(j *openJoin) bool {
		if r.Contains(j.Range.First) && t.compare(p) == Same {
			j.lowerBy = snd
		}
		// The lower side of a skip was delivered before the join existed.
		hasLower := from != 0 && from <= j.Range.First && (j.lowerBy == snd || j.Reason == moldcast.Skipped)
		if hasLower && r.Contains(j.last()) && t.compare(p) == Same {
			return true
		}
		j.filled = j.filled || isNew && j.skips(r)
		return !r.Intersect(j.Range).Empty() && t.skipIsGone(j)
	})
}

// skipIsGone reports whether the lines have delivered all that j had skipped, and none of
// it is in doubt. Each packet then has the next number, which needs no proof.
func (t *Take) skipIsGone(j *openJoin) bool {
	if j.Reason != moldcast.Skipped || !j.filled || j.repaired {
		return false
	}
	missing, _ := t.gaps.Missing(j.Range)
	doubtsFill := func(o openJoin) bool { return o.Reason != moldcast.Skipped && !o.isProved && j.skips(o.Range) }
	return missing.Empty() && !j.skips(t.conflicts) && !slices.ContainsFunc(t.joins, doubtsFill)
}

// noteRepair notes that a source supplies r. It fills any hole exactly, so that proves nothing.
func (t *Take) noteRepair(r moldcast.Range) {
	for i := range t.joins {
		j := &t.joins[i]
		if !j.skips(r) {
			continue
		}
		j.repaired = true
		if j.rounds > urgentRounds/2 { // The source may have been down so far.
			j.rounds = 0
			j.due = 0
			j.ration = gap.Ration{}
		}
	}
}

// proveByAnswer ends the joins whose sides the source of p has repeated in this round.
func (t *Take) proveByAnswer(p *Answer) {
	r, source := p.Range(), uint64(1)<<p.Source
	t.endJoins(func(j *openJoin) bool {
		isLower, isUpper := r.Contains(j.Range.First), r.Contains(j.last())
		if !isLower && !isUpper || j.useless&source != 0 {
			return false
		}
		// The first round asks the source whether it has the same join.
		if j.rounds == 0 || !t.declared[p.Source].joins.Intersect(j.Range).Empty() {
			return false
		}
		match := t.compare(&p.Packet)
		if match == Different {
			j.useless |= source
		}
		if match == Same && isLower {
			j.lower |= source
		}
		if match == Same && isUpper {
			j.upper |= source
		}
		return j.lower&j.upper != 0
	})
}

// mayProve reports whether j has had fewer than so many rounds, and a source may still prove it.
func (t *Take) mayProve(j *openJoin, rounds int) bool {
	wanted := t.arbiter.cfg.Proved != nil && t.active != 0 && !j.isProved
	return wanted && j.rounds < rounds && j.useless != t.allSources()
}

func (t *Take) allSources() uint64 { return 1<<len(t.checks) - 1 }

// proving reports whether a proof or the answer to an inquiry is expected soon.
func (t *Take) proving() bool {
	for i := range t.joins {
		if t.mayProve(&t.joins[i], urgentRounds) {
			return true
		}
	}
	return t.Renewing() || slices.ContainsFunc(t.declared, func(d declaration) bool { return d.needsInquiry(urgentInquiryTries) })
}

// pollProofs requests both sides of the join that is due first. It returns when to call it again.
func (t *Take) pollProofs() moldcast.Instant {
	var first *openJoin
	for i := range t.joins {
		if j := &t.joins[i]; t.mayProve(j, proofRounds) && (first == nil || j.due < first.due) {
			first = j
		}
	}
	if first == nil {
		return moldcast.Never
	}
	a := t.arbiter
	if due := max(first.due, t.proofDue); a.now < due {
		return due
	}
	t.proofDue = a.now.Add(checkEvery)
	if a.cfg.Gap.Pace.Allow(a.now) {
		t.requestSides(first)
	}
	return t.proofDue
}

func (t *Take) requestSides(j *openJoin) {
	pause := gap.Backoff(checkEvery, checkLimit, j.rounds)
	j.rounds++
	if j.rounds >= urgentRounds {
		pause = proofPause
	}
	j.due = t.arbiter.now.Add(pause)
	chosen := j.ration.Choose(t.arbiter.now, t.arbiter.cfg.Gap.Sources, j.useless)
	for source, limits := range t.arbiter.cfg.Gap.Sources {
		isUseless := j.useless&(1<<source) != 0
		if !isUseless && limits.IsBatch() && source != chosen {
			continue // The last round of this source continues.
		}
		j.lower &^= 1 << source
		j.upper &^= 1 << source
		if isUseless {
			continue
		}
		for _, q := range [...]moldcast.Seq{j.Range.First, j.last()} {
			t.request(Request{Range: only(q), Source: source, Check: true, Asks: true, proof: true}, t.sender)
		}
	}
}
