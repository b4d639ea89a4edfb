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

// maxSampled is more than any session lasts. Without this limit, one wrong time could cause centuries of samples.
const maxSampled = moldcast.Stamp(8 * 24 * time.Hour)

// A sampler writes the state of each order book at the multiples of an interval, such as every second. The samples equal
// what books.Recording.At shows for those times.
//
// It cannot just write all books when the first message after 10:00:01 appears. In some feeds, only the messages of each
// symbol are in the order of time, so another symbol's message from 10:00:00.9 may still follow. A book's samples are
// therefore written just before its own next change, or once no later message can precede them.
type sampler struct {
	every   moldcast.Stamp
	write   func(b *book.Book, at moldcast.Stamp)
	fileErr *error // the first error of the table's file, which ends the sampling
	books   *book.Books
	before  func(*book.Book) // is beforeChange, whose method value would be allocated each time

	from, to moldcast.Stamp // the time of the first sample, and the time before which the samples end
	next     moldcast.Stamp // All earlier samples of all books are written.
	newest   moldcast.Stamp // of all written samples
	now      moldcast.Stamp // the time of the current message, but at most to
	all      []*sampled
	byBook   map[*book.Book]*sampled
	late     uint64 // changes that came after a sample that should include them
	atHole   bool   // The current message stands for a range that the recording lacks.

	disputes books.Disputes // the periods in which the venue's times are unreliable; their samples get a fault
}

// sampled is the progress of one book.
type sampled struct {
	book       *book.Book
	last, next moldcast.Stamp // the times of its last and its next sample; last is 0 before the first
}

func (x *tableExporter) newSampler(write func(*book.Book, moldcast.Stamp)) *sampler {
	return &sampler{every: moldcast.Stamp(cmp.Or(x.Every, defaultSample)), write: write, fileErr: &x.table.err, byBook: map[*book.Book]*sampled{}}
}

func (s *sampler) roundUp(t moldcast.Stamp) moldcast.Stamp {
	return (t + s.every - 1) / s.every * s.every
}

// begin starts to sample bs, from the first multiple of the interval at or after from.
func (s *sampler) begin(bs *book.Books, from, to moldcast.Stamp) {
	s.from = s.roundUp(min(from, to))
	s.to = to
	s.next = s.from
	s.books = bs
	s.before = s.beforeChange
	bs.Before = s.before
	for _, b := range bs.All() {
		s.beforeChange(b) // It registers the book.
	}
}

// advance must be called before each message is applied. It writes the samples that no later message can change.
func (s *sampler) advance(ctx context.Context, r *books.Reader, m books.Message) error {
	s.atHole = m.Hole != nil
	if s.atHole {
		m.Time = r.Earliest() // The times of missing messages are unknown, so the earliest possible one is assumed.
	}
	s.now = min(m.Time, s.to)
	if s.now-s.from > maxSampled {
		return fmt.Errorf("message %d has the time %v, which is days after the first sample; --to-seq %d ends before it",
			m.Seq, m.Time.Time().UTC().Format(time.RFC3339), m.Seq-1)
	}
	disorder := r.Clock - r.Earliest()
	return s.writeAllBefore(ctx, s.now-disorder)
}

// queueUntilNext applies the ordinary messages below end that precede the next sample, unless they may be late for an
// earlier one. Those change no sample and open no book, so beforeChange need not see them.
func (s *sampler) queueUntilNext(r *books.Reader, end moldcast.Seq) {
	if s.newest < r.Clock {
		s.books.Before = func(*book.Book) {}
		r.QueueRun(end, min(s.next, s.to), unwatched)
		s.books.Before = s.before
	}
}

// finish writes the samples up to and including the time of the latest message.
func (s *sampler) finish(ctx context.Context, latest moldcast.Stamp) error {
	return s.writeAllBefore(ctx, min(latest, s.to-1)+1)
}

// beforeChange is called by the books before the current message changes b. It writes the samples of b that precede the
// message.
func (s *sampler) beforeChange(b *book.Book) {
	one := s.byBook[b]
	if one == nil { // A new book has no samples before its first message.
		one = &sampled{book: b, next: max(s.next, s.roundUp(s.now))}
		s.byBook[b] = one
		s.all = append(s.all, one)
	} else if isSampledAlready := one.last >= s.now; isSampledAlready && !s.atHole {
		s.late++
	}
	s.writeBefore(one, s.now)
}

// writeAllBefore writes the samples of all books that lie before end, in the order of time.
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

// writeBefore writes the samples of one book that lie before end.
func (s *sampler) writeBefore(one *sampled, end moldcast.Stamp) {
	for ; one.next < end; one.next += s.every {
		s.books.Flush() // The books may still have queued messages.
		// Book.Fault says why a book may be wrong, and s.write reports it. It is set here only for the time of that call.
		fault := one.book.Fault
		disputed := s.disputes.Fault(one.next)
		one.book.Fault = cmp.Or(fault, disputed)
		s.write(one.book, one.next)
		one.book.Fault = fault // A dispute degrades only the samples within it, and not the book.
		one.last = one.next
		s.newest = max(s.newest, one.last)
	}
}
