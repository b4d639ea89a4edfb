package arbiter

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// This file has what package gate needs of an Arbiter.

// A gate judges senders by the same measures as the Arbiter judges runs.
const (
	StrayPackets   = strayPackets   // This many packets may be forged.
	ConfirmPackets = confirmPackets // This many are a stream.
	MaxDelay       = maxDelay       // A packet that is only out of order is at most this late.
	TakeoverWait   = takeoverWait   // A stream must pause this long before another address replaces it.
	CloseAfter     = closeAfter     // A take that is over is closed after this silence.
)

// Attributed is a Recording that stores who has sent it. Both sinks of a Gate must return such ones.
type Attributed interface {
	Provenance() moldcast.Provenance
	SetProvenance(moldcast.Provenance)
}

// Control gives a gate access to the sessions of an Arbiter. Its methods accept the ID of
// a session that is not open, and then return the zero value.
type Control struct{ *Arbiter }

// Control makes a ask mayCreate before each new take.
func (a *Arbiter) Control(mayCreate func(first *Packet) bool) Control {
	a.mayCreate = mayCreate
	return Control{a}
}

// NewApart returns an Arbiter like a that requests nothing. Each address has its own sessions there.
func (a *Arbiter) NewApart(sink Sink) *Arbiter {
	cfg := a.cfg
	cfg.Gap.Sources = nil
	apart := New(cfg, sink)
	apart.bySender = true
	return apart
}

// SetNow sets the time of the following calls.
func (c Control) SetNow(now moldcast.Instant) { c.now = now }

// OfferFrom is Offer for a packet whose sender the gate has judged.
func (c Control) OfferFrom(from moldcast.LineSender, p *Packet) {
	p.from = from
	c.Offer(c.now, p)
}

// Feed is Config.Feed.
func (c Control) Feed() *feed.Properties { return &c.cfg.Feed }

// Heartbeat is Config.Heartbeat.
func (c Control) Heartbeat() time.Duration { return c.cfg.Heartbeat }

// Quiet is the longest time between two packets of an idle sender, with a margin.
func (c Control) Quiet() time.Duration { return c.quiet() }

// Wants reports whether Config.Sessions accepts a name.
func (c Control) Wants(name moldcast.Session) bool { return c.wants(name) }

// Waiting returns the bytes of all packets that wait for a decision.
func (c Control) Waiting() int { return c.waiting }

// RenewSessionLimit forgets how many sessions have begun lately.
func (c Control) RenewSessionLimit() { c.newSessions = newSessionLimit() }

// Sessions lists the open sessions, oldest first.
func (c Control) Sessions() (ids []ID) {
	for _, s := range c.sessions {
		ids = append(ids, s.id)
	}
	return ids
}

// Has reports whether a session is open.
func (c Control) Has(id ID) bool { return c.find(id) != nil }

// CloseSession closes the takes of a session. Its next packet loads it anew.
func (c Control) CloseSession(id ID) {
	if s := c.find(id); s != nil {
		c.closeSession(s)
	}
}

var noSession session // is only read

func (c Control) read(id ID) *session { return cmp.Or(c.find(id), &noSession) }

// IsLoaded reports whether the sink has provided the stored takes of a session.
func (c Control) IsLoaded(id ID) bool { return c.read(id).loaded }

// IsLoading reports whether the packets of a session wait for the sink.
func (c Control) IsLoading(id ID) bool { return c.read(id).admitted && !c.IsLoaded(id) }

// Current returns the current take of a session, or nil.
func (c Control) Current(id ID) *Take { return c.read(id).current }

// TakesOf returns the open takes of a session. The caller must not change the list.
func (c Control) TakesOf(id ID) []*Take { return c.read(id).takes }

// LastPacket returns when the newest packet of a session arrived.
func (c Control) LastPacket(id ID) moldcast.Instant { return c.read(id).active }

// HasSender reports whether an address that matches has sent a packet of a session.
func (c Control) HasSender(id ID, match func(netip.Addr) bool) bool {
	return slices.ContainsFunc(c.read(id).senders, func(snd *sender) bool { return match(snd.addr) })
}

// IsFollowedBy reports whether a take of a session has received packets of an address.
func (c Control) IsFollowedBy(id ID, addr netip.Addr) bool { return c.read(id).isFollowedBy(addr) }

func (s *session) isFollowedBy(addr netip.Addr) bool {
	return slices.ContainsFunc(s.senders, func(snd *sender) bool {
		return snd.addr == addr && (snd.take != nil || snd.last.take != nil)
	})
}

// SessionID is Packet.ID for the packets of t.
func (t *Take) SessionID() ID { return t.session.id }

// HasNameFor reports whether a take that p begins would have the name of t.
func (t *Take) HasNameFor(p *Packet) bool { return t.arbiter.idOf(t.session, p).Session == t.name }

// Creator is the sender for which t was created, or the zero address if it was loaded.
func (t *Take) Creator() netip.Addr { return t.creator }

// ChosenFor is the sender for which t was loaded, or the zero address.
func (t *Take) ChosenFor() netip.Addr { return t.chosenFor }

// LastSender returns who continues t, and when that last happened. The instant 0 means nobody.
func (t *Take) LastSender() (moldcast.LineSender, moldcast.Instant) {
	if t.sender == nil {
		return moldcast.LineSender{}, 0
	}
	return moldcast.LineSender{Addr: t.sender.addr, Line: t.sender.line}, t.active
}

// ContinuedBeside returns when a sender on any other line last continued t, or 0.
func (t *Take) ContinuedBeside(line int) (last moldcast.Instant) {
	for _, snd := range t.session.senders {
		if snd.take == t && snd.line != line {
			last = max(last, snd.active)
		}
	}
	return last
}

// Began is when t was created or loaded.
func (t *Take) Began() moldcast.Instant { return t.began }

// Ended reports whether the End of Session is confirmed.
func (t *Take) Ended() bool { return t.ended }

// HasMessages reports whether a message is stored.
func (t *Take) HasMessages() bool { return t.lowest != 0 }

// HeadTime is the time of the highest message.
func (t *Take) HeadTime() moldcast.Stamp { return t.headStamp }

// Knows reports whether the message with a number from the wire is known to exist.
func (t *Take) Knows(q moldcast.Seq) bool { return t.number(q) < t.known }

// Holds reports whether p repeats stored messages. It may begin to read the disk.
func (t *Take) Holds(p *Packet) bool { return t.compare(p) == Same }

// IsExtendedBy reports whether p reaches beyond the messages that are known to exist.
func (t *Take) IsExtendedBy(p *Packet) bool {
	return t.number(p.First)+moldcast.Seq(p.Msgs.Len()) > t.known
}

// IsOnlyFilledBy reports whether p adds at most messages that are known to be missing.
func (t *Take) IsOnlyFilledBy(p *Packet) bool {
	if p.Kind != moldcast.Data {
		return t.IsCopy(p)
	}
	q := t.number(p.First)
	precedesLateJoin := q < t.first && t.first > maxBack
	if precedesLateJoin || t.IsExtendedBy(p) {
		return false
	}
	match := t.compare(p)
	return match == Same || match == Unknown
}

// noteSubstitute stores that t rests on the word of a substitute, before p is stored.
func (t *Take) noteSubstitute(p *Packet) {
	by := t.Provenance()
	isNewEnd := p.Kind == moldcast.End && t.end == 0
	if !by.Substitute.IsValid() && (isNewEnd || t.firstNew(p) != 0) {
		by.Substitute = p.from.Addr
		t.rec.(Attributed).SetProvenance(by)
	}
}

// NoteCut stores that the next packets of t are refused.
func (t *Take) NoteCut() {
	if report := t.arbiter.cfg.Unchecked; report != nil {
		report(t.rec, moldcast.Doubt{Reason: moldcast.Dropped})
	}
}

// Provenance says who has sent t. Its Recording must be Attributed.
func (t *Take) Provenance() moldcast.Provenance { return t.rec.(Attributed).Provenance() }

// IsCopy reports whether p tells nothing that t does not hold. t may be nil.
func (t *Take) IsCopy(p *Packet) bool {
	switch {
	case t == nil || p.Kind == moldcast.Unsequenced:
		return false
	case p.First == 0:
		return true
	case p.Kind == moldcast.End:
		return p.First == t.end
	case p.Kind == moldcast.Heartbeat:
		q := t.number(p.First)
		return q <= t.known && !t.arbiter.goesBack(q, t.known)
	}
	same, _ := t.rec.CompareRecent(t.number(p.First), p.Msgs)
	return same == p.Msgs.Len()
}

// IsContinuedBy reports whether p lies where a standby would continue t, which may be nil.
func (t *Take) IsContinuedBy(p *Packet) bool {
	if t == nil || t.end != 0 || p.First == 0 {
		return false
	}
	q := t.number(p.First)
	return distance(q, t.known) <= maxBack && !t.arbiter.goesBack(q, t.known)
}

// MayLack reports whether p has a number that t does not hold.
func (t *Take) MayLack(p *Packet) bool {
	converted := *p
	converted.First = t.number(p.First)
	return t.firstNew(&converted) != 0
}
