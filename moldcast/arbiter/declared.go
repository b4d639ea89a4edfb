package arbiter

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// This file passes the doubts of a moldtape server on to the take that it repairs. A stream
// declares them before its messages. A MoldUDP64 server does so only if it is asked, because
// other clients must get plain answers. Its first check asks. Its recording may still grow,
// so an inquiry also follows its repairs.

const (
	inquiryEvery = 5 * time.Second // One inquiry covers all repairs since the last one.

	// A stop and the end of a session wait for the urgent tries, which take about 0.6 s.
	urgentInquiryTries, inquiryTries = 7, 16
)

// A declaration is what a take knows about the doubts of one source.
type declaration struct {
	joins     moldcast.Range // includes all unchecked joins of the source
	inherited moldcast.Range // the value of joins that the take has reported as its own

	unasked   moldcast.Range // includes all repairs since the newest inquiry
	asked     moldcast.Range // includes those that this inquiry is about
	requested moldcast.Seq   // by its newest try
	tries     int            // of this inquiry; 0 after its answer
	due       moldcast.Instant
}

// noteJoinsOfSource remembers where a source proves nothing.
func (t *Take) noteJoinsOfSource(p *Answer) {
	d := &t.declared[p.Source]
	if t.arbiter.cfg.Gap.Sources[p.Source].Reports || !p.Unchecked.Empty() {
		d.joins = p.Unchecked
		t.inheritJoins(d, d.asked)
		t.inheritJoins(d, d.unasked)
	}
	if d.tries > 0 && p.First == d.requested {
		d.tries = 0
		d.due = t.arbiter.now.Add(inquiryEvery)
	}
}

// noteSupplied is called before a source that is no batch server fills r.
func (t *Take) noteSupplied(source int, r moldcast.Range) {
	d, limits := &t.declared[source], t.arbiter.cfg.Gap.Sources[source]
	t.inheritJoins(d, r)
	// The sender's own server holds what the lines carry, and records nothing.
	mayBeRecorder := !limits.Reports && !limits.AtSender
	if mayBeRecorder && t.arbiter.cfg.Proved != nil {
		d.unasked = d.unasked.Span(r)
	}
}

// inheritJoins reports the joins of a source as our own, if it has supplied a message among them.
func (t *Take) inheritJoins(d *declaration, supplied moldcast.Range) {
	if d.joins != d.inherited && !d.joins.Intersect(supplied).Empty() {
		d.inherited = d.joins
		t.noteUnchecked(moldcast.Unconfirmed, d.joins)
	}
}

// needsInquiry reports whether repairs wait for an inquiry that has had fewer than so many tries.
func (d *declaration) needsInquiry(tries int) bool {
	return !d.unasked.Empty() || d.tries > 0 && d.tries < tries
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
	if d.tries == 0 {
		d.asked = moldcast.Range{}
		d.requested = t.head - 1 // Its answer is short.
	}
	d.asked = d.asked.Span(d.unasked)
	d.unasked = moldcast.Range{}
	d.due = t.arbiter.now.Add(t.gaps.RoundTrip() + gap.Backoff(checkEvery, checkLimit, d.tries))
	d.tries = min(d.tries+1, inquiryTries)
	if d.tries > 2 { // The server seems to lack the newest message.
		d.requested = d.asked.Next - 1
	}
	t.requestProof(source, d.requested, nil)
}
