package impair

import (
	"time"

	"github.com/google/btree"
)

// A queue holds copies of the packets that a Line keeps back, ordered by when they are due. A Line has two: that of delayed
// packets counts in time, and that of reordered packets in packet numbers.
type queue struct {
	*btree.BTreeG[held]
	bytes  int      // of all held packets
	pushed uint64   // counts all packets, to give each its order
	free   [][]byte // buffers for reuse
}

type held struct {
	until int64         // the time or packet number at which it is due
	order uint64        // among packets with the same until
	delay time.Duration // the jitter that a reordered packet still gets when it leaves the queue
	data  []byte
}

func newQueue() queue {
	return queue{BTreeG: btree.NewG(16, func(a, b held) bool {
		return a.until < b.until || a.until == b.until && a.order < b.order
	})}
}

func (q *queue) push(packet []byte, until int64, delay time.Duration) {
	var data []byte
	if last := len(q.free) - 1; last >= 0 {
		data, q.free = q.free[last], q.free[:last]
	}
	q.pushed++
	q.bytes += len(packet)
	q.ReplaceOrInsert(held{until, q.pushed, delay, append(data, packet...)})
}

func (q *queue) due(now int64) bool {
	first, ok := q.Min()
	return ok && first.until <= now
}

// pop removes the first packet. Its data is valid until the next push.
func (q *queue) pop() held {
	first, _ := q.DeleteMin()
	q.bytes -= len(first.data)
	q.free = append(q.free, first.data[:0])
	return first
}
