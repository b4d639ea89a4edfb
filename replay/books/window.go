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
	windowSize = book.MaxAhead
	witnesses  = 2 // the messages after a message that can show its time to be wrong
)

// A window holds the next messages and holes of a recording.
type window struct {
	books    *book.Books
	decoder  *book.Decoder
	disorder moldcast.Stamp // see Recording.disorder

	cursor *store.Cursor
	block  []moldcast.Piece  // the packets after piece
	piece  *moldcast.Piece   // the current packet
	rest   moldcast.Messages // of piece
	err    error             // that has ended the last fill

	ring       [windowSize]book.Message
	first, end uint // count the messages
	holes      []moldcast.Hole
	lastTime   moldcast.Stamp
	lastStep   uint // the last message whose time is before that of its predecessor
}

func (w *window) at(i uint) *book.Message { return &w.ring[i%windowSize] }

func (w *window) isEmpty() bool { return w.first == w.end && len(w.holes) == 0 }

// fill reads the witnesses of the first message. It returns an error only if the window is empty.
func (w *window) fill() error {
	if w.end-w.first > witnesses || w.err != nil && !w.isEmpty() {
		return nil
	}
	w.err = nil
	for w.end-w.first < windowSize && w.err == nil {
		switch {
		case !w.at(w.end - 1).IsLast():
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

func (w *window) decode() {
	e := w.at(w.end)
	seq := w.piece.First + moldcast.Seq(w.piece.Msgs.Len()-w.rest.Len())
	w.decoder.Decode(e, w.rest.Next(), seq, w.piece)
	if w.decoder.IsRefresh(e) {
		w.decoder.JoinRefresh(e, w.at(w.end-1), w.at(w.end-2))
	}
	if e.Time < w.lastTime {
		w.lastStep = w.end
	}
	w.lastTime = e.Time
	w.end++
}

// read fetches a block or a hole.
func (w *window) read() (err error) {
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
	if skipped.Next > from { // The cursor has moved on to the first message of the recording.
		w.holes = append(w.holes, moldcast.Hole{Range: skipped, Reason: moldcast.NotCaptured})
	}
	return err
}

// undisputed returns how many of the next messages have all their witnesses, without a hole or an earlier time.
func (w *window) undisputed() uint {
	if w.lastStep > w.first || len(w.holes) > 0 {
		return 0
	}
	return max(w.end-w.first, witnesses) - witnesses
}

// checkedTime returns the time at which the first message counts. If its own time is wrong or
// lies back, that is clock, the latest time before it. So the message keeps its place among the others.
func (w *window) checkedTime(clock moldcast.Stamp) moldcast.Stamp {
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

// nextRecorded returns the first recorded time that differs from that of the first message, or 0.
func (w *window) nextRecorded() moldcast.Stamp {
	own := w.at(w.first).Recorded
	for i := w.first + 1; i < w.end; i++ {
		if next := w.at(i).Recorded; next != own {
			return next
		}
	}
	return 0
}

// witness returns the time of the n-th message after the first one, or else of the last one.
func (w *window) witness(n uint) moldcast.Stamp { return w.at(min(w.first+n, w.end-1)).Time }
