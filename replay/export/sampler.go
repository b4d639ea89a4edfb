package export

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

// maxSampled is more than any session lasts. Without it, one wrong time could ask for centuries of samples.
const maxSampled = moldcast.Stamp(8 * 24 * time.Hour)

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
	all      []*sampled
	byBook   map[*book.Book]*sampled
	late     uint64
	atHole   bool

	disputes books.Disputes // from the first sample on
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
	s.atHole = m.Hole != nil
	if s.atHole {
		m.Time = r.Earliest()
	}
	s.now = min(m.Time, s.to)
	if s.now-s.from > maxSampled {
		return fmt.Errorf("message %d has the time %v, which is days after the first sample; --to-seq %d ends before it",
			m.Seq, m.Time.Time().UTC().Format(time.RFC3339), m.Seq-1)
	}
	return s.writeAllBefore(ctx, s.now-books.MaxDisorder)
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
		fault := one.book.Fault
		disputed := s.disputes.Fault(one.next)
		one.book.Fault = cmp.Or(fault, disputed)
		s.write(one.book, one.next)
		one.book.Fault = fault // A dispute concerns only its samples.
		one.last = one.next
	}
}
