package books

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// A Stepper follows the order book of one symbol message by message, in sequence order, as a feed handler sees it.
// `moldtape show --at` uses it to say what each message has done to the book.
type Stepper struct {
	reader  *Reader
	symbol  string
	unnamed *book.Book // stands for the book until a message names the symbol
}

// Stepper returns a Stepper that has applied all messages below a sequence. On its way it stores checkpoints (saved
// books), so that later calls are fast.
func (rec *Recording) Stepper(ctx context.Context, symbol string, next moldcast.Seq) (*Stepper, error) {
	start := Start{Seq: next}
	if err := rec.Index(ctx, start); err != nil {
		return nil, err
	}
	s := &Stepper{rec.Reader(start, symbol), symbol, &book.Book{Symbol: symbol}}
	return s, s.Advance(ctx, next)
}

// Advance applies all messages and holes that begin below a sequence.
func (s *Stepper) Advance(ctx context.Context, next moldcast.Seq) error {
	return s.reader.advance(ctx, next)
}

// advance applies all messages and holes that begin below next, and reports no events (unwatched).
func (r *Reader) advance(ctx context.Context, next moldcast.Seq) error {
	return r.walk(ctx, next, func(Message) bool {
		r.Queue(unwatched)                         // This applies the message that walk is visiting.
		r.QueueRun(next, math.MaxInt64, unwatched) // This is a fast path for the following ones, with no limit of time.
		return true
	})
}

// Step applies the next message, and returns the venue's time in it, or 0. It calls changed after each event that concerns
// the book, with the trade or nil. At CME, a step is a whole packet.
func (s *Stepper) Step(changed func(*book.Trade)) (venue moldcast.Stamp, _ error) {
	for seq := s.reader.Seq(); s.reader.Seq() == seq; {
		if _, err := s.reader.Peek(); err != nil {
			return 0, err
		}
		own := Venue.Of(s.reader.message()) // its time by the venue's clock
		venue = cmp.Or(venue, own)          // The first time in a packet counts, unless a later part changes the book.
		s.reader.Apply(func(e *book.Event) {
			concernsBook := e.Book != nil || e.All // The reader keeps no other book than that of the symbol.
			if concernsBook {
				venue = own
				changed(e.Trade)
			}
		})
	}
	return venue, nil
}

// Best returns the best price of a side, or book.NoPrice.
func (s *Stepper) Best(side book.Side) book.Price { return s.reader.Books.PriceOf(s.Book().Best(side)) }

// Key returns the name by which messages refer to the book: the security id at CME, and elsewhere the symbol. If no message
// has named the symbol yet, it searches the messages below next with a second Stepper.
func (s *Stepper) Key(ctx context.Context, next moldcast.Seq) (_ string, err error) {
	if s.Book() == s.unnamed {
		s, err = s.reader.rec.Stepper(ctx, s.symbol, next)
		if err != nil {
			return "", err
		}
	}
	id := s.reader.Books.SecurityID(s.symbol)
	return cmp.Or(id, s.symbol), nil
}

// Book returns the book as it is now. It is empty if no message has named the symbol yet.
func (s *Stepper) Book() *book.Book { return cmp.Or(s.reader.Books.Book(s.symbol), s.unnamed) }

// Look returns the book as it is now, with at most depth levels a side, labelled with the arrival time at. Its status is
// book.Unknown if no message has named the symbol yet.
func (s *Stepper) Look(at moldcast.Stamp, depth int) Look {
	b := s.Book()
	look := s.reader.rec.look(s.reader.Books, b, at, depth)
	look.Clock = Arrival
	if b == s.unnamed {
		look.Status = book.Unknown
	}
	return look
}

// CheckSymbol returns an error that wraps ErrNoSymbol, unless a message has named the symbol.
func (s *Stepper) CheckSymbol() error {
	if s.reader.Books.Book(s.symbol) == nil {
		return fmt.Errorf("%v: %w %q up to that time; another recording of the day may have it", s.reader.rec.Ref(), ErrNoSymbol, s.symbol)
	}
	return nil
}
