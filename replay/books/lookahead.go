package books

import (
	"cmp"
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/store"
)

const (
	lookaheadSize = book.MaxAhead
	witnesses     = 2 // how many messages after a message are used to judge its time
)

// A lookahead holds the next decoded messages of a recording for a Reader, together with the holes (missing ranges) among
// them.
//
// The Reader needs it to judge the venue's times. In the times 10, 11, 99, 12, only the message after 99 shows that 99 is
// wrong, and that the clock has not jumped. Such following messages are called witnesses. Decoding many messages at once
// also lets the books preload the memory that those will touch.
type lookahead struct {
	books    *book.Books
	decoder  *book.Decoder
	disorder moldcast.Stamp // how far a time may lie behind an earlier one without being wrong

	cursor *store.Cursor
	block  []moldcast.Piece  // the packets after piece
	piece  *moldcast.Piece   // the current packet
	rest   moldcast.Messages // the part of piece that is not decoded yet
	err    error             // what has ended the last fill, such as io.EOF

	ring         [lookaheadSize]book.Message
	first, end   uint // ring holds the messages from first to end-1; both only grow, and the method at wraps them
	holes        []moldcast.Hole
	lastTime     moldcast.Stamp // of the newest decoded message
	lastStepBack uint           // the index of the newest message whose time is before that of its predecessor
}

func (w *lookahead) at(i uint) *book.Message { return &w.ring[i%lookaheadSize] }

func (w *lookahead) isEmpty() bool { return w.first == w.end && len(w.holes) == 0 }

// fill makes sure that the first message has its witnesses, as far as they are stored. If it has to read, it fills the
// whole ring. It returns an error only if nothing is left in the lookahead.
func (w *lookahead) fill() error {
	hasWitnesses := w.end-w.first > witnesses
	isDraining := w.err != nil && !w.isEmpty() // After an error or the end, what was read is used up before the next attempt.
	if hasWitnesses || isDraining {
		return nil
	}
	w.err = nil
	for w.end-w.first < lookaheadSize && w.err == nil {
		switch {
		case !w.at(w.end - 1).IsLast(): // A packet of CME has further parts.
			w.decoder.DecodeMore(w.at(w.end))
			w.end++
		case w.rest.Len() > 0:
			w.decode()
		case len(w.block) > 0:
			w.piece = &w.block[0]
			w.rest = w.piece.Msgs
			w.block = w.block[1:]
		default:
			w.err = w.read()
		}
	}
	if w.isEmpty() {
		return w.err
	}
	w.books.Preload(w.ring[:])
	return nil
}

// decode appends the next message of the current packet to the ring.
func (w *lookahead) decode() {
	e := w.at(w.end)
	seq := w.piece.First + moldcast.Seq(w.piece.Msgs.Len()-w.rest.Len())
	w.decoder.Decode(e, w.rest.Next(), seq, w.piece)
	// In a refresh, NYSE sends all orders of a book again. Only this order shows that the messages before it did not
	// complete the refresh, so they are marked now.
	if w.decoder.IsRefresh(e) {
		w.decoder.JoinRefresh(e, w.at(w.end-1), w.at(w.end-2))
	}
	if e.Time < w.lastTime {
		w.lastStepBack = w.end
	}
	w.lastTime = e.Time
	w.end++
}

// read fetches a block or a hole.
func (w *lookahead) read() (err error) {
	from := w.cursor.Seq()
	w.block, err = w.cursor.NextBlock()
	if missing, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
		hole := missing.Hole
		hole.Range.First = from
		w.holes = append(w.holes, hole)
		return nil
	}
	skipped := moldcast.Range{First: from, Next: w.cursor.Seq()}
	if err == nil {
		skipped.Next = w.block[0].First
	}
	if skipped.Next > from { // The cursor skips the numbers before the first stored message without reporting a hole.
		w.holes = append(w.holes, moldcast.Hole{Range: skipped, Reason: moldcast.NotCaptured})
	}
	return err
}

// countInOrder returns how many of the next messages need no check of their time: they have all their witnesses, and
// neither a hole nor a step back of the time is ahead.
func (w *lookahead) countInOrder() uint {
	if w.lastStepBack > w.first || len(w.holes) > 0 {
		return 0
	}
	return max(w.end-w.first, witnesses) - witnesses
}

// checkedTime returns the time at which the first message counts. clock is the latest time before that message. If the
// message's own time is missing, lies back or is wrongly far ahead, the result is clock, so that the message keeps its
// place among the others.
func (w *lookahead) checkedTime(clock moldcast.Stamp) moldcast.Stamp {
	own := w.at(w.first).Time
	switch {
	case own == 0 || own < clock-w.disorder:
		return clock
	case own <= w.witness(1): // It is not ahead.
		return own
	}
	before, after := clock, w.witness(1)
	if clock == 0 { // The first message has no predecessor.
		before, after = w.witness(1), w.witness(2)
	}
	if moldcast.JudgeTime(before, own, cmp.Or(after, own), time.Duration(w.disorder)) == moldcast.Outlier {
		return before
	}
	return own
}

// nextRecorded returns the first recorded time that differs from that of the first message, or 0. Recorded is the time that
// the archive has for a message's packet, whereas Time is the venue's.
func (w *lookahead) nextRecorded() moldcast.Stamp {
	own := w.at(w.first).Recorded
	for i := w.first + 1; i < w.end; i++ {
		if next := w.at(i).Recorded; next != own {
			return next
		}
	}
	return 0
}

// witness returns the time of the n-th message after the first one, or else of the last one.
func (w *lookahead) witness(n uint) moldcast.Stamp { return w.at(min(w.first+n, w.end-1)).Time }
