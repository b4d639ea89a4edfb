package book

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast/support/ordered"
)

// This file makes building books fast. Consecutive messages of a feed belong to different symbols, so applying them in
// order misses the processor's cache for almost each one. But different books are independent. So the books are divided
// into lanes, and messages are queued and then applied lane by lane, on several cores:
//
//	Queue (one goroutine)  finds the book of each message, in sequence order
//	distribute             hands each message to the lane of its book
//	Flush                  runs the lanes in parallel, and adds up their counts
//
// Each book still gets its messages in order. A message that changes all books flushes the queue first. Apply is the plain
// way, which changes the book at once.
//
// Books holds the order books of one feed. Its method route applies at once what a message means for all books, describes that
// in bs.event, and returns the one book that is left to change, or nil. An Event tells the caller what a message has changed.
// Before, Watch and Flushed are the caller's callbacks. maxOrders bounds the open orders of all books together.

// MaxQueued is the most messages of one Flush.
const MaxQueued = 1 << 19

const (
	// The books are divided into lanes, each of which fits into the processor's cache.
	// The number of cores has no effect on any result.
	lanes       = 512
	minParallel = 1 << 10 // Fewer messages are not worth other cores.

	preloadBatch     = 64      // messages whose memory a lane loads together
	maxUndistributed = 1 << 15 // Flush distributes at most so many messages on one core, while the others wait.
)

// A lane owns the books whose Index has the same remainder modulo lanes, and changes them. It writes no shared state while
// it does so. Its counts are added to those of Books afterwards, by collect.
type lane struct {
	books      *Books // read only
	tasks      []task
	preloadSum uint64 // keeps the compiler from dropping the reads of preload

	checks Checks // since the last call of collect
	orders int    // the change in the number of open orders, since the last call of collect

	// These describe the current message.
	event    Event
	bid, ask Level     // the book's best levels before the message
	status   Status    // the book's status before the message
	changes  [2]Change // backs event.Changes; most events need no more

	_ [128]byte // Two cores must not write to the same cache line.
}

// A task is a queued message.
type task struct {
	position int // in Books.queue
	book     *Book
}

// A target is a book with its lane. So a message can be queued without loading its book.
type target struct {
	book *Book
	lane int
}

// target returns the zero target for nil.
func (b *Book) target() target {
	if b == nil {
		return target{}
	}
	return target{b, b.Index % lanes}
}

// Apply applies a message at once. Messages must come in the order of their sequences,
// with a call of Lose for each range of missing ones.
func (bs *Books) Apply(m *Message) *Event {
	bs.Flush()
	b := bs.route(m)
	if b == nil { // The message names no book that is kept here, so route has done all that it means.
		return &bs.event
	}
	return bs.applyTo(b, m)
}

// applyTo applies a message to the book that route has found.
func (bs *Books) applyTo(b *Book, m *Message) *Event {
	l := &bs.lanes[b.target().lane]
	l.apply(b, m)
	bs.collect(l)
	l.event.All = bs.event.All
	return &l.event
}

// Queue is Apply for long series of messages. It may delay the change of a book until Flush,
// and then passes the event of a watched message to Watch. It reports whether every book may have changed.
func (bs *Books) Queue(m *Message, watched bool) (all bool) {
	b := bs.route(m)
	if b != nil {
		bs.enqueue(b.target(), m, watched)
	}
	return bs.event.All
}

// QueueLocal is Queue for a valid message that can change no book but its own.
// For any other message it does nothing, and returns false.
func (bs *Books) QueueLocal(m *Message, watched bool) bool {
	to, isLocal := bs.routeLocal(m)
	if to.book != nil {
		bs.Before(to.book)
		bs.enqueue(to, m, watched)
	}
	return isLocal
}

func (bs *Books) enqueue(to target, m *Message, watched bool) {
	if bs.Detail == OnlyTrades && tradeKindOf[m.op] == "" {
		return
	}
	if len(bs.queue) == cap(bs.queue) {
		bs.queue = slices.Grow(bs.queue, min(3*len(bs.queue), MaxQueued-len(bs.queue))) // Growing fourfold leaves less garbage than append.
	}
	bs.queue = append(bs.queue, *m)
	if watched {
		bs.queue[len(bs.queue)-1].marks |= isWatched
	}
	bs.undistributed = append(bs.undistributed, to)
	if len(bs.undistributed) == maxUndistributed {
		bs.distribute()
	}
	// A lane cannot see the orders that the others add during a Flush. But a message adds at most one order, so a queue
	// this short keeps them below maxOrders together.
	if len(bs.queue) >= bs.batchSize() || bs.orders+len(bs.queue) >= maxOrders {
		bs.Flush()
	}
}

// batchSize returns the number of messages that are worth a Flush. Many books need a long queue,
// so that each is fetched from memory for many messages. A short one stays in the cache.
func (bs *Books) batchSize() int {
	const least, perBook = 4 * minParallel, 64
	return min(least+perBook*len(bs.all), MaxQueued)
}

// Flush applies the queued messages on all cores. The methods that return books call it.
func (bs *Books) Flush() {
	if len(bs.queue) == 0 {
		return
	}
	var running ordered.Queue[*lane]
	if len(bs.queue) >= minParallel { // Otherwise the lanes run one after the other.
		running.Workers = bs.cfg.Workers
	}
	bs.Flushing(len(bs.queue))
	bs.distribute()
	busy := bs.busy
	// The busiest lane begins first, so that all cores end together.
	slices.SortFunc(busy, func(a, b *lane) int { return len(b.tasks) - len(a.tasks) })
	for _, l := range busy {
		running.Go(l.run)
	}
	for running.Len() > 0 {
		running.Next()
	}
	for _, l := range busy {
		bs.collect(l)
	}
	messages := len(bs.queue)
	bs.queue = bs.queue[:0]
	bs.busy = busy[:0]
	bs.Flushed(messages)
}

// distribute hands the newest messages of the queue to their lanes. It takes many at once,
// so that the cache misses for their lanes overlap.
func (bs *Books) distribute() {
	first := len(bs.queue) - len(bs.undistributed)
	for i, to := range bs.undistributed {
		l := &bs.lanes[to.lane]
		if len(l.tasks) == 0 {
			bs.busy = append(bs.busy, l)
		}
		l.tasks = append(l.tasks, task{first + i, to.book})
	}
	bs.undistributed = bs.undistributed[:0]
}

// collect moves the counts of a lane to bs. The lane must not be running.
func (bs *Books) collect(l *lane) {
	bs.Checks.BadOrders += l.checks.BadOrders
	bs.Checks.Crossed += l.checks.Crossed
	bs.orders += l.orders
	l.checks = Checks{}
	l.orders = 0
}

// run applies the queued messages of the lane in order.
func (l *lane) run() *lane {
	for tasks := range slices.Chunk(l.tasks, preloadBatch) {
		l.preload(tasks)
		for _, t := range tasks {
			m := &l.books.queue[t.position]
			l.apply(t.book, m)
			if m.marks&isWatched != 0 {
				l.books.Watch(&l.event, t.position)
			}
		}
	}
	l.tasks = shrunk(l.tasks)[:0]
	return l
}

// preload reads the memory that some messages will need, and has no effect but speed. In short
// loops, the processor waits for many cache misses at once. Otherwise they take most of the time.
func (l *lane) preload(tasks []task) {
	queue := l.books.queue
	var sum uint64
	// The three loops load the messages and books, then the entries of the orders, and then the best levels.
	for _, t := range tasks {
		m := &queue[t.position]
		sum += uint64(m.Seq) + uint64(m.data[len(m.data)-1]) + uint64(t.book.orders.count)
	}
	needed := make([][2]*entry, 0, 2*preloadBatch)
	for _, t := range tasks {
		m := &queue[t.position]
		r := l.books.venue.ruleOf(m)
		needed = append(needed, t.book.orders.nearHome(r.order.of(m)))
		if m.op == opReplace {
			needed = append(needed, t.book.orders.nearHome(r.newOrder.of(m)))
		}
	}
	sum += load(needed)
	for _, t := range tasks {
		sum += t.book.Best(Bid).Size + t.book.Best(Ask).Size + uint64(t.book.Seq)
	}
	l.preloadSum = sum
}

func (l *lane) apply(b *Book, m *Message) {
	l.event = Event{Message: m, Changes: l.changes[:0]}
	l.change(b, l.books.venue.ruleOf(m), m)
	if isTouched := l.event.Book != nil; isTouched {
		l.finish(b)
	}
}

// finish completes the event that touch has begun.
func (l *lane) finish(b *Book) {
	status := b.Status()
	l.event.Quote = b.Best(Bid) != l.bid || b.Best(Ask) != l.ask || status != l.status
	if status == Crossed && l.status != Crossed {
		l.checks.Crossed++
	}
}

func (l *lane) isFull() bool { return l.books.orders+l.orders >= maxOrders }

// touch makes b the book of the current event, and notes its state for finish to compare. It must precede every change of b.
func (l *lane) touch(b *Book) {
	l.event.Book = b
	l.bid = b.Best(Bid)
	l.ask = b.Best(Ask)
	l.status = b.Status()
	b.Seq = l.event.Message.Seq
	b.Time = l.event.Message.Time
}
