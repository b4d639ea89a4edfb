package books

import (
	"cmp"
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/store"
)

const (
	windowSize = 4096
	witnesses  = 4000 // the messages after a message that can show its time to be wrong
)

// A window holds the next messages and holes of a recording.
type window struct {
	books    *book.Books
	disorder moldcast.Stamp // see Recording.disorder

	cursor *store.Cursor
	block  []moldcast.Piece  // the packets after piece
	piece  *moldcast.Piece   // the current packet
	rest   moldcast.Messages // of piece
	err    error             // that has ended the last fill

	ring       [windowSize]entry
	first, end uint // count the messages
	holes      []moldcast.Hole
	lastTime   moldcast.Stamp
	lastStep   uint // the last message whose time is before that of its predecessor
}

type entry struct {
	book.Message
	sent moldcast.Stamp // when the venue has sent the packet, or 0
}

// fitsPacket reports whether the send time confirms that the message's time is not ahead.
func (e *entry) fitsPacket() bool { return e.Time <= e.sent && e.sent-e.Time <= MaxDisorder }

func (w *window) at(i uint) *entry { return &w.ring[i%windowSize] }

func (w *window) isEmpty() bool { return w.first == w.end && len(w.holes) == 0 }

// fill reads the witnesses of the first message. It returns an error only if the window is empty.
func (w *window) fill() error {
	if w.end-w.first > witnesses || w.err != nil && !w.isEmpty() {
		return nil
	}
	w.err = nil
	for w.end-w.first < windowSize && w.err == nil {
		switch {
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
	return nil
}

func (w *window) decode() {
	e := w.at(w.end)
	seq := w.piece.First + moldcast.Seq(w.piece.Msgs.Len()-w.rest.Len())
	w.books.Decode(&e.Message, w.rest.Next(), seq, w.piece)
	e.sent = w.piece.Header.Sent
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

// inOrder reports whether the venue sends all messages in the order of their times.
func (w *window) inOrder() bool { return w.disorder == 0 }

// undisputed returns how many of the next messages have all their witnesses, without a hole or an earlier time.
func (w *window) undisputed() uint {
	if !w.inOrder() || w.lastStep > w.first || len(w.holes) > 0 {
		return 0
	}
	return max(w.end-w.first, witnesses) - witnesses
}

// checkedTime returns the time at which the first message counts. If its own time is wrong,
// that is clock, the latest time before it, or the send time. So the message keeps its place among the others.
func (w *window) checkedTime(clock moldcast.Stamp) moldcast.Stamp {
	const tolerance = moldcast.Stamp(time.Millisecond) // between the clocks of the venue's hosts
	sent := w.at(w.first).sent
	sentFits := sent > clock && clock != 0
	switch t := w.at(w.first).Time; {
	case t == 0 || t < clock-w.disorder:
		return clock
	case sentFits && t-tolerance > sent: // In a quiet feed, no later message would contradict it.
		return sent
	case t <= clock || w.lastStep <= w.first:
		return t
	}
	return w.vote(clock)
}

// vote is checkedTime for a message that advances the clock. Its time is wrong as soon as most
// of the messages after it are earlier. The further it jumps, the more of them must agree with it.
func (w *window) vote(clock moldcast.Stamp) moldcast.Stamp {
	const minLead, jumpPerVote = 16, moldcast.Stamp(100 * time.Microsecond)
	m := w.at(w.first)
	stream := w.books.Stream(&m.Message)
	afterItsPacket := m.sent != 0 && m.Time > m.sent
	enough := minLead + int((m.Time-clock)/jumpPerVote)
	lead := 0
	for i := w.first + 1; i < w.end && i <= w.first+witnesses && lead < enough; i++ {
		next := w.at(i)
		disorder := MaxDisorder
		if afterItsPacket || w.books.Stream(&next.Message) == stream {
			disorder = 0
		}
		switch {
		case next.Time >= m.Time:
			lead++
		case next.Time == 0 || next.Time < clock: // This one is late in any case.
		case m.fitsPacket() && next.sent >= m.sent: // The send times show that this one is late.
		case next.Time < m.Time-disorder:
			lead--
		}
		if lead < 0 {
			return cmp.Or(clock, next.Time)
		}
	}
	return m.Time
}

// earliestBetween returns the earliest own time of a witness that is after from and before to, or else to.
func (w *window) earliestBetween(from, to moldcast.Stamp) moldcast.Stamp {
	if w.lastStep <= w.first {
		return to
	}
	for i := w.first + 1; i < w.end && i <= w.first+witnesses; i++ {
		if t := w.at(i).Time; t > from {
			to = min(to, t)
		}
	}
	return to
}
