package arbiter

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// This file has the rules for packets of a venue's server that no comparison vouches for: answers
// to other customers, late answers, and those that have lost their stored neighbour. They wait
// in reserve, because our own requests bring the same messages with a proof. What is still missing
// afterwards is stored behind an unchecked join.

const (
	reserveWait     = 6 * time.Second // outlasts all tries of a gap
	maxReserveBytes = 4 << 20         // of all takes
)

// A reserve holds the waiting packets of one take, oldest first.
type reserve struct {
	packets []*reserved
	last    *reserved // was stored last
}

type reserved struct {
	Packet
	due moldcast.Instant
}

// continues reports whether p is the next packet of the same answer as before, which may be nil.
func (p *reserved) continues(before *reserved) bool {
	return before != nil && p.Sender == before.Sender && p.First == before.Range().Next && p.due.Sub(before.due) <= maxDelay
}

// offerShared handles a packet that belongs to no request.
func (a *Arbiter) offerShared(p *Answer) {
	s := a.find(p.ID())
	if s == nil || s.current == nil {
		a.Counters.WrongSession++
		return
	}
	a.Counters.Packets++
	p.First = s.current.number(p.First)
	s.current.keepInReserve(p)
}

// keepInReserve copies p if it comes from the venue, and t lacks one of its messages.
func (t *Take) keepInReserve(p *Answer) {
	a, from := t.arbiter, p.Sender.Addr()
	if !t.atVenue() {
		return
	}
	if t.noteDispute(&p.Packet) {
		t.distrustAnswerer(p.Source, from)
		return
	}
	known := &t.checks[p.Source].answerers
	isVenue := slices.Contains(known.equal, from) || t.session.isFollowedBy(from) && !known.lineDiffers
	switch q := t.firstNew(&p.Packet); {
	case q == 0:
		a.Counters.Duplicates += p.Range().Len()
	case q < t.lowest: // Other customers would spend our quota on the proofs of a late join.
	case !isVenue || a.reserveBytes+p.Cost() > maxReserveBytes:
		a.Counters.Implausible++
	default:
		t.reserve.packets = append(t.reserve.packets, &reserved{p.Clone(), a.now.Add(reserveWait)})
		a.reserveBytes += p.Cost()
	}
}

// discardReserve forgets the packets of an address.
func (t *Take) discardReserve(from netip.Addr) {
	t.reserve.packets = slices.DeleteFunc(t.reserve.packets, func(p *reserved) bool {
		if p.Sender.Addr() != from {
			return false
		}
		t.arbiter.reserveBytes -= p.Cost()
		t.arbiter.Counters.Implausible++
		return true
	})
}

// useReserve handles the packets that are due at an instant.
func (t *Take) useReserve(at moldcast.Instant) {
	r := &t.reserve
	for len(r.packets) > 0 && r.packets[0].due <= at {
		p := r.packets[0]
		r.packets[0] = nil
		r.packets = r.packets[1:]
		t.arbiter.reserveBytes -= p.Cost()
		t.fillFromReserve(p)
	}
}

func (t *Take) fillFromReserve(p *reserved) {
	missing, _ := t.gaps.Missing(p.Range())
	if missing.Empty() || !t.rec.Room(missing.First) || t.isNearRestart(p.Stamp) || t.noteDispute(&p.Packet) {
		return
	}
	if !p.continues(t.reserve.last) {
		t.noteUnchecked(moldcast.Source, t.joinAt(missing.First))
	}
	t.reserve.last = p
	t.fillGaps(&p.Packet, gap.Live)
	t.fills = appendBounded(t.fills, p.Range(), maxFills)
}
