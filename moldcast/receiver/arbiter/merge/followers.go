package merge

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file says which senders follow a Take, the recording of one run of sequence numbers. A sender is one address on one
// line, and a line is one of the redundant copies of the feed (A and B). A sender follows a take while its packets
// continue that take, and stops counting after three silent heartbeat intervals. The followers decide whether a take is
// still live, and whether a missing message may still arrive on a slower line.
//
// t.senders lists every sender that has followed t. Each Sender has the take that it follows now (take), and the time at which it
// last continued that (active). t.channel has the current time, and its method Recent applies the limit of three intervals.

// FollowedBy reports whether snd has continued t recently.
func (t *Take) FollowedBy(snd *Sender) bool { return snd.take == t && t.channel.Recent(snd.active) }

// FollowedOn reports whether a sender on a line has continued t recently.
func (t *Take) FollowedOn(line int) bool {
	return slices.ContainsFunc(t.senders, func(snd *Sender) bool { return snd.Line == line && t.FollowedBy(snd) })
}

// Followers counts the senders that have continued t recently.
func (t *Take) Followers() (n int) {
	for _, snd := range t.senders {
		if t.FollowedBy(snd) {
			n++
		}
	}
	return n
}

// Senders returns all senders that have followed t. The caller must not change them.
func (t *Take) Senders() []*Sender { return t.senders }

// SendersOn returns the senders on a line that follow t, or did so before a pause. The result
// is valid until the next call.
func (t *Take) SendersOn(line int) []*Sender {
	found := t.sendersOn[:0]
	for _, snd := range t.senders {
		if snd.Line == line && snd.BelongsTo(t) {
			found = append(found, snd)
		}
	}
	t.sendersOn = found
	return found
}

// reportAddress stores the address of snd in the recording when it first delivers a packet to t.
//
// A new address may mean that the feed has restarted, and a later process trusts the stored addresses as known. So a heartbeat
// stores its address only if it has the take's next number (Head). It does not if another address has taken over at that number
// without an explanation (unsureHead). That address must still be new to a later process, which then raises the same doubt.
func (t *Take) reportAddress(snd *Sender, p *Packet) {
	if snd.reportedTo == t {
		return
	}
	confirmsHead := p.First == t.Head && t.unsureHead != t.Head
	if p.Kind == moldcast.Data || confirmsHead {
		snd.reportedTo = t
		t.Writer.AddSender(p.Sender.Addr())
	}
}

// noteSender chooses Take.Sender, the address to which requests go if the server is at the sender. It is called after a
// packet of snd, and stored says that the packet had new messages. The choice changes
// only when the old sender has stopped, or has delivered nothing new for 100 ms while snd does.
func (t *Take) noteSender(snd *Sender, stored bool) {
	ch, old := t.channel, t.Sender
	if stored {
		snd.storedAt = ch.Now
		t.StoredAt = ch.Now
	}
	if snd.take != t {
		return
	}
	// Seniority is when a sender was first seen, and keeps a newcomer from displacing its take. Both get the earlier time.
	t.Seniority = min(t.Seniority, snd.seniority)
	snd.seniority = t.Seniority
	stopped := old == nil || !t.FollowedBy(old)
	if stopped || stored && (old.storedAt == 0 || ch.Now.Sub(old.storedAt) > continuity.ReorderWindow) {
		t.Sender = snd
	}
}

// IsOnItsWay reports whether a slower line may still deliver a missing range.
func (t *Take) IsOnItsWay(missing moldcast.Range) bool {
	return slices.ContainsFunc(t.senders, func(snd *Sender) bool {
		return t.FollowedBy(snd) && !snd.hasReached(missing.Next)
	})
}
