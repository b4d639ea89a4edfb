package merge

import (
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// A Position is where a sender is in a take.
type Position struct {
	Take   *Take
	High   moldcast.Seq // one past its highest message
	passed moldcast.Seq // it has sent two packets at or above this
	newest moldcast.Seq // the first sequence of its newest packet
	Port   uint16       // a restarted sender usually has another UDP port
	Active moldcast.Instant
}

// A Sender is one address on one line.
type Sender struct {
	Line int
	Addr netip.Addr
	Position
	Last       Position         // before its last pause
	Since      moldcast.Instant // its seniority; a lower instant is senior
	Continuity continuity.Sender

	HasSent   bool         // It has delivered messages, perhaps to an earlier process.
	Conflicts int          // packets with other bytes since its last equal one
	Reached   moldcast.Seq // the highest next number of its packets in its take
	Report    report

	storedAt   moldcast.Instant // when it last delivered a new message
	messageAt  moldcast.Instant // when it last delivered messages to a take, new or not
	reportedTo *Take            // see Take.reportAddress
}

// Follow puts snd at a position in a take.
func (snd *Sender) Follow(at Position) {
	snd.Position = at
	if t := at.Take; !slices.Contains(t.senders, snd) {
		t.senders = append(t.senders, snd)
		if slices.Contains(t.storedRegressions, snd.seqRegressionOf(t)) {
			t.SeqRegressions[snd] = t.Head
		}
	}
}

func (snd *Sender) seqRegressionOf(t *Take) moldcast.SeqRegression {
	return moldcast.SeqRegression{Addr: snd.Addr, Line: uint8(snd.Line), Head: t.Head}
}

// Near reports whether at most so many packets of snd lie between a and b.
func (snd *Sender) Near(a, b moldcast.Seq, packets int) bool {
	return snd.Continuity.Near(a, b, packets)
}

// BelongsTo reports whether snd follows t, or did so before a pause.
func (snd *Sender) BelongsTo(t *Take) bool { return snd.Take == t || snd.Last.Take == t }

func (snd *Sender) hasReached(q moldcast.Seq) bool { return max(snd.High, snd.newest) >= q }

// FollowedBy reports whether snd has continued t recently.
func (t *Take) FollowedBy(snd *Sender) bool { return snd.Take == t && t.channel.Recent(snd.Active) }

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

// SendersOn returns the senders on a line that follow t, or did so before a pause. The result
// is valid until the next call.
func (t *Take) SendersOn(line int) []*Sender {
	found := t.found[:0]
	for _, snd := range t.senders {
		if snd.Line == line && snd.BelongsTo(t) {
			found = append(found, snd)
		}
	}
	t.found = found
	return found
}

// UsesOtherLine reports whether a sender on any other line has continued t recently.
func (t *Take) UsesOtherLine(line int) bool {
	return slices.ContainsFunc(t.senders, func(o *Sender) bool { return o.Line != line && t.FollowedBy(o) })
}

// reportAddress records the address with the first packet that snd delivers to t. While the head is
// in doubt, a heartbeat is not enough, so that a restart of this node finds that doubt again.
func (t *Take) reportAddress(snd *Sender, p *Packet) {
	counts := p.Kind == moldcast.Data || p.First == t.Head && t.Unsure != t.Head
	if snd.reportedTo != t && counts {
		snd.reportedTo = t
		t.Writer.AddSender(p.Sender.Addr())
	}
}

// noteSender chooses the sender of t. It changes only when it has stopped, or
// when another one delivers the new messages.
func (t *Take) noteSender(snd *Sender, stored bool) {
	ch, old := t.channel, t.Sender
	if stored {
		snd.storedAt = ch.Now
		t.StoredAt = ch.Now
	}
	if snd.Take != t {
		return
	}
	t.Since = min(t.Since, snd.Since) // Both get the seniority of the older one.
	snd.Since = t.Since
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

// LastActive returns when snd last continued a take.
func (snd *Sender) LastActive() moldcast.Instant { return max(snd.Active, snd.Last.Active) }
