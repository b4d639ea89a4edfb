package books

import (
	"context"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// maxDisputes bounds the disputes of one stretch, the part of a recording that is scanned at once. Further ones widen the
// last.
const maxDisputes = 256

// A Dispute is a period in which the books cannot be trusted, because a message has a wrong venue time. Suppose that three
// consecutive messages have these times:
//
//	10:00:05   09:58:00   10:00:06
//
// Between 09:58:00 and 10:00:06, nobody can say whether the second one has happened yet. So the dispute covers the time
// that the message claims and the times of its neighbours, and books in that period are marked as degraded.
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

// add appends d, or merges it into the last dispute if they touch or the list is full.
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

// Disputes returns the disputes of the messages from a sequence on. The first call reads the rest of the recording, and
// later ones use the cache.
func (rec *Recording) Disputes(ctx context.Context, from moldcast.Seq) (found Disputes, err error) {
	if rec.Clock == Arrival {
		return nil, nil // The order of the messages decides, so the venue's times do not matter.
	}
	stretches, err := rec.timesOfStretches(ctx, moldcast.Range{First: from, Next: math.MaxUint64})
	for _, s := range stretches {
		found = append(found, s.Disputes...)
	}
	return found, err
}

// A disputeFinder finds the disputes among messages that are passed to add in sequence order.
type disputeFinder struct {
	found    Disputes
	isOpen   bool                      // the last dispute lasts until the next message
	ofStream map[uint64]moldcast.Stamp // the last time of each symbol, for feeds in which only a symbol's messages are in order
}

// add examines the message m, which r has just returned from Peek. If the message's own time does not fit its neighbours,
// the Reader has replaced it in m.Time. r.Clock is the latest time before the message.
func (f *disputeFinder) add(r *Reader, m Message) {
	if f.isOpen {
		last := &f.found[len(f.found)-1]
		last.To = max(last.To, m.Time)
	}
	own := r.OwnTime()
	isWrong := r.HasWrongTime()
	// In a feed that orders only the messages of each symbol (a stream), the Reader tolerates small steps back. Within one
	// symbol, they are still wrong.
	if own != 0 && !isWrong && !r.inOrder() {
		isWrong = own < f.ofStream[r.stream()]
		f.ofStream[r.stream()] = own
	}
	f.isOpen = isWrong
	if isWrong {
		f.found = f.found.add(Dispute{Seq: m.Seq, From: min(own, m.Time), To: max(m.Time, r.Clock)})
	}
}
