package impair

import (
	"time"

	"github.com/google/btree"
)

// A queue holds copies of packets until a time or a packet number.
type queue struct {
	*btree.BTreeG[held]
	bytes  int
	pushed uint64
	free   [][]byte
}

type held struct {
	until int64
	order uint64        // among packets with the same until
	delay time.Duration // applies when the packet leaves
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
