package books

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/steady"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// A Clock says which time of a message counts.
type Clock string

// The clocks.
const (
	// Venue is the time in the message.
	Venue Clock = "venue"
	// Arrival is moldcast.Piece.Time. A message also waits for those before it, as in a feed handler.
	// So the books at a time T have the messages below store.SeqAt of T+1.
	Arrival Clock = "arrival"
)

var clockPhrases = map[Clock]string{Venue: "the venue's clock", Arrival: "arrival time"}

// Phrase returns the name of the clock for a sentence, after the word "by".
func (c Clock) Phrase() string { return clockPhrases[c] }

// Of returns the own time of a message, which may be wrong.
func (c Clock) Of(m *book.Message) moldcast.Stamp {
	if c == Arrival {
		return m.Recorded
	}
	return m.Time
}

// maxJump is how far a time may be ahead of its neighbours without a check.
const maxJump = moldcast.Stamp(steady.Tolerance)

// arrivalTime returns the time at which the next message counts by Arrival.
func (r *Reader) arrivalTime() moldcast.Stamp {
	own := r.message().Recorded
	mayBeOutlier := own > r.Clock && own-cmp.Or(r.ahead.nextRecorded(), r.Clock) > maxJump
	if mayBeOutlier { // The archive judges it, so that all commands agree. That is too slow for each packet.
		judged, _ := store.TimeOf(r.rec.view, r.Seq()) // After an error, the own time counts.
		own = cmp.Or(judged, own)
	}
	return max(r.Clock, own)
}

// arrivalBefore returns the time of the message before q, at which a Reader begins. An outlier does not make it later.
// It is 0 after an error, which the Reader reports if it concerns the result.
func (rec *Recording) arrivalBefore(q moldcast.Seq) moldcast.Stamp {
	p, _ := rec.view.Scan(q - 1).NextHeld()
	judged, _ := store.TimeOf(rec.view, q-1)
	return min(p.Time, judged)
}

// forCheckpoints replaces a time of arrival with a sequence, because checkpoints have only the venue's time.
func (rec *Recording) forCheckpoints(s Start) Start {
	if rec.Clock == Venue || s.Time == 0 {
		return s
	}
	// A search for a time before the first message could pass a step of the clock, which a Reader cannot.
	first, _ := store.TimeOf(rec.view, 0) // SeqAt has the same error.
	next, err := store.SeqAt(rec.view, 0, max(first, s.Time+1))
	if err != nil {
		return Start{Seq: 1} // The Reader reports the error if it concerns the result.
	}
	return Start{Seq: min(next, cmp.Or(s.Seq, next))}
}

// OpenGap returns a gap that was open at a time of arrival, and was repaired later. A look by
// Arrival has its messages, because they count at the time when they were due.
func (rec *Recording) OpenGap(at moldcast.Stamp) (gap report.Gap, found bool) {
	isOpen := func(g report.Gap) bool { return !g.Opened.After(at.Time()) && g.Closed.After(at.Time()) }
	for f := range rec.view.Files() {
		counted, _ := f.Traffic() // The verification reports a damaged seal.
		if i := slices.IndexFunc(counted.Gaps, isOpen); i >= 0 {
			return counted.Gaps[i], true
		}
	}
	return gap, false
}
