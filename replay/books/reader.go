package books

import (
	"context"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// Message describes the next message of a recording, or the next hole, which is a range that the recording lacks. At CME, a
// sequence number stands for a whole packet, so its parts are several Messages with the same Seq.
type Message struct {
	Seq     moldcast.Seq
	Time    moldcast.Stamp // by Recording.Clock; for a hole or a wrong time, the latest time before it
	Venue   moldcast.Stamp // like Time, but always by the venue's clock
	Arrival moldcast.Stamp // when its packet was received; 0 for a hole
	Hole    *moldcast.Hole // nil for a message
}

// Reader applies the messages of a recording to order books, in sequence order. The caller decides where to stop, so each
// step has two halves: Peek returns the next message with its time, and then Apply, Queue or Skip consumes it.
//
//	for m, err := r.Peek(); err == nil && m.Time <= goal; m, err = r.Peek() {
//		r.Apply(report)
//	}
//
// A single wrong time must not end such a loop early. So the Reader decodes ahead, and replaces a time that does not fit
// its neighbours. It belongs to one goroutine.
type Reader struct {
	Books      *book.Books
	Clock      moldcast.Stamp // the latest Message.Time so far
	WrongTimes uint64         // how many messages so far had a wrong time, which Message.Time has replaced

	by       Clock          // the clock of Message.Time
	disorder moldcast.Stamp // how far a Message.Time may lie before Clock
	maxWait  moldcast.Stamp // how long a message may wait for an earlier one that is late; 0 by the venue's clock
	venue    moldcast.Stamp // the latest Message.Venue so far

	rec        *Recording
	began      Checkpoint // where the Reader has started
	ahead      lookahead  // the decoded messages from next on, in a ring whose oldest index is first, and the holes among them
	next       Message    // Its Seq is always valid, and the rest only if peeked is set.
	peeked     bool
	isInPacket bool   // Some parts of the CME packet next.Seq are applied, and others are not yet.
	missing    uint64 // messages below next.Seq that were not applied
	polls      uint64 // messages since PeekContext last checked its context
}

// reader returns a Reader that continues at c with books that are in the state of c.
func (rec *Recording) reader(books *book.Books, c Checkpoint) *Reader {
	r := &Reader{
		Books: books, Clock: c.Time, by: rec.Clock, disorder: rec.disorder(), venue: c.Time,
		rec: rec, began: c, next: Message{Seq: c.Seq}, missing: c.Missing,
	}
	if r.by == Arrival {
		r.Clock = rec.arrivalBefore(c.Seq)
		r.disorder = 0
		r.maxWait = MaxWait
	}
	r.readAgain()
	return r
}

// readAgain discards what was read ahead, so that the next Peek sees the recording as it is now.
func (r *Reader) readAgain() {
	r.peeked = false
	r.ahead = lookahead{books: r.Books, decoder: r.rec.decoderAt(r.Seq()), cursor: r.rec.view.Scan(r.Seq()), disorder: r.rec.disorder()}
	r.ahead.cursor.SetWorkers(r.rec.Workers())
}

// Seq returns the sequence of the next message. The books stand for all below it.
func (r *Reader) Seq() moldcast.Seq { return r.next.Seq }

// Outdated reports whether the books should be built again, because messages or instrument definitions that they lack have
// been stored since.
func (r *Reader) Outdated() bool {
	isRepaired := r.missing > 0 && r.missing > MissingBelow(r.rec.view, r.Seq())
	return isRepaired || r.rec.definitions.isOutdated()
}

// Peek returns what comes next, without applying it. It returns io.EOF until more is stored. If it is called again at a
// hole, it checks whether the hole has been filled.
func (r *Reader) Peek() (Message, error) {
	if r.peeked && r.next.Hole == nil {
		return r.next, nil
	}
	if r.peeked {
		r.readAgain()
	}
	if err := r.ahead.fill(); err != nil {
		return Message{}, err
	}
	r.peeked = true
	if holes := r.ahead.holes; len(holes) > 0 && holes[0].Range.First == r.Seq() {
		r.next = Message{Seq: r.Seq(), Time: r.Clock, Venue: r.venue, Hole: &holes[0]}
		return r.next, nil
	}
	venue := r.ahead.checkedTime(r.venue) // A time that does not fit its neighbours is replaced.
	r.next = Message{Seq: r.Seq(), Time: venue, Venue: venue, Arrival: r.message().Arrival}
	if r.by == Arrival {
		r.next.Time = r.arrivalTime()
	}
	return r.next, nil
}

// DeferRefresh reports whether the message from Peek may be part of a refresh whose rest is not stored yet. In a refresh,
// NYSE sends all orders of a book again, and only the following messages show whether it is complete. After true, the
// caller must call Peek again, which looks for that rest.
func (r *Reader) DeferRefresh() bool {
	w := &r.ahead
	// The witnesses are the next few messages. If they are decoded, it is already known whether the refresh continues.
	hasWitnesses := w.at(w.first+witnesses).Seq == r.Seq()+witnesses
	if hasWitnesses || !w.decoder.MayPrecedeRefresh(r.message()) {
		return false
	}
	r.readAgain()
	return true
}

// PeekContext is Peek for long loops. From time to time it reports the progress,
// and returns the error of ctx.
func (r *Reader) PeekContext(ctx context.Context) (Message, error) {
	const every = 1 << 14
	m, err := r.Peek()
	r.polls++
	if err != nil || r.polls < every || r.isInPacket {
		return m, err
	}
	r.polls = 0
	r.rec.reportProgress(r.Seq())
	return m, ctx.Err()
}

// walk passes each stored message or hole that begins below end to visit. That function must apply or skip it, or else
// return false, which ends the walk.
func (r *Reader) walk(ctx context.Context, end moldcast.Seq, visit func(Message) bool) error {
	for r.Seq() < end {
		m, err := r.PeekContext(ctx)
		if err == io.EOF {
			break
		}
		if err != nil || !visit(m) {
			return err
		}
	}
	return nil
}

// message returns the decoded form of the message from Peek.
func (r *Reader) message() *book.Message { return r.ahead.at(r.ahead.first) }

// stream returns a number that is equal for the messages that the venue sends in the order of their times.
func (r *Reader) stream() uint64 { return r.ahead.decoder.Stream(r.message()) }

// inOrder reports whether all messages come in the order of their times.
func (r *Reader) inOrder() bool { return r.disorder == 0 }

// OwnTime returns the unchecked time of the message that Peek has returned.
func (r *Reader) OwnTime() moldcast.Stamp { return r.by.Of(r.message()) }

// HasWrongTime reports whether Peek has replaced the time of its message. By Arrival, a message that has only waited for an
// earlier one does not count.
func (r *Reader) HasWrongTime() bool {
	own := r.OwnTime()
	return r.next.Hole == nil && own != 0 && max(own-r.next.Time, r.next.Time-own) > r.maxWait
}

// Apply applies what Peek has returned, and passes its events to report. Only a message of CME may have none, or several.
func (r *Reader) Apply(report func(*book.Event)) {
	switch m := r.message(); {
	case r.next.Hole != nil:
		report(r.Books.Lose(*r.next.Hole))
	case m.IsPart():
		r.Books.ApplyPart(m, r.ahead.decoder, report)
	default:
		report(r.Books.Apply(m))
	}
	r.Skip()
}

// unwatched is the argument of Queue and QueueRun for a caller that needs no events.
const unwatched = false

// Queue is a faster Apply, which may delay the change of a book in order to use all cores. The events of a watched message
// go to Books.Watch. It reports whether the message concerns all books; see [book.Books.Queue].
func (r *Reader) Queue(watched bool) (all bool) {
	if r.next.Hole != nil || r.message().IsPart() {
		return r.applyAtOnce(watched)
	}
	all = r.Books.Queue(r.message(), watched)
	r.Skip()
	return all
}

// applyAtOnce is Queue for a hole or a part of a CME packet, which cannot be queued. It reports each event to the watcher
// as if a Flush had applied that one message.
func (r *Reader) applyAtOnce(watched bool) (all bool) {
	r.Apply(func(e *book.Event) {
		all = e.All
		if watched && e.Book != nil {
			r.Books.Watch(e, 0)
			r.Books.Flushed(1)
		}
	})
	return all
}

// QueueRun is a fast path for repeated calls of Peek and Queue. It queues the messages below end and before a time for as
// long as they are ordinary: each is in the order of time, and concerns only one book. It may stop at any message, so the
// caller continues with Peek.
//
// The other cores wait for this loop, so it limits the speed. That is why it repeats a little of Peek and Skip.
func (r *Reader) QueueRun(end moldcast.Seq, before moldcast.Stamp, watched bool) (queued uint64) {
	if r.peeked {
		return 0
	}
	for range r.ahead.countInOrder() {
		e := r.ahead.at(r.ahead.first)
		own := r.by.Of(e)
		inRange := e.Seq < end && own < before
		isSteady := e.Time >= r.venue && own >= r.Clock && own-r.Clock <= maxJump // Otherwise Peek must check the time.
		mayBeAwaited := r.maxWait > 0 && e.Arrival > own                          // It arrived late, so arrivalTime must decide when it counts.
		if !inRange || !isSteady || mayBeAwaited || !r.Books.QueueLocal(e, watched) {
			break
		}
		r.Clock = own
		r.venue = e.Time
		r.next.Seq++
		r.ahead.first++
		queued++
	}
	r.polls += queued
	return queued
}

// Earliest returns the earliest time that a later message can have, also a missing one.
func (r *Reader) Earliest() moldcast.Stamp { return r.Clock - r.disorder }

// Skip moves past what Peek has returned, without applying it.
func (r *Reader) Skip() {
	r.peeked = false
	if h := r.next.Hole; h != nil {
		r.next.Seq = h.Range.Next
		r.missing += h.Range.Len()
		r.ahead.holes = r.ahead.holes[1:]
		return
	}
	if r.HasWrongTime() {
		r.WrongTimes++
	}
	r.isInPacket = !r.message().IsLast()
	if !r.isInPacket {
		r.next.Seq++
	}
	r.ahead.first++
	r.Clock = max(r.Clock, r.next.Time)
	r.venue = max(r.venue, r.next.Venue)
}
