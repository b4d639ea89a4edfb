package arbiter

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file judges heartbeats and ends that disagree with their take. They have no bytes to
// compare. Those of an old site mean nothing, but those of a standby show that it lacks messages.

// A report is the next number according to the newest packet of a sender.
type report struct {
	next     moldcast.Seq
	since    moldcast.Instant // when the sender first sent this number
	outvoted bool             // another address has gone on beside its heartbeats or ends
	doubted  bool             // it has caused a join
}

// screen notes the number that p reports. It returns false if p is a heartbeat or an end that must be ignored.
func (a *Arbiter) screen(snd *sender, p *Packet) bool {
	if next := p.Range().Next; next != snd.report.next {
		snd.report = report{next: next, since: a.now}
	}
	if p.Kind == moldcast.Data {
		return true
	}
	t := snd.home(p)
	if t == nil {
		return !snd.report.outvoted
	}
	isStale := p.First != t.head && (snd.report.outvoted || t.hasOvertaken(snd))
	// An old site is harmless only while the new one is received.
	if t.isDeniedBy(snd, p) && (!isStale || a.now.Sub(t.active) > a.quiet()) {
		snd.denies = t.head
		snd.stretch = stretch{}
		if !isStale && t.isStandingDenial(snd, p) {
			snd.report.doubted = true // The join is stored now, so that a restart of this node cannot forget it.
			t.noteUnchecked(moldcast.Skipped, t.joinOfHead(t.end != 0))
		}
	}
	return !isStale
}

// hasOvertaken reports whether another address on the line of snd has delivered messages
// since snd first sent its present number.
func (t *Take) hasOvertaken(snd *sender) bool {
	return slices.ContainsFunc(t.sendersOn(snd.line), func(o *sender) bool { return o != snd && o.messageAt > snd.report.since })
}

// isDeniedBy reports whether the heartbeat or end p lies below the head and below an earlier packet
// of its line, and is not only out of order. Of a take that is only loaded, no earlier packet is known.
func (t *Take) isDeniedBy(snd *sender, p *Packet) bool {
	if p.First >= t.head || time.Duration(p.Stamp-t.headStamp) <= maxDelay {
		return false
	}
	return t.active == 0 || slices.ContainsFunc(t.sendersOn(snd.line), func(o *sender) bool { return p.First < o.reached })
}

// isStandingDenial reports whether snd has repeated p for two heartbeat intervals, in which nobody
// has continued t. The heartbeats of a restarted sender do not count, because they lead to another take.
func (t *Take) isStandingDenial(snd *sender, p *Packet) bool {
	a := t.arbiter
	unopposed := a.now.Sub(max(snd.report.since, t.active)) >= 2*a.interval()
	beginsAgain := p.Kind == moldcast.Heartbeat && (t.ended || a.goesBack(p.First, t.head))
	return unopposed && !beginsAgain && !snd.report.doubted
}

// sendersOn returns the senders on a line that follow t, or did so before a pause. The result
// is valid until the next call.
func (t *Take) sendersOn(line int) []*sender {
	found := t.arbiter.found[:0]
	for _, snd := range t.session.senders {
		if snd.line == line && snd.belongsTo(t) {
			found = append(found, snd)
		}
	}
	t.arbiter.found = found
	return found
}

// noteDenial reports a join if p continues or ends t at a head that is in doubt.
// A packet that repeats a stored message removes the doubt. equal says that this is known already.
func (t *Take) noteDenial(snd *sender, p *Packet, equal bool) {
	if t.lowest == 0 || snd.denies != t.head && t.unsure != t.head {
		return
	}
	switch {
	case equal, t.compare(p) == Same:
	case p.Kind == moldcast.Data && p.Range().Next > t.head:
		snd.suspect = moldcast.Skipped
	case p.Kind == moldcast.End && p.First == t.head && (t.end == 0 || snd.denies == t.head):
		t.noteUnchecked(moldcast.Skipped, t.joinOfHead(true))
	default:
		return
	}
	snd.denies = 0
	t.unsure = 0
}

// joinOfHead returns the range that puts the highest message in doubt. It leads to the
// next message, or to the previous one if none follows.
func (t *Take) joinOfHead(isLast bool) moldcast.Range {
	if isLast {
		return moldcast.Range{First: max(t.head, 3) - 2, Next: t.head}
	}
	return t.joinAt(t.head)
}

// isLeftOver reports whether r is the End of a session that was never received, while
// another address sends on its line.
func (a *Arbiter) isLeftOver(r *run) bool {
	snd := r.sender
	isNewSite := func(o *sender) bool { return o.line == snd.line && o.addr != snd.addr }
	return r.packets[0].Kind == moldcast.End && slices.ContainsFunc(a.sessions, func(s *session) bool {
		return a.recent(s.active) && slices.ContainsFunc(s.senders, isNewSite)
	})
}
