package arbiter

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the rules for packets of a venue's server that no comparison vouches for: answers
// to other customers, late answers, and those that have lost their stored neighbour. They wait
// in reserve, because our own requests bring the same messages with a proof. If those fail,
// the packets are stored with a doubt.

const (
	reserveWait     = 6 * time.Second // outlasts the usual tries of a gap, and shows a restart
	reserveEvery    = 250 * time.Millisecond
	maxReserveBytes = 4 << 20 // of all takes
)

// A reserve holds the waiting packets of one take, oldest first.
type reserve struct {
	packets []*reserved
	due     moldcast.Instant // of the next review
}

type reserved struct {
	Packet
	source int
	due    moldcast.Instant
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
	switch {
	case t.firstNew(&p.Packet) == 0:
		a.Counters.Duplicates += p.Range().Len()
	case !isVenue || a.reserveBytes+p.Cost() > maxReserveBytes:
		a.Counters.Implausible++
	default:
		t.reserve.packets = append(t.reserve.packets, &reserved{p.Clone(), p.Source, a.now.Add(reserveWait)})
		a.reserveBytes += p.Cost()
	}
}

// removeReserved removes the packets for which match returns true.
func (t *Take) removeReserved(match func(*reserved) bool) (removed []*reserved) {
	t.reserve.packets = slices.DeleteFunc(t.reserve.packets, func(p *reserved) bool {
		if !match(p) {
			return false
		}
		t.arbiter.reserveBytes -= p.Cost()
		removed = append(removed, p)
		return true
	})
	return removed
}

// discardReserve forgets the packets of an address.
func (t *Take) discardReserve(from netip.Addr) {
	discarded := t.removeReserved(func(p *reserved) bool { return p.Sender.Addr() == from })
	t.arbiter.Counters.Implausible += uint64(len(discarded))
}

// reviewReserve handles the packets for whose messages no answer is expected, or all if final is set.
func (t *Take) reviewReserve(final bool) {
	now := t.arbiter.now
	if len(t.reserve.packets) == 0 || now < t.reserve.due && !final {
		return
	}
	t.reserve.due = now.Add(reserveEvery)
	t.fillFromReserve(t.removeReserved(func(p *reserved) bool {
		return final || now >= p.due && !t.gaps.ExpectsAnswer(p.Range())
	}))
}

// fillFromReserve records one doubt for each series of packets, and then stores them.
func (t *Take) fillFromReserve(packets []*reserved) {
	var doubted moldcast.Set
	var useful []*reserved
	for _, p := range packets {
		// An answer may have filled the gap with another version meanwhile.
		if t.isNearRestart(p.Stamp) || t.noteDispute(&p.Packet) {
			continue
		}
		missing, _ := t.gaps.Missing(p.Range())
		if !missing.Empty() && t.rec.Room(missing.First) {
			doubted.Add(moldcast.Range{First: missing.First, Next: min(p.Range().Next, t.known)})
			doubted.Add(t.gaps.HoleAround(missing)) // The answers for the rest are compared with p.
			useful = append(useful, p)
		}
	}
	for _, r := range doubted.Ranges() {
		t.noteUnchecked(moldcast.Unconfirmed, r)
	}
	for _, p := range useful {
		if !t.noteDispute(&p.Packet) {
			t.fillGaps(&p.Packet, p.source)
		}
	}
}
