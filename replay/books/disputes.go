package books

import (
	"context"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// maxDisputes bounds those of a stretch. Further ones widen the last.
const maxDisputes = 256

// A Dispute is a period in which it is unknown whether a message with a wrong time has happened
// yet. It covers the time that the message claims, and the times of its neighbours.
type Dispute struct {
	Seq      moldcast.Seq
	From, To moldcast.Stamp // To is excluded.
}

// Disputes are in the order of their messages.
type Disputes []Dispute

// Fault returns why all books are degraded at a time, or "".
func (list Disputes) Fault(at moldcast.Stamp) string {
	for _, d := range list {
		if d.From <= at && at < d.To {
			return fmt.Sprintf("the venue's times are out of order near message %d", d.Seq)
		}
	}
	return ""
}

// add joins d with the last dispute if they touch.
func (list Disputes) add(d Dispute) Disputes {
	n := len(list)
	isApart := n == 0 || d.From > list[n-1].To
	if isApart && n < maxDisputes {
		return append(list, d)
	}
	last := &list[n-1]
	last.From = min(last.From, d.From)
	last.To = max(last.To, d.To)
	return list
}

// Disputes returns those that concern a reader at a sequence. The first call reads the rest of the recording.
func (rec *Recording) Disputes(ctx context.Context, from moldcast.Seq) (found Disputes, err error) {
	if rec.Clock == Arrival {
		return nil, nil // The order of the messages decides, so the venue's times do not matter.
	}
	surveys, err := rec.surveys(ctx, moldcast.Range{First: from, Next: math.MaxUint64})
	for _, s := range surveys {
		found = append(found, s.Disputes...)
	}
	return found, err
}

// A disputeFinder takes the messages of a stretch in order.
type disputeFinder struct {
	found    Disputes
	isOpen   bool                      // the last dispute lasts until the next message
	ofStream map[uint64]moldcast.Stamp // at IEX: the last time of each symbol
}

// add takes the message that r has just returned from Peek.
func (f *disputeFinder) add(r *Reader, m Message) {
	if f.isOpen {
		last := &f.found[len(f.found)-1]
		last.To = max(last.To, m.Time)
	}
	own := r.OwnTime()
	isWrong := r.HasWrongTime()
	if own != 0 && !isWrong && !r.inOrder() {
		isWrong = own < f.ofStream[r.stream()]
		f.ofStream[r.stream()] = own
	}
	f.isOpen = isWrong
	if isWrong {
		f.found = f.found.add(Dispute{m.Seq, min(own, m.Time), max(m.Time, r.Clock)})
	}
}
