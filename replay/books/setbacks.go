package books

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
)

// maxSetbacks bounds those of a stretch. Further ones widen the last.
const maxSetbacks = 256

// A Setback is a message whose time is earlier than the messages before it allow.
// A reader that has stopped before it, at a time in [From, To), may lack messages.
type Setback struct {
	Seq      moldcast.Seq
	From, To moldcast.Stamp // its time; and no limit, until a reader has passed it
	Lasting  bool           // The next message is late too.
}

// Setbacks are in the order of their messages.
type Setbacks []Setback

// Dispute returns a message that puts the books at a time in doubt, or 0. A single late
// message is taken for a wrong time. Two of them may show that the times before were wrong.
func (list Setbacks) Dispute(at moldcast.Stamp) moldcast.Seq {
	var first moldcast.Seq
	for _, s := range list {
		if at < s.From || at >= s.To {
			continue
		}
		first = cmp.Or(first, s.Seq)
		if s.Lasting || s.Seq != first { // Two stretches may have the same one.
			return first
		}
	}
	return 0
}

// Setbacks returns those from a sequence on. The first call reads the rest of the recording.
func (rec *Recording) Setbacks(ctx context.Context, from moldcast.Seq) (found Setbacks, err error) {
	surveys, err := rec.surveys(ctx, moldcast.Range{First: from, Next: math.MaxUint64})
	for _, s := range surveys {
		found = append(found, s.Setbacks...)
	}
	slices.SortStableFunc(found, func(a, b Setback) int { return cmp.Compare(a.Seq, b.Seq) })
	return slices.DeleteFunc(found, func(s Setback) bool { return s.Seq < from }), err
}

// A setbackFinder takes the messages of a stretch in order.
type setbackFinder struct {
	books    *book.Books
	disorder moldcast.Stamp
	oldest   moldcast.Stamp // An earlier time does not belong to the recording.

	found    Setbacks
	ignored  int                       // messages without a usable time
	latest   moldcast.Stamp            // since the last setback
	ofStream map[uint64]moldcast.Stamp // at IEX: the last time of each symbol
	missed   moldcast.Stamp            // what the previous message should have reached, or 0
}

func (rec *Recording) newSetbackFinder() *setbackFinder {
	return &setbackFinder{books: book.New(rec.cfg), disorder: rec.disorder(), oldest: max(1, rec.first-rec.disorder()), ofStream: map[uint64]moldcast.Stamp{}}
}

func (f *setbackFinder) add(m *book.Message) {
	if m.Time < f.oldest {
		f.ignored++
		return
	}
	if m.Time < f.missed {
		f.found[len(f.found)-1].Lasting = true
		clear(f.ofStream) // Otherwise each symbol would report the same step.
	}
	f.missed = 0
	if allowed := f.earliestAllowed(m); m.Time < allowed {
		f.note(Setback{Seq: m.Seq, From: m.Time, To: math.MaxInt64})
		f.missed = allowed
		f.latest = 0
	}
	f.latest = max(f.latest, m.Time)
	if f.disorder > 0 {
		f.ofStream[f.books.Stream(m)] = m.Time
	}
}

func (f *setbackFinder) earliestAllowed(m *book.Message) moldcast.Stamp {
	switch {
	case f.latest == 0 && f.ignored >= witnesses-1:
		return math.MaxInt64 // No stretch has both this time and the one before it.
	case f.disorder == 0:
		return f.latest
	}
	return max(f.latest-f.disorder, f.ofStream[f.books.Stream(m)])
}

func (f *setbackFinder) note(s Setback) {
	if len(f.found) == maxSetbacks {
		s.From = min(s.From, f.found[maxSetbacks-1].From)
		s.Lasting = true
		f.found = f.found[:maxSetbacks-1]
	}
	f.found = append(f.found, s)
}
