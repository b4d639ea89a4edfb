package export

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/replay/books"
)

// maxSampled is more than any session lasts. Without it, one wrong time could ask for centuries of samples.
const maxSampled = moldcast.Stamp(48 * time.Hour)

// A sampler writes each book at the multiples of an interval, as books.Recording.At shows it.
//
// A later message can have an earlier time if it has another symbol. So the samples
// of a book are written just before it changes, or when no such message can follow.
type sampler struct {
	every   moldcast.Stamp
	write   func(b *book.Book, at moldcast.Stamp)
	fileErr *error
	books   *book.Books

	from, to moldcast.Stamp // the first sample, and the end of all
	next     moldcast.Stamp // All earlier samples are written.
	now      moldcast.Stamp // of the current message, but at most to
	last     moldcast.Stamp // the time with which the recording ends
	all      []*sampled
	byBook   map[*book.Book]*sampled
	late     uint64
	atHole   bool

	setbacks books.Setbacks // from the first sample on
	passed   int            // how many of them the reader has passed
}

type sampled struct {
	book       *book.Book
	last, next moldcast.Stamp // last is 0 before the first sample
}

func (x *tableExporter) newSampler(write func(*book.Book, moldcast.Stamp)) *sampler {
	return &sampler{every: moldcast.Stamp(cmp.Or(x.Every, time.Second)), write: write, fileErr: &x.table.err, byBook: map[*book.Book]*sampled{}}
}

func (s *sampler) roundUp(t moldcast.Stamp) moldcast.Stamp {
	return (t + s.every - 1) / s.every * s.every
}

func (s *sampler) begin(bs *book.Books, from, to moldcast.Stamp) {
	s.from = s.roundUp(min(from, to))
	s.to = to
	s.next = s.from
	s.books = bs
	bs.Before = s.beforeChange
	for _, b := range bs.All() {
		s.beforeChange(b)
	}
}

// advance must precede each message.
func (s *sampler) advance(ctx context.Context, r *books.Reader, m books.Message) error {
	s.passSetbacks(r)
	s.atHole = m.Hole != nil
	if s.atHole {
		m.Time = r.Earliest()
	}
	s.now = min(m.Time, s.to)
	if s.now-s.from > maxSampled {
		return fmt.Errorf("message %d has the time %v, which is days after the first sample; --to-seq %d ends before it",
			m.Seq, m.Time.Time().UTC().Format(time.RFC3339), m.Seq-1)
	}
	if m.Time > r.Clock {
		r.EachDoubtful(func(b *book.Book) { s.writeBefore(s.byBook[b], s.now) })
		if err := s.writeUncertain(ctx, r, m); err != nil {
			return err
		}
	}
	return s.writeAllBefore(ctx, s.now-books.MaxDisorder)
}

// passSetbacks ends the doubt for the samples that will include the messages of a setback.
func (s *sampler) passSetbacks(r *books.Reader) {
	for ; s.passed < len(s.setbacks) && s.setbacks[s.passed].Seq < r.Seq(); s.passed++ {
		s.setbacks[s.passed].To = r.Clock
	}
}

// writeUncertain writes the samples before m if it is unknown whether m belongs to them.
func (s *sampler) writeUncertain(ctx context.Context, r *books.Reader, m books.Message) error {
	if s.roundUp(r.Clock) >= s.now {
		return nil
	}
	certain := r.CertainBefore()
	if m.Time-books.MaxDisorder > s.last {
		certain = r.Earliest()
	}
	if certain >= s.now {
		return nil
	}
	s.books.Flush()
	for _, one := range s.all {
		if *s.fileErr != nil {
			return *s.fileErr
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		s.writeBefore(one, certain)
		books.Doubt(m.Seq, one.book, func(*book.Book) { s.writeBefore(one, s.now) })
	}
	return nil
}

// finish writes the samples up to and including the time of the latest message.
func (s *sampler) finish(ctx context.Context, latest moldcast.Stamp) error {
	return s.writeAllBefore(ctx, min(latest, s.to-1)+1)
}

func (s *sampler) beforeChange(b *book.Book) {
	one := s.byBook[b]
	if one == nil {
		one = &sampled{book: b, next: max(s.next, s.roundUp(s.now))}
		s.byBook[b] = one
		s.all = append(s.all, one)
	} else if one.last >= s.now && !s.atHole {
		s.late++
	}
	s.writeBefore(one, s.now)
}

func (s *sampler) writeAllBefore(ctx context.Context, end moldcast.Stamp) error {
	for ; s.next < end; s.next += s.every {
		if *s.fileErr != nil {
			return *s.fileErr
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		for _, one := range s.all {
			s.writeBefore(one, s.next+1)
		}
	}
	return nil
}

func (s *sampler) writeBefore(one *sampled, end moldcast.Stamp) {
	for ; one.next < end; one.next += s.every {
		s.books.Flush()
		if q := s.setbacks.Dispute(one.next); q != 0 {
			books.Doubt(q, one.book, func(b *book.Book) { s.write(b, one.next) })
		} else {
			s.write(one.book, one.next)
		}
		one.last = one.next
	}
}
