package arbiter

import (
	"cmp"
	"slices"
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

	maxSupplied = 1024 // More ranges are merged, which can only add a doubt.
)

// A declaration is what a take knows about the doubts of one source.
type declaration struct {
	joins     moldcast.Range // includes all unchecked joins of the source
	inherited moldcast.Range // the value of joins that the take has reported as its own

	// Messages of the source are linked to the take if they were equal, or if a join of the take
	// stands for them. These are the lowest end and the highest beginning of such ranges, or 0.
	lowestLinked, highestLinked moldcast.Seq

	unasked   moldcast.Set // the repairs since the newest inquiry
	asked     moldcast.Set // those that this inquiry is about
	requested moldcast.Seq // by its newest try
	tries     int          // of this inquiry; 0 after its answer
	due       moldcast.Instant
}

func (d *declaration) link(r moldcast.Range) {
	d.lowestLinked = min(cmp.Or(d.lowestLinked, r.Next), r.Next)
	d.highestLinked = max(d.highestLinked, r.First)
}

// isCutOff reports whether the joins lie between r and all linked messages. The source
// may hold another take on each side of them, so a comparison counts only for its own side.
func (d *declaration) isCutOff(r moldcast.Range) bool {
	switch {
	case d.joins.Empty():
		return false
	case r.Next <= d.joins.First:
		return d.lowestLinked == 0 || d.lowestLinked > d.joins.First
	case r.First >= d.joins.Next:
		return d.highestLinked < d.joins.Next
	}
	return false // The take inherits the joins themselves.
}

// noteJoinsOfSource remembers where a source proves nothing.
func (t *Take) noteJoinsOfSource(p *Answer) {
	d := &t.declared[p.Source]
	if t.arbiter.cfg.Gap.Sources[p.Source].Reports || !p.Unchecked.Empty() {
		t.noteDeclared(d, p.Unchecked)
	}
	if d.tries > 0 && p.First == d.requested {
		d.tries = 0
		d.asked.Clear()
		d.due = t.arbiter.now.Add(inquiryEvery)
	}
}

// noteDeclared judges the recent repairs again, because their answers may have lacked the joins.
func (t *Take) noteDeclared(d *declaration, joins moldcast.Range) {
	if joins == d.joins {
		return
	}
	d.joins = joins
	for _, r := range slices.Concat(d.asked.Ranges(), d.unasked.Ranges()) {
		t.inheritJoins(d, r)
		if d.isCutOff(r) {
			d.link(r)
			t.noteUnchecked(moldcast.Unconfirmed, r)
		}
	}
}

// noteSupplied is called before a source that is no batch server fills r.
func (t *Take) noteSupplied(source int, r moldcast.Range) {
	d, limits := &t.declared[source], t.arbiter.cfg.Gap.Sources[source]
	t.inheritJoins(d, r)
	if d.isCutOff(r) {
		t.noteUncompared(source, r)
	}
	// The sender's own server holds what the lines carry, and records nothing.
	mayBeRecorder := !limits.Reports && !limits.AtSender
	if mayBeRecorder && t.arbiter.cfg.Proved != nil {
		addSupplied(&d.unasked, r)
	}
}

func addSupplied(s *moldcast.Set, r moldcast.Range) {
	s.Add(r)
	if s.Len() > maxSupplied {
		s.Add(s.Bounds())
	}
}

// inheritJoins reports the joins of a source as our own, if it has supplied a message among them.
func (t *Take) inheritJoins(d *declaration, supplied moldcast.Range) {
	isDoubted := !d.joins.Intersect(supplied).Empty()
	if d.joins != d.inherited && isDoubted {
		d.inherited = d.joins
		t.noteUnchecked(moldcast.Unconfirmed, d.joins)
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
	if d.tries == 0 {
		d.requested = t.head - 1 // Its answer is short.
	}
	for _, r := range d.unasked.Ranges() {
		addSupplied(&d.asked, r)
	}
	d.unasked.Clear()
	d.due = t.arbiter.now.Add(t.gaps.RoundTrip() + gap.Backoff(checkEvery, checkLimit, d.tries))
	d.tries = min(d.tries+1, inquiryTries)
	if d.tries > 2 { // The server seems to lack the newest message.
		d.requested = d.asked.Bounds().Next - 1
	}
	t.requestProof(source, d.requested, nil)
}
