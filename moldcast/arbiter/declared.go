package arbiter

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// This file passes the doubts of a moldtape server on to the take that it repairs. A stream
// declares them before its messages. A MoldUDP64 server sends them with the messages, but only to a
// client that asks, because other clients must get plain answers. Each request asks with its time to live.
// A proxy replaces that, so the first check also asks with its count, and the server remembers the socket.
// A server forgets that when it restarts, so an inquiry asks again after its repairs.

const (
	inquiryEvery = 5 * time.Second // One inquiry covers all repairs since the last one.

	// The end of a session waits for the urgent tries, which take about 0.6 s.
	urgentInquiryTries, inquiryTries = 7, 16
)

// A declaration is what a take knows about the doubts of one source.
type declaration struct {
	joins moldcast.Range // includes all unchecked joins of the source

	unasked    moldcast.Set // the repairs since the newest inquiry, with their links
	asked      moldcast.Set // those that this inquiry is about
	requested  moldcast.Seq // by its newest try
	tries      int          // of this inquiry; 0 after its answer
	due        moldcast.Instant
	answeredAt moldcast.Instant
}

// forgetAnswered waits a little, because a plain answer with the same first message may precede that of the inquiry.
func (d *declaration) forgetAnswered(now moldcast.Instant) {
	if d.tries == 0 && now.Sub(d.answeredAt) > checkLimit {
		d.asked.Clear()
	}
}

// noteJoinsOfSource remembers where a source proves nothing.
func (t *Take) noteJoinsOfSource(p *Answer) {
	d := &t.declared[p.Source]
	d.forgetAnswered(t.arbiter.now)
	if t.arbiter.cfg.Gap.Sources[p.Source].Reports || !p.Unchecked.Empty() {
		t.noteDeclared(d, p.Unchecked)
	}
	if d.tries > 0 && p.First == d.requested {
		d.tries = 0
		d.answeredAt = t.arbiter.now
		d.due = t.arbiter.now.Add(inquiryEvery)
	}
}

// noteDeclared judges the recent repairs again, because their answers may have lacked the joins.
func (t *Take) noteDeclared(d *declaration, joins moldcast.Range) {
	if joins == d.joins {
		return
	}
	d.joins = joins
	recent := d.asked.Clone() // A newer repair may be linked to an older one.
	for _, r := range d.unasked.Ranges() {
		recent.Add(r)
	}
	for _, r := range recent.Ranges() {
		t.inheritJoins(d, r)
	}
}

// noteSupplied is called before a source that is no batch server fills r.
func (t *Take) noteSupplied(source int, r moldcast.Range) {
	d, limits := &t.declared[source], t.arbiter.cfg.Gap.Sources[source]
	t.inheritJoins(d, r)
	relied, isLinked := t.linkOrDoubt(t.supplierOf(source), r, d.joins)
	if isLinked {
		t.noteLinked(source, r)
	}
	// The sender's own server holds what the lines carry, and records nothing.
	mayBeRecorder := !limits.Reports && !limits.AtSender
	if mayBeRecorder && t.arbiter.cfg.Proved != nil {
		d.unasked.AddBounded(relied, maxRanges)
	}
}

// inheritJoins reports the joins of a source as our own, together with the repairs that reach into them.
func (t *Take) inheritJoins(d *declaration, repairs moldcast.Range) {
	_, isDoubted := t.hasUnprovable(repairs)
	if d.joins.Overlaps(repairs) && !isDoubted {
		t.noteUnchecked(moldcast.Unconfirmed, d.joins.Span(repairs))
	}
}

// needsInquiry reports whether repairs wait for an inquiry that has had fewer than so many tries.
func (d *declaration) needsInquiry(tries int) bool {
	return d.unasked.Len() > 0 || d.tries > 0 && d.tries < tries
}

// BeginStop says that Close follows as soon as a is not Busy. Inquiries then wait no longer.
func (a *Arbiter) BeginStop() { a.stopping = true }

// pollInquiries sends the inquiries that are due, and returns when to call it again.
func (t *Take) pollInquiries() moldcast.Instant {
	a, next := t.arbiter, moldcast.Never
	for source := range t.declared {
		d := &t.declared[source]
		if !d.needsInquiry(inquiryTries) {
			continue
		}
		isEnding := a.stopping || t.end != 0 && !t.gaps.Busy(a.now)
		isLast := isEnding && d.tries == 0
		if (a.now >= d.due || isLast) && a.cfg.Gap.Pace.Allow(a.now) {
			t.sendInquiry(source)
		}
		next = min(next, max(d.due, a.now.Add(time.Millisecond)))
	}
	return next
}

func (t *Take) sendInquiry(source int) {
	d := &t.declared[source]
	d.forgetAnswered(t.arbiter.now)
	if d.tries == 0 {
		d.requested = t.head - 1 // Its answer is short.
	}
	for _, r := range d.unasked.Ranges() {
		d.asked.AddBounded(r, maxRanges)
	}
	d.unasked.Clear()
	d.due = t.arbiter.now.Add(t.gaps.RoundTrip() + gap.Backoff(checkEvery, checkLimit, d.tries))
	d.tries = min(d.tries+1, inquiryTries)
	if d.tries > 2 { // The server seems to lack the newest message.
		d.requested = d.asked.Bounds().Next - 1
	}
	t.requestProof(source, d.requested, nil)
}
