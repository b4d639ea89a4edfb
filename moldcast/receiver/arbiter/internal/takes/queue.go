package takes

import (
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// A Queue holds copies of packets that cannot be stored yet, because the recording (take) that they belong to is not
// loaded or not decided. All queues of a channel share one memory limit, so each method that adds or removes packets takes
// the channel.
type Queue struct {
	Packets []*waitingPacket
	Bytes   int
}

// A waitingPacket is a copy in a queue.
type waitingPacket struct {
	merge.Packet
	match merge.Match // the result of its comparison with the take that it may continue
}

// Push appends a copy of p. If the memory limit is reached, p is dropped and counted, and later becomes a gap. An empty
// queue always accepts a packet, because the decisions rely on the first one.
func (q *Queue) Push(ch *merge.Channel, p *merge.Packet) {
	if ch.IsFull() && len(q.Packets) > 0 {
		ch.Drop(p)
		return
	}
	size := p.Cost()
	waiting := &waitingPacket{Packet: p.Clone()}
	waiting.QueuedAt = p.ReceivedAt(ch.Now)
	q.Packets = append(q.Packets, waiting)
	q.Bytes += size
	ch.Reserve(size)
}

// PopAll empties q, and returns its packets.
func (q *Queue) PopAll(ch *merge.Channel) []*waitingPacket {
	packets := q.Packets
	ch.Release(q.Bytes)
	*q = Queue{}
	return packets
}

// Pop removes the first packet. q must not be empty.
func (q *Queue) Pop(ch *merge.Channel) {
	size := q.Packets[0].Cost()
	q.Bytes -= size
	ch.Release(size)
	q.Packets[0] = nil
	q.Packets = q.Packets[1:]
}

// Discard empties q, and counts its packets as dropped.
func (q *Queue) Discard(ch *merge.Channel) {
	for _, p := range q.PopAll(ch) {
		ch.Drop(&p.Packet)
	}
}
