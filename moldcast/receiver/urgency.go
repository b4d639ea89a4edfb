package receiver

import (
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// The inbox may let datagrams wait for a moment, so that the receiver handles them in batches. That must not delay a
// request for a gap. This file tells the inbox which datagrams are urgent: those that do not have the next number of their
// line, and the two after them.

// urgentPackets covers the packet that skips messages, and the two later ones that turn the skip into a gap; see package
// merge.
const urgentPackets = 3

// NewUrgency returns the test for urgent datagrams on one line of a feed.
func NewUrgency(f feed.Framing) mcast.Urgency { return &urgency{framing: f} }

// parsed holds scratch packets. All lines share them, so that they stay in the processor's cache.
var parsed = sync.Pool{New: func() any { return new(feed.Packet) }}

type urgency struct {
	framing feed.Framing
	units   [64]unitUrgency // Higher units share the places, which makes more datagrams urgent.
}

type unitUrgency struct {
	next   moldcast.Seq // the number that would continue the line
	urgent int          // how many packets are still urgent, including the newest
}

func (u *urgency) IsUrgent(datagram []byte) bool {
	p := parsed.Get().(*feed.Packet)
	defer parsed.Put(p)
	if u.framing.Parse(datagram, p) != nil || p.First == 0 {
		return false
	}
	unit := &u.units[int(p.Unit)%len(u.units)]
	unit.urgent = max(unit.urgent-1, 0)
	if p.First != unit.next {
		unit.urgent = urgentPackets
	}
	unit.next = p.Range().Next
	return unit.urgent > 0
}
