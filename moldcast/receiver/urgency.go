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

// urgentPackets covers the packet that skips messages, and the next two. After those, package merge no longer takes the skip
// for reordering, and requests the gap.
const urgentPackets = 3

// NewUrgency returns the test for urgent datagrams on one line of a feed.
func NewUrgency(f feed.Framing) mcast.Urgency { return &urgency{framing: f} }

// parsed holds scratch packets. All lines share them, so that they stay in the processor's cache.
var parsed = sync.Pool{New: func() any { return new(feed.Packet) }}

type urgency struct {
	framing feed.Framing

	// A unit is one of the sequences that share a line. Units from 64 on share these entries, which only makes more datagrams
	// urgent.
	units [64]unitUrgency
}

type unitUrgency struct {
	next   moldcast.Seq // the number that would continue the line
	urgent int          // how many packets are still urgent, including the newest
}

func (u *urgency) IsUrgent(datagram []byte) bool {
	p := parsed.Get().(*feed.Packet)
	defer parsed.Put(p)
	if u.framing.Parse(datagram, p) != nil || p.First == 0 { // A packet without a number cannot show a gap.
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
