package mcast

import (
	"encoding/binary"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the queue in which the datagrams of a line wait while its receiver is not ready for them. A queue must absorb a
// large burst, yet hundreds of idle ones must cost little, and a datagram must need no allocation or lock. So a queue is a linked
// list of chunks from a shared pool:
//
//	read cursor (consumer) ─▶ chunk ─▶ chunk ─▶ chunk ◀─ write cursor (producer)
//
// The producer calls push for each datagram, and publish for a whole batch. The consumer calls peek and pop, and returns
// each chunk that it has read to the pool.

const (
	chunkBytes   = 88 << 10 // the size of a chunk, rounded up
	chunkEntries = 680      // the most datagrams in a chunk
	minChunks    = 3        // every queue gets these, even if its pool is exhausted
	maxSpares    = 256      // chunks that the pool keeps for reuse; the garbage collector frees the rest
)

// chunk holds consecutive datagrams of one queue.
type chunk struct {
	next    *chunk
	entries [chunkEntries + 1]entry // one more for the end mark
	data    [1 << 16]byte           // the payloads, back to back
}

// entry describes one datagram of a chunk.
type entry struct {
	stamp           moldcast.Stamp // the arrival time by the host's clock
	exact           moldcast.Stamp // the time from the network card or the switch, or 0
	src             packedAddr
	port, size      uint16
	isUnknownSender bool // no line accepts its sender
	end             bool // the end mark, which is no datagram: the queue continues in the next chunk
}

// arrival says when and from where a datagram arrived. With at most four
// fields and no array, the compiler keeps it in registers.
type arrival struct {
	stamp, exact moldcast.Stamp
	src          endpoint
}

// endpoint is an address and a port.
type endpoint struct {
	ip   packedAddr
	port uint16
}

func endpointOf(a netip.AddrPort) endpoint { return endpoint{packAddr(as4(a.Addr())), a.Port()} }

// cursor is a position in a queue.
type cursor struct {
	chunk         *chunk
	entry, offset int // indexes into chunk.entries and chunk.data
}

// pool is the memory that several queues share. A queue may hold twice as much
// as remains free. So one busy queue gets two thirds of the pool, and stalled
// queues always leave room for the others (Choudhury and Hahne, "Dynamic queue
// length thresholds for shared-memory packet switches", 1998).
type pool struct {
	mu        sync.Mutex
	size      int    // in chunks
	available int    // chunks that may still be handed out
	spare     *chunk // a list of returned chunks
	spares    int    // its length
}

func newPool(bytes int) *pool { return &pool{size: bytes / chunkBytes, available: bytes / chunkBytes} }

// get returns a chunk for q. It returns nil if q has used up its share and its receiver has stalled.
func (p *pool) get(q *queue) *chunk {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q.chunks >= p.share() && !q.isReceiverAlive {
		return nil
	}
	q.chunks++
	p.available--
	c := p.spare
	if c == nil {
		return new(chunk)
	}
	p.spare, c.next = c.next, nil
	p.spares--
	return c
}

// share returns the number of chunks that one queue may hold now.
func (p *pool) share() int { return max(minChunks, 2*p.available) }

// isScarce reports whether any queue may hold its share. That needs two thirds of the pool.
func (p *pool) isScarce() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.available < p.size/2
}

// isUsedUp reports whether q holds its share, or more.
func (p *pool) isUsedUp(q *queue) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return q.chunks >= p.share()
}

// put takes back a chunk of q.
func (p *pool) put(q *queue, c *chunk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q.chunks > 0 { // After release it is 0, and the chunk already counts as available.
		q.chunks--
		p.available++
	}
	if p.spares < maxSpares {
		p.spare, c.next = c, p.spare
		p.spares++
	}
}

// release frees the share of a queue that receives nothing more. Its datagrams
// can still be popped.
func (p *pool) release(q *queue) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.available += q.chunks - 1 // queue.init has not taken the first chunk from the pool.
	q.chunks = 0
}

// queue carries the datagrams of one line from one producer to one consumer.
// Their only lock is that of the pool, which they take once for each chunk.
type queue struct {
	published, popped, dropped atomic.Uint64 // totals of datagrams, like pushed
	pushed                     uint64
	read, write                cursor

	// isReceiverAlive lets the queue exceed its share instead of dropping. The producer sets it while the consumer has
	// not stalled. The excess is at most one round, because the producer then stops reading.
	isReceiverAlive bool

	pool   *pool
	chunks int // the number that it holds; guarded by pool.mu
}

func (q *queue) init(p *pool) {
	q.pool = p
	q.chunks = 1
	q.write.chunk = new(chunk) // It is not from the pool, which hundreds of empty queues would exhaust.
	q.read = q.write
}

// push copies a datagram into the queue, or counts it as dropped. The consumer
// sees it after publish.
func (q *queue) push(a arrival, data []byte, isUnknownSender bool) {
	w := &q.write
	if w.entry == chunkEntries || w.offset+len(data) > len(w.chunk.data) {
		next := q.pool.get(q)
		if next == nil {
			q.dropped.Add(1)
			return
		}
		w.chunk.entries[w.entry].end, w.chunk.next = true, next
		*w = cursor{chunk: next}
	}
	w.chunk.entries[w.entry] = entry{
		stamp: a.stamp, exact: a.exact, src: a.src.ip, port: a.src.port, size: uint16(len(data)), isUnknownSender: isUnknownSender,
	}
	w.entry++
	w.offset += copy(w.chunk.data[w.offset:], data)
	q.pushed++
}

// pushDatagram is push for a datagram from Socket.ReadBatch.
func (q *queue) pushDatagram(d *Datagram, isUnknownSender bool) {
	q.push(arrival{stamp: d.Stamp, exact: d.Exact, src: endpointOf(d.Src)}, d.Data, isUnknownSender)
}

// publish shows the pushed datagrams to the consumer.
func (q *queue) publish() { q.published.Store(q.pushed) }

// len returns the number of published datagrams that were not popped yet.
func (q *queue) len() uint64 {
	popped := q.popped.Load()
	return q.published.Load() - popped
}

// peek returns the oldest entry, or nil. It invalidates the last popped datagram.
func (q *queue) peek() *entry {
	if q.len() == 0 {
		return nil
	}
	r := &q.read
	if done := r.chunk; done.entries[r.entry].end {
		*r = cursor{chunk: done.next}
		q.pool.put(q, done)
	}
	return &r.chunk.entries[r.entry]
}

// pop removes the entry that peek returned and describes it in d.
func (q *queue) pop(d *Datagram) {
	r := &q.read
	e := &r.chunk.entries[r.entry]
	end := r.offset + int(e.size)
	d.set(arrival{e.stamp, e.exact, endpoint{e.src, e.port}}, r.chunk.data[r.offset:end:end])
	r.entry, r.offset = r.entry+1, end
	q.popped.Add(1)
}

// set describes a received datagram.
func (d *Datagram) set(a arrival, data []byte) {
	d.Data = data
	d.Src = netip.AddrPortFrom(a.src.ip.addr(), a.src.port)
	d.Stamp = a.stamp
	d.Exact = a.exact
}

// packedAddr is an IPv4 address as a number.
type packedAddr uint32

func packAddr(b [4]byte) packedAddr { return packedAddr(binary.BigEndian.Uint32(b[:])) }

func (a packedAddr) addr() netip.Addr {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], uint32(a))
	return netip.AddrFrom4(b)
}

// as4 returns the bytes of an IPv4 address, and zeros for any other.
func as4(a netip.Addr) [4]byte {
	if !a.Unmap().Is4() {
		return [4]byte{}
	}
	return a.As4()
}
