package receiver

import (
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// urgentPackets counts a packet that skips messages, and those that then make them a gap; see package merge.
const urgentPackets = 3

// NewUrgency returns the urgency of one line. A datagram that only continues its line causes no request, so it can wait.
func NewUrgency(f feed.Framing) mcast.Urgency { return &urgency{framing: f} }

// parsed is shared by all lines, so that it stays in the processor's cache.
var parsed = sync.Pool{New: func() any { return new(feed.Packet) }}

type urgency struct {
	framing feed.Framing
	units   [64]unitUrgency // Higher units share the places, which makes more datagrams urgent.
}

type unitUrgency struct {
	next   moldcast.Seq
	urgent int // further packets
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
