package moment

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store/report"
)

// A walk reads the period once. It lists the messages near a sequence, and follows the book.
type walk struct {
	*answer
	symbol    string // empty selects all messages
	describer *inspect.Describer
	stepper   *books.Stepper // nil without a book
	stops     []stop         // that the stepper has not reached yet

	last, next []Message // below Query.Seq, and from it on
}

// A stop is a place at which the book is kept.
type stop struct {
	seq  moldcast.Seq // the first message that is not applied
	time moldcast.Stamp
	look *books.Look
}

// addMessages lists the messages of a recording whose books are not used.
func (a *answer) addMessages(ctx context.Context) error {
	seqs := a.seqs()
	if a.Symbol == "" { // The list then has each message, so most of the period need not be read.
		seqs = a.nearest(a.query.Seq)
	}
	w := &walk{answer: a, symbol: a.Symbol}
	if err := w.read(ctx, seqs); err != nil {
		return err
	}
	a.Messages = w.listed()
	if n := w.describer.Undecided(); n > 0 {
		a.notef("messages that are left out because their symbol is unknown: %d; `moldtape cat --symbol` may find it", n)
	}
	return nil
}

// nearest returns the part of the period that has the listed messages, and one more on each side.
func (a *answer) nearest(anchor moldcast.Seq) moldcast.Range {
	near := a.seqs()
	below := moldcast.Range{First: near.First, Next: anchor}
	above := moldcast.Range{First: anchor, Next: near.Next}
	held := a.view.Coverage()
	// A hole has sequences, but no messages.
	back := uint64(a.query.Last+1) + below.Len() - moldcast.CountIn(held, below)
	ahead := uint64(a.query.Next+1) + above.Len() - moldcast.CountIn(held, above)
	return near.Intersect(moldcast.Range{First: anchor - min(anchor, moldcast.Seq(back)), Next: anchor + moldcast.Seq(ahead)})
}

// addBooks lists the messages of the symbol, each with the book after it.
func (a *answer) addBooks(ctx context.Context, rec *books.Recording) (err error) {
	found := new(Books)
	w := &walk{answer: a, symbol: a.Symbol, stops: []stop{
		{a.arrived.First, moldcast.StampOf(a.From), &found.Before},
		{a.afterAt, moldcast.StampOf(a.At), &found.At},
		{a.NextSeq, moldcast.StampOf(a.To), &found.After},
	}}
	w.stepper, err = rec.Stepper(ctx, a.Symbol, a.arrived.First)
	if err != nil {
		return err
	}
	if err := w.read(ctx, a.arrived); err != nil {
		return err
	}
	if err := w.advance(ctx, a.NextSeq); err != nil {
		return err
	}
	if err := w.stepper.CheckSymbol(); err != nil {
		return err
	}
	a.Books = found
	a.Messages = w.listed()
	if isQuiet := found.At.Seq < a.arrived.First; isQuiet && !a.Earlier {
		return a.addLastChange(ctx)
	}
	return nil
}

// addLastChange begins the list with the message before the period that has last changed the book.
func (a *answer) addLastChange(ctx context.Context) error {
	book := &a.Books.Before
	w := &walk{answer: a}
	if err := w.read(ctx, moldcast.Range{First: book.Seq, Next: book.Seq + 1}); err != nil {
		return err
	}
	for _, m := range w.listed() {
		m.Venue = book.Time
		m.Book = book
		a.Messages = slices.Insert(a.Messages, 0, m)
	}
	return nil
}

func (w *walk) read(ctx context.Context, seqs moldcast.Range) (err error) {
	cfg := inspect.CatConfig{Range: seqs, Schemas: w.query.Schemas, Zone: w.query.Zone, Notef: w.notef}
	if w.symbol != "" {
		cfg.Symbols = []string{w.symbol}
	}
	w.describer, err = inspect.NewDescriber(ctx, w.view, cfg)
	if err != nil {
		return err
	}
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
		venue, concernsBook, err := w.step(ctx, seq)
		if err != nil {
			return err
		}
		for _, text := range w.describer.Describe(p, msgs.Next(), concernsBook) {
			m := Message{
				Seq: seq, Time: p.Time.Time(), Venue: venue.TimeOrNil(), Line: report.LineName(p.Line),
				Repaired: p.Flags&moldcast.Repaired != 0, Text: text,
			}
			if w.stepper != nil {
				m.Book = new(w.stepper.Look(p.Time, w.query.Depth))
			}
			w.list(m)
		}
	}
	return nil
}

// step applies one message to the book, if there is one.
func (w *walk) step(ctx context.Context, seq moldcast.Seq) (venue moldcast.Stamp, concernsBook bool, err error) {
	if w.stepper == nil {
		return 0, false, nil
	}
	if err := w.advance(ctx, seq); err != nil {
		return 0, false, err
	}
	return w.stepper.Step()
}

// advance applies all below a sequence, and keeps the book at each stop on the way.
func (w *walk) advance(ctx context.Context, next moldcast.Seq) error {
	for ; len(w.stops) > 0 && w.stops[0].seq <= next; w.stops = w.stops[1:] {
		stop := w.stops[0]
		if err := w.stepper.Advance(ctx, stop.seq); err != nil {
			return err
		}
		*stop.look = w.stepper.Look(stop.time, w.query.Depth)
	}
	return w.stepper.Advance(ctx, next)
}

// list keeps the messages that are nearest to Query.Seq.
func (w *walk) list(m Message) {
	switch {
	case m.Seq < w.query.Seq:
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
