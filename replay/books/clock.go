package books

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/steady"
)

// A Clock says which time of a message counts in a question such as "what was the book at 09:30?". Venue gives the book as
// the venue had it. Arrival gives the book as a feed handler on the recording host could have known it. The rest of this
// file implements Arrival.
type Clock string

// The clocks.
const (
	// Venue is the time in the message.
	Venue Clock = "venue"
	// Arrival is the time at which a message and all stored ones before it have arrived. A feed handler applies messages in
	// order: if message 7 arrives at 1.0 s and the lost message 6 at 1.2 s, both count at 1.2 s. A message that is more
	// than MaxWait late counts when it was due, which is when it would have arrived without the loss; see span.TimeOf.
	Arrival Clock = "arrival"
)

var clockPhrases = map[Clock]string{Venue: "the venue's clock", Arrival: "arrival time"}

// Phrase returns the name of the clock for a sentence, after the word "by".
func (c Clock) Phrase() string { return clockPhrases[c] }

// Of returns the time that a message itself has by this clock. That time is unchecked, and may be wrong.
func (c Clock) Of(m *book.Message) moldcast.Stamp {
	if c == Arrival {
		return m.Recorded
	}
	return m.Time
}

// MaxWait is how long books wait for a message from a slow line, or for a repair. A later one comes
// from a backfill, from `moldtape repair` or from a wrong clock, and must not stop the books for hours.
const MaxWait = moldcast.Stamp(10 * time.Second)

// maxJump is how far a recorded time may be ahead of its neighbours before it is suspected to be wrong.
const maxJump = moldcast.Stamp(steady.Tolerance)

// arrivalTime returns the time at which the next message counts by Arrival. It is never before r.Clock, the time of the
// messages so far. A message has two times of this host, which differ if it was repaired: m.Recorded is where the recording
// places it among its neighbours, and m.Arrival is when it really came.
func (r *Reader) arrivalTime() moldcast.Stamp {
	m := r.message()
	due := m.Recorded
	// A time is suspect if it is far ahead of the following packet, or of the previous one if none follows.
	mayBeOutlier := due > r.Clock && due-cmp.Or(r.ahead.nextRecorded(), r.Clock) > maxJump
	if mayBeOutlier {
		// The store judges the time, so that all commands agree. Doing that for every packet would be too slow.
		judged, _ := span.TimeOf(r.rec.view, r.Seq()) // After an error, the recorded time counts.
		if judged != 0 {
			due = judged
		}
	}
	if m.Arrival-due > MaxWait {
		return max(r.Clock, due)
	}
	return max(r.Clock, due, m.Arrival)
}

// arrivalBefore returns the time at which a Reader that begins at q starts its clock. That is the time of the previous
// message, unless that time is wrongly far ahead. The result is 0 after an error, which the Reader reports if it concerns
// the result.
func (rec *Recording) arrivalBefore(q moldcast.Seq) moldcast.Stamp {
	p, _ := rec.view.Scan(q - 1).NextHeld()
	judged, _ := span.TimeOf(rec.view, q-1)
	return min(p.Time, judged)
}

// forCheckpoints converts a Start that is given as a time of arrival into one with a sequence. Checkpoints, the saved books
// at which a Reader can begin, have only a sequence and the venue's time.
func (rec *Recording) forCheckpoints(s Start) Start {
	if rec.Clock == Venue || s.Time == 0 {
		return s
	}
	next := rec.settledAt(s.Time)
	if s.Seq != 0 {
		next = min(next, s.Seq)
	}
	return Start{Seq: next}
}

// settledAt returns a sequence such that all messages below it count by the arrival time at. It goes back by MaxWait,
// because no message waits for longer.
func (rec *Recording) settledAt(at moldcast.Stamp) moldcast.Seq {
	// The search must not be for a time before the first message. If the clock was set back later, SeqAt would find that
	// time after the step, where a Reader, whose clock never goes back, does not reach it.
	first, _ := span.TimeOf(rec.view, 0) // the time of the first message; if this fails, SeqAt fails too
	next, err := span.SeqAt(rec.view, 0, max(first, at-MaxWait))
	if err != nil {
		return 1 // The Reader reports the error if it concerns the result.
	}
	return next
}

// SeqsAt returns, for each of some ascending times, the first message that the books do not have yet at that time. A range
// that the recording lacks is passed as soon as the message before it counts. rec.Clock must be Arrival.
func (rec *Recording) SeqsAt(ctx context.Context, times ...moldcast.Stamp) (seqs []moldcast.Seq, _ error) {
	r := rec.reader(book.New(rec.cfg), Checkpoint{Seq: rec.settledAt(times[0])})
	for _, at := range times {
		m, err := r.PeekContext(ctx)
		for err == nil && m.Time <= at {
			r.Skip()
			m, err = r.PeekContext(ctx)
		}
		if err != nil && err != io.EOF {
			return nil, err
		}
		seqs = append(seqs, r.Seq())
	}
	return seqs, nil
}

// NoteLate tells the user, through notef, how late messages affect the books at an arrival time. next is the first message
// that the books do not have then; see SeqsAt.
func (rec *Recording) NoteLate(at moldcast.Stamp, next moldcast.Seq, notef func(format string, args ...any)) {
	if due, err := span.TimeOf(rec.view, next); err == nil && due <= at {
		notef("%v: message %d was due, but had not arrived yet; so the book lacks it and all later ones", rec.Ref(), next)
	}
	instant := report.Window{From: at.Time(), To: (at + 1).Time(), Steps: 1}
	for _, e := range report.TimelineOf(rec.view, instant).Events {
		if e.Kind == report.EventRepair && e.FirstSeq < next {
			notef("%v: the messages %d..%d came later, by %s; the book may have them from when they were due", rec.Ref(), e.FirstSeq, e.LastSeq, e.Detail)
		}
	}
}
