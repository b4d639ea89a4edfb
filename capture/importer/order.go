package importer

import (
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A capture of several ports is only roughly in the order of time. But a message must be
// stored from the redundant line (A or B) that had it first, so datagrams are sorted before the lines are merged.

const (
	sortWindow = 2048        // how many datagrams are held back for sorting
	maxSkew    = time.Second // A larger step back is a wrong time, or another file.
)

// A datagram is a packet of a stream, with its own copy of the payload.
type datagram struct {
	dissect.Packet
	flow *capfile.Flow
}

// precedes reports whether d must move in front of o, which was read before it. The datagrams to one address (a flow) keep
// their order.
func (d *datagram) precedes(o *datagram) bool {
	return d.Stamp < o.Stamp && d.flow != o.flow && time.Duration(o.Stamp-d.Stamp) <= maxSkew
}

// A sorter is a ring of datagrams that an insertion sort keeps in order. It reuses their memory.
type sorter struct {
	ring       [sortWindow]datagram
	first, end uint // They only grow, and at maps them into the ring.
}

func (s *sorter) at(i uint) *datagram { return &s.ring[i%sortWindow] }

func (s *sorter) len() int { return int(s.end - s.first) }

// push adds a copy of p. The ring must not be full.
func (s *sorter) push(p *dissect.Packet, flow *capfile.Flow) {
	d := datagram{Packet: *p, flow: flow}
	d.Payload = append(s.at(s.end).Payload[:0], p.Payload...) // The free slot still has the buffer of an earlier datagram.
	i := s.end
	for ; i > s.first && d.precedes(s.at(i-1)); i-- {
		*s.at(i) = *s.at(i - 1)
	}
	*s.at(i) = d
	s.end++
}

// pop removes the earliest datagram. It is valid until the next push.
func (s *sorter) pop() *datagram {
	d := s.at(s.first)
	s.first++
	return d
}
