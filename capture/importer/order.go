package importer

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/store"
)

// A capture of several ports is only roughly in the order of time. But a message must be
// stored from the redundant line (A or B) that had it first, so datagrams are sorted before the lines are merged.

const (
	sortWindow = 2048        // how many datagrams are held back for sorting
	maxSkew    = time.Second // A larger step back is a wrong time, or another file.

	// The ring also has the released datagrams that are not imported yet. Those are of the handovers that wait, of the one that
	// is being imported, and of the next one.
	handoverSize = 1024
	maxHandovers = 4
	ringSize     = sortWindow + (maxHandovers+2)*handoverSize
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

// A sorter is a ring of datagrams that an insertion sort keeps in order. It reuses their memory. It holds back those from first
// to end. The earlier ones are released: they no longer move, so another goroutine may read them.
type sorter struct {
	ring       [ringSize]datagram
	first, end uint // They only grow, and at maps them into the ring.
}

func (s *sorter) at(i uint) *datagram { return &s.ring[i%ringSize] }

// push adds a copy of p. If that fills the window, it releases the earliest datagram. It reports whether that completes a handover.
func (s *sorter) push(p *dissect.Packet, flow *capfile.Flow) (isHandoverDue bool) {
	free := s.at(s.end)
	buffer := free.Payload[:0] // The free slot still has the buffer of an earlier datagram.
	free.Packet = *p
	free.Payload = append(buffer, p.Payload...)
	free.flow = flow
	for i := s.end; i > s.first && s.at(i).precedes(s.at(i-1)); i-- {
		*s.at(i), *s.at(i - 1) = *s.at(i - 1), *s.at(i)
	}
	s.end++
	if s.end-s.first < sortWindow {
		return false
	}
	s.first++
	return s.first%handoverSize == 0
}

func (s *sorter) releaseAll() { s.first = s.end }

// earliest returns the lowest time of the datagrams that are held back, or store.Forever if there is none.
func (s *sorter) earliest() moldcast.Stamp {
	earliest := store.Forever
	for i := s.first; i < s.end; i++ {
		earliest = min(earliest, s.at(i).Stamp)
	}
	return earliest
}
