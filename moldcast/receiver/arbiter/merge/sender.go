package merge

import (
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// A position is how far a sender has come in one take, which is the recording of one run of sequence numbers. A restart of
// the sender begins another take. The zero value is in no take.
type position struct {
	take   *Take
	high   moldcast.Seq // one past its highest message
	passed moldcast.Seq // It has sent two packets at or above this number, so lower ones are hardly just reordered.
	newest moldcast.Seq // the first sequence of its newest packet
	port   uint16
	active moldcast.Instant // when it last continued the take
}

// Take returns the take that the sender follows, or nil.
func (at *position) Take() *Take { return at.take }

// High returns one past the highest message of the sender.
func (at *position) High() moldcast.Seq { return at.high }

// Port returns the UDP source port of the sender. A restarted sender usually has another one.
func (at *position) Port() uint16 { return at.port }

// ActiveAt returns when the sender last continued the take.
func (at *position) ActiveAt() moldcast.Instant { return at.active }

// A Sender is one address on one line (one of the redundant copies of the feed).
// It follows at most one take, and the router judges each of its packets by its
// position there. So a slow line can still deliver the old take while a fast one has begun the next.
//
// A Sender also remembers two earlier positions. After a pause, the last one shows whether it continues where it stopped.
// After a restart, the previous one lets late packets still reach the old take. Each change of state has one method:
//
//	         Follow                 SwitchTo, ResetFor
//	no take ────────► following ──────────────────────► following, with a previous take
//	        ◄────────           ◄──────────────────────
//	      Pause, Forget              ForgetPrevious
type Sender struct {
	Line       int
	Addr       netip.Addr
	Continuity continuity.Sender

	position
	last     position // before its last pause
	previous position // before its last restart

	seniority moldcast.Instant // when it or its take was first seen; the take of a senior sender stays current
	hasSent   bool             // It has delivered messages, perhaps to an earlier process.
	conflicts int              // counts its packets with other bytes than the stored ones, since its last equal one
	reached   moldcast.Seq     // like high, but heartbeats and ends raise it too
	report    report           // the next number according to its newest packet

	storedAt   moldcast.Instant // when it last delivered a new message
	messageAt  moldcast.Instant // when it last delivered messages to a take, new or not
	reportedTo *Take            // the take that has stored its address
}

// NewSender returns the sender of p, which follows no take yet. isListed says that a stored take lists its address, which
// makes it senior to all new senders.
func NewSender(now moldcast.Instant, p *Packet, isListed bool) *Sender {
	snd := &Sender{Line: p.Line, Addr: p.Sender.Addr(), hasSent: isListed}
	if !isListed {
		snd.seniority = now
	}
	return snd
}

// StandIn returns a temporary sender on the same line, for storing packets below high without moving the position of snd.
func (snd *Sender) StandIn(high moldcast.Seq) *Sender {
	return &Sender{Line: snd.Line, Continuity: continuity.NewSender(snd.Continuity.Size()), high: high}
}

// Follow puts snd into t, as if it had sent the messages below high from a port.
func (snd *Sender) Follow(t *Take, high moldcast.Seq, port uint16) {
	snd.position = position{take: t, high: high, port: port}
	if !slices.Contains(t.senders, snd) {
		t.senders = append(t.senders, snd)
		// An earlier process may have seen snd announce less than t holds. That still counts against snd.
		if slices.Contains(t.storedRegressions, snd.seqRegressionOf(t)) {
			t.seqRegressions[snd] = t.Head
		}
	}
}

// SwitchTo makes snd follow t, and remembers the present position as the previous one.
func (snd *Sender) SwitchTo(t *Take, high moldcast.Seq, port uint16) {
	snd.previous = snd.position
	snd.Follow(t, high, port)
}

// ResetFor switches snd to t after a restart. Nothing that snd has sent before counts against it.
func (snd *Sender) ResetFor(t *Take, high moldcast.Seq, port uint16) {
	snd.Continuity.ClearSuspicion()
	snd.reached = 0
	snd.conflicts = 0
	delete(t.seqRegressions, snd)
	snd.SwitchTo(t, high, port)
}

// Activate notes that snd continues t now. A take is dormant until that first happens.
func (snd *Sender) Activate(t *Take) {
	snd.active = t.channel.Now
	t.active = t.channel.Now
}

// AdvanceTo sets the number that the next datagram gets, in a feed that has no numbers of its own.
func (snd *Sender) AdvanceTo(next moldcast.Seq) { snd.high = next }

// Pause makes snd follow no take, and remembers where it was.
func (snd *Sender) Pause() {
	snd.last = snd.position
	snd.position = position{}
	snd.ForgetPrevious()
}

// ReturnToPrevious exchanges the present position and the previous one.
func (snd *Sender) ReturnToPrevious() { snd.position, snd.previous = snd.previous, snd.position }

// ForgetPrevious makes the last restart of snd final.
func (snd *Sender) ForgetPrevious() { snd.previous = position{} }

// Forget removes the positions of snd in a take that is closed.
func (snd *Sender) Forget(t *Take) {
	for _, at := range []*position{&snd.position, &snd.previous, &snd.last} {
		if at.take == t {
			*at = position{}
		}
	}
}

// Last returns the position before the last pause.
func (snd *Sender) Last() *position { return &snd.last }

// Previous returns the position before the last restart.
func (snd *Sender) Previous() *position { return &snd.previous }

// PresentOrLast returns the present position, or Last if snd follows no take.
func (snd *Sender) PresentOrLast() *position {
	if snd.take == nil {
		return &snd.last
	}
	return &snd.position
}

// LastActive returns when snd last continued a take.
func (snd *Sender) LastActive() moldcast.Instant { return max(snd.active, snd.last.active) }

// BelongsTo reports whether snd follows t, or did so before a pause.
func (snd *Sender) BelongsTo(t *Take) bool { return snd.take == t || snd.last.take == t }

// Reached returns the highest next number that the packets of snd have shown since its last restart, or 0.
func (snd *Sender) Reached() moldcast.Seq { return snd.reached }

// HasSent reports whether snd has delivered messages, perhaps to an earlier process.
func (snd *Sender) HasSent() bool { return snd.hasSent }

// Conflicts counts the packets with other bytes since the last equal one.
func (snd *Sender) Conflicts() int { return snd.conflicts }

// IsOutvoted reports whether another address has continued the take while snd sent only heartbeats or ends.
func (snd *Sender) IsOutvoted() bool { return snd.report.outvoted }

// HasRegressed reports whether a heartbeat or end of snd has announced fewer messages than t holds. That expires when t
// stores a higher message.
func (snd *Sender) HasRegressed(t *Take) bool { return t.seqRegressions[snd] == t.Head }

// Near reports whether at most so many packets of snd lie between a and b.
func (snd *Sender) Near(a, b moldcast.Seq, packets int) bool {
	return snd.Continuity.Near(a, b, packets)
}

func (snd *Sender) hasReached(q moldcast.Seq) bool { return max(snd.high, snd.newest) >= q }

// seqRegressionOf returns the form in which the archive stores that snd has regressed in t.
func (snd *Sender) seqRegressionOf(t *Take) moldcast.SeqRegression {
	return moldcast.SeqRegression{Addr: snd.Addr, Line: uint8(snd.Line), Head: t.Head}
}
