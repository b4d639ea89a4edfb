package moment

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store/report"
)

// This file adds the messages and the order books to the answer of `show --at`. The period around a moment may have far too
// many messages to list. So only those nearest to the anchor are listed, which is the first message after the moment, or
// the place to which the user has paged.
//
// An answer is the Moment that is being built from the recording a.view. The period lasts from a.From to a.To, around the
// moment a.At. a.query.Last and a.query.Next say how many messages to list before the anchor and from it on. This file fills
// a.Messages and a.Books, and sets a.Earlier and a.Later if it leaves out messages on that side. notef adds a remark for the user.

// A walk reads the messages of the period once. It keeps those nearest to the anchor, and steps the book of the symbol
// along.
type walk struct {
	*answer
	describer *inspect.Describer
	stepper   *books.Stepper // applies one message at a time to the book; nil without a book

	last, next []Message // the listed messages below the anchor, and those from it on
	priceStep  int       // the step of the price chart to which its last Point belongs; see addPrices
}

// newWalk prepares for the messages of a range. Without symbols, it lists all.
func (a *answer) newWalk(ctx context.Context, seqs moldcast.Range, symbols ...string) (*walk, error) {
	cfg := inspect.CatConfig{Range: seqs, Symbols: symbols, Schemas: a.query.Schemas, Zone: a.query.Zone, Notef: a.notef}
	describer, err := inspect.NewDescriber(ctx, a.view, cfg)
	return &walk{answer: a, describer: describer}, err
}

// list returns the messages of a range without their books.
func (a *answer) list(ctx context.Context, seqs moldcast.Range, symbols ...string) ([]Message, error) {
	w, err := a.newWalk(ctx, seqs, symbols...)
	if err != nil {
		return nil, err
	}
	if err := w.read(ctx, seqs); err != nil {
		return nil, err
	}
	if n := w.describer.Undecided(); n > 0 {
		a.notef("messages that are left out because their symbol is unknown: %d; `moldtape cat --symbol` may find it", n)
	}
	return w.listed(), nil
}

// nearest returns the part of the period that has the messages to list, and one more on each side, which shows whether
// there are further ones.
func (a *answer) nearest(anchor moldcast.Seq) moldcast.Range {
	near := a.seqs() // the messages of the period
	below := moldcast.Range{First: near.First, Next: anchor}
	above := moldcast.Range{First: anchor, Next: near.Next}
	held := a.view.Coverage()
	// The range is widened by the messages that the recording lacks, because those cannot be listed.
	back := uint64(a.query.Last+1) + below.Len() - moldcast.CountIn(held, below)
	ahead := uint64(a.query.Next+1) + above.Len() - moldcast.CountIn(held, above)
	return near.Intersect(moldcast.Range{First: anchor - min(anchor, moldcast.Seq(back)), Next: anchor + moldcast.Seq(ahead)})
}

// addBooks adds the book of the symbol at the beginning of the period, at the moment and at the end. It also lists the
// symbol's messages, each with the book after it.
func (a *answer) addBooks(ctx context.Context, rec *books.Recording) error {
	rec.Clock = books.Arrival
	// SeqsAt applies the messages up to and including each time. The -1 leaves out those at exactly From or To.
	seqs, err := rec.SeqsAt(ctx, moldcast.StampOf(a.From)-1, moldcast.StampOf(a.At), moldcast.StampOf(a.To)-1)
	if err != nil {
		return err
	}
	// Each is the first message that the book lacks at that time.
	atBegin := seqs[0]
	atMoment := seqs[1]
	atEnd := seqs[2]
	next := a.setAnchor(atMoment) // the first message after the moment
	upToMoment := moldcast.Range{First: min(atBegin, next), Next: next}
	rest := moldcast.Range{First: next, Next: max(atEnd, next)}
	rec.NoteLate(moldcast.StampOf(a.At), rest.First, a.notef) // It tells the user if late messages affect the book.

	stepper, err := rec.Stepper(ctx, a.Symbol, upToMoment.First)
	if err != nil {
		return err
	}
	key, err := stepper.Key(ctx, rest.Next) // the name by which messages refer to the book, such as a security ID
	if err != nil {
		return err
	}
	w, err := a.newWalk(ctx, upToMoment, key)
	if err != nil {
		return err
	}
	w.stepper = stepper
	w.beginPrices()
	found := &Books{Before: w.stepper.Look(moldcast.StampOf(a.From), a.query.Depth)}
	found.At, err = w.lookAfter(ctx, upToMoment, a.At)
	if err != nil {
		return err
	}
	found.After, err = w.lookAfter(ctx, rest, a.To)
	if err != nil {
		return err
	}
	// An unknown symbol is the user's mistake, unless the messages that name it may be missing. That is possible after any
	// event but a repair.
	mayLackMessages := slices.ContainsFunc(a.Events, func(e report.Event) bool { return e.Kind != report.EventRepair })
	if err := w.stepper.CheckSymbol(); err != nil && !mayLackMessages {
		return err
	}
	if depth := found.After.AssumedDepth; depth > 0 { // The number of levels of a CME book was unknown.
		a.notef(books.DepthNote, depth)
	}
	a.Books = found
	a.Messages = w.listed()
	// At.Seq is the last message that has changed the book. Earlier says that the list does not reach back to the beginning
	// of the period.
	if isQuiet := found.At.Seq < upToMoment.First; isQuiet && !a.Earlier {
		return a.addLastChange(ctx)
	}
	return nil
}

// addLastChange is for a book that has not changed within the period up to the moment. It begins the list with the earlier
// message that has last changed the book.
func (a *answer) addLastChange(ctx context.Context) error {
	book := &a.Books.Before
	found, err := a.list(ctx, moldcast.Range{First: book.Seq, Next: book.Seq + 1})
	for _, m := range slices.Backward(found) {
		m.Venue = book.Time
		m.Book = book
		a.Messages = slices.Insert(a.Messages, 0, m)
	}
	if len(found) > 0 {
		a.notef("message %d is the last change of the book; it lies before the period, so the pcap and the replay lack it", book.Seq)
	}
	return err
}

// lookAfter reads a range, and returns the book after it.
func (w *walk) lookAfter(ctx context.Context, seqs moldcast.Range, at time.Time) (books.Look, error) {
	if err := w.read(ctx, seqs); err != nil {
		return books.Look{}, err
	}
	err := w.stepper.Advance(ctx, seqs.Next) // The range may end with missing messages, which the book must learn of.
	return w.stepper.Look(moldcast.StampOf(at), w.query.Depth), err
}

func (w *walk) read(ctx context.Context, seqs moldcast.Range) error {
	for pieces, err := range w.view.Scan(seqs.First).HeldBelow(ctx, seqs.Next) {
		if err != nil {
			return err
		}
		for i := range pieces {
			if err := w.readPiece(ctx, &pieces[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *walk) listed() []Message { return append(append([]Message{}, w.last...), w.next...) }

func (w *walk) readPiece(ctx context.Context, p *moldcast.Piece) error {
	msgs := p.Msgs
	for seq := p.First; msgs.Len() > 0; seq++ {
		venue, concernsBook, err := w.step(ctx, seq, p.Time)
		if err != nil {
			return err
		}
		data := msgs.Next()
		for _, text := range w.describer.Describe(p, data, concernsBook) {
			inMessage := w.describer.VenueTime(p, data) // the fallback if the book has given no time
			m := Message{
				Seq: seq, Time: p.Time.Time(), Venue: cmp.Or(venue, inMessage).TimeOrNil(), Line: report.LineName(p.Line),
				Repaired: p.Flags&moldcast.Repaired != 0, Text: text,
			}
			if w.stepper != nil {
				m.Book = new(w.stepper.Look(p.Time, w.query.Depth))
			}
			w.keep(m)
		}
	}
	return nil
}

// step applies one message to the book, if there is one. It returns the venue's time of the message, or 0, and whether the
// message concerns this book.
func (w *walk) step(ctx context.Context, seq moldcast.Seq, at moldcast.Stamp) (venue moldcast.Stamp, concernsBook bool, err error) {
	if w.stepper == nil {
		return 0, false, nil
	}
	if err := w.stepper.Advance(ctx, seq); err != nil {
		return 0, false, err
	}
	venue, err = w.stepper.Step(func(trade *book.Trade) {
		concernsBook = true
		w.addPrices(at.Time(), trade)
	})
	return venue, concernsBook, err
}

// keep adds m to the list, and drops what is too far from the anchor. It notes on which side it has dropped something.
func (w *walk) keep(m Message) {
	switch {
	case m.Seq < w.anchor:
		w.last = append(w.last, m)
	case len(w.next) < w.query.Next:
		w.next = append(w.next, m)
	default:
		w.Later = true
	}
	if len(w.last) > w.query.Last {
		w.last = w.last[1:]
		w.Earlier = true
	}
}
