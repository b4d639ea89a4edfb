package books

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// This file answers the question "what was the book at this time?", for `moldtape book` and the console. The answer is
// called a look. It loads the last checkpoint before the time, and applies the messages from there. A book that may be
// wrong, because messages are missing or their times are, is called degraded and says why in Fault.
//
// A checkpoint is a saved state of all books. rec.Reader begins at one, and holds the books in r.Books. Its walk passes each
// message or hole below a sequence to a function (math.MaxUint64 sets no limit), which applies it with Queue, drops it with Skip,
// or returns false to stop. The argument unwatched means that nobody needs the events of the books. r.Clock is the latest time so far.

// MaxDisorder is how far the venue's time of a message may lie behind that of an earlier message, in a feed that orders
// only the messages of each symbol. An hour of real IEX DEEP has up to 0.17 s, and a test day of TOPS 1.08 s.
const MaxDisorder = moldcast.Stamp(2 * time.Second)

// Errors of At.
var (
	ErrNoSymbol = errors.New("no message has named the symbol")
	ErrOutside  = errors.New("the time is outside the recording")
)

// Look is the book of a symbol at one moment. It is the result of `book --json`.
type Look struct {
	Recording string       `json:"recording"`
	Symbol    string       `json:"symbol"`
	Clock     Clock        `json:"clock"` // the clock by which At counts
	At        time.Time    `json:"at"`
	Seq       moldcast.Seq `json:"seq"`  // the last message that changed the book or reported a trade, or 0
	Time      *time.Time   `json:"time"` // of that message, always by the venue's clock
	Status    book.Status  `json:"status"`
	Fault     string       `json:"fault,omitempty"` // why the book is degraded
	Bids      []book.Level `json:"bids"`            // best first
	Asks      []book.Level `json:"asks"`
	Trades    []book.Trade `json:"trades"` // the last book.RecentTrades, oldest first

	SecurityID   string       `json:"security_id,omitempty"`  // only at CME
	ImpliedBids  []book.Level `json:"implied_bids,omitempty"` // at CME, in addition to Bids
	ImpliedAsks  []book.Level `json:"implied_asks,omitempty"`
	AssumedDepth int          `json:"assumed_depth,omitempty"` // set if the depth of a CME book is unknown

	Levels int `json:"-"` // how many the book has on both sides, even beyond the requested depth
}

// At returns the book after all messages up to and including a time, with at most
// depth levels a side. The time 0 means the end, and the depth 0 all levels.
// Errors wrap ErrNoSymbol, ErrOutside, or the error of ctx.
func (rec *Recording) At(ctx context.Context, symbol string, at moldcast.Stamp, depth int) (Look, error) {
	books, at, err := rec.booksAt(ctx, at, symbol)
	if err != nil {
		return Look{}, err
	}
	return rec.lookOf(books, symbol, at, depth)
}

func (rec *Recording) lookOf(books *book.Books, symbol string, at moldcast.Stamp, depth int) (Look, error) {
	b := books.Book(symbol)
	if b == nil {
		return Look{}, fmt.Errorf("%v: %w %q up to that time", rec.view.Ref(), ErrNoSymbol, symbol)
	}
	return rec.look(books, b, at, depth), nil
}

// After is At for the book just after a message, or Overview if the symbol is empty. A time cannot name that moment, because
// several messages may have the same one.
func (rec *Recording) After(ctx context.Context, symbol string, seq moldcast.Seq, depth int) ([]Look, error) {
	start := Start{Seq: seq + 1}
	if err := rec.Index(ctx, start); err != nil {
		return nil, err
	}
	symbols := slices.DeleteFunc([]string{symbol}, func(s string) bool { return s == "" })
	r := rec.Reader(start, symbols...)
	err := r.walk(ctx, start.Seq, func(Message) bool {
		r.Queue(unwatched)
		r.QueueRun(start.Seq, math.MaxInt64, unwatched)
		return true
	})
	if err != nil {
		return nil, err
	}
	rec.NoteAssumptions(r.Books)
	if symbol == "" {
		return rec.overview(r.Books, r.Clock), nil
	}
	look, err := rec.lookOf(r.Books, symbol, r.Clock, depth)
	return []Look{look}, err
}

// SeqAt returns the last message before the first one that is later than a time. The error wraps ErrOutside if the time lies
// outside the recording.
func (rec *Recording) SeqAt(ctx context.Context, at moldcast.Stamp) (moldcast.Seq, error) {
	first, last := rec.Span()
	if at < first || at > last {
		return 0, fmt.Errorf("%v: %w", rec.view.Ref(), ErrOutside)
	}
	later, err := rec.FirstWithin(ctx, rec.view.Extent(), at+1, math.MaxInt64)
	end := rec.view.Extent().Next
	return cmp.Or(later, end) - 1, err
}

// Overview is At for the best prices of all symbols. The books with the most levels come first.
func (rec *Recording) Overview(ctx context.Context, at moldcast.Stamp) ([]Look, error) {
	books, at, err := rec.booksAt(ctx, at)
	if err != nil {
		return nil, err
	}
	return rec.overview(books, at), nil
}

func (rec *Recording) overview(books *book.Books, at moldcast.Stamp) []Look {
	all, looks := books.All(), []Look{}
	slices.SortStableFunc(all, func(a, b *book.Book) int { return b.Len() - a.Len() })
	for _, b := range all {
		looks = append(looks, rec.look(books, b, at, 1))
	}
	return looks
}

// booksAt returns the books of some symbols, or of all, at a time. It also returns that time, with 0 replaced by the time of
// the last message.
func (rec *Recording) booksAt(ctx context.Context, at moldcast.Stamp, symbols ...string) (*book.Books, moldcast.Stamp, error) {
	first, last := rec.Span()
	_, ended := rec.view.Ended()
	outside := fmt.Errorf("%v: %w", rec.view.Ref(), ErrOutside)
	if at != 0 && at < first {
		return nil, 0, outside
	}
	// After the last message, the book is known only if the session has ended. But the venue's clock may have
	// stepped back, so an earlier message may still have reached the time.
	afterLast := at > last && !ended
	if afterLast {
		if q, err := rec.FirstWithin(ctx, rec.view.Extent(), at, math.MaxInt64); q == 0 { // No message has so late a time.
			return nil, 0, cmp.Or(err, outside)
		}
	}
	start := rec.forCheckpoints(Start{Time: at})
	if err := rec.Index(ctx, start); err != nil { // It stores the checkpoints that are still missing.
		return nil, 0, err
	}
	r := rec.Reader(start, symbols...)
	if err := r.applyUntil(ctx, cmp.Or(at, math.MaxInt64)); err != nil {
		return nil, 0, err
	}
	_, err := r.Peek()
	endsBeforeTime := err != nil && r.Clock < at
	if afterLast && endsBeforeTime {
		return nil, 0, outside // The message that FirstWithin has found had a wrong time, which the Reader has ignored.
	}
	rec.NoteAssumptions(r.Books)
	return r.Books, cmp.Or(at, last), nil
}

func (rec *Recording) look(books *book.Books, b *book.Book, at moldcast.Stamp, depth int) Look {
	look := Look{
		Recording: rec.view.Ref().String(), Symbol: b.Symbol, Clock: rec.Clock, At: at.Time().UTC(),
		Seq: b.Seq, Status: b.Status(), Fault: b.Fault,
		Bids: b.Top(book.Bid, depth), Asks: b.Top(book.Ask, depth), Trades: b.Trades(), Levels: b.Len(),
		SecurityID: books.SecurityID(b.Symbol), AssumedDepth: books.AssumedDepth(b),
		ImpliedBids: b.Implied.Top(book.Bid, depth), ImpliedAsks: b.Implied.Top(book.Ask, depth),
	}
	if b.Seq != 0 {
		look.Time = new(b.Time.Time().UTC())
	}
	return look
}

// Similar returns the symbols, known at a time, that share the longest prefix with symbol. It serves to suggest names in an
// error message, so it ignores its own errors.
func (rec *Recording) Similar(ctx context.Context, symbol string, at moldcast.Stamp) (similar []string) {
	r := rec.Reader(Start{Time: at})
	_ = r.applyUntil(ctx, cmp.Or(at, math.MaxInt64))
	all := r.Books.All()
	for n := len(symbol); n >= 0 && similar == nil; n-- {
		for _, b := range all {
			if strings.HasPrefix(b.Symbol, symbol[:n]) {
				similar = append(similar, b.Symbol)
			}
		}
	}
	return similar
}

// applyUntil applies the messages up to a time. It degrades all books if that time is disputed, because a message with a wrong
// time may or may not precede it. Queue applies one message, and QueueRun is a fast path for the ordinary ones that follow it.
func (r *Reader) applyUntil(ctx context.Context, at moldcast.Stamp) error {
	isLater := false
	err := r.walk(ctx, math.MaxUint64, func(m Message) bool {
		isLater = m.Time > at
		if !isLater {
			r.Queue(unwatched)
			r.QueueRun(math.MaxUint64, at, unwatched)
		}
		return !isLater
	})
	if !isLater {
		return err // The recording has ended, or cannot be read.
	}
	// A message further on may still claim an earlier time.
	disputes, err := r.rec.Disputes(ctx, r.Seq())
	if err != nil {
		return err
	}
	if !r.inOrder() {
		err = r.applyLate(ctx, at)
	}
	r.degradeExcept(nil, disputes.Fault(at)) // Without a dispute, the fault is empty and nothing changes.
	return err
}

// applyLate reads up to MaxDisorder beyond the first message after a time, and applies those that still belong before the
// time. At IEX and NYSE, only the messages of each symbol (a stream) are in the order of their times. Once a stream has
// passed the time, all its further messages are skipped.
func (r *Reader) applyLate(ctx context.Context, at moldcast.Stamp) error {
	const maxStreams = 2 * book.MaxBooks // bounds the memory
	skipped := map[uint64]bool{}         // the streams that have passed the time
	err := r.walk(ctx, math.MaxUint64, func(m Message) bool {
		switch {
		case m.Time-MaxDisorder > at:
			return false
		case m.Hole != nil:
			h := m.Hole // A missing message may belong before the time, unless its stream has already passed the time.
			r.degradeExcept(skipped, fmt.Sprintf("the messages %v are lost (%s)%s", h.Range, h.Reason, h.Reason.Advice()))
			return false
		case m.Time > at || skipped[r.stream()]:
			skipped[r.stream()] = true
			r.Skip()
		default:
			r.Queue(unwatched)
		}
		return len(skipped) < maxStreams
	})
	if len(skipped) == maxStreams {
		return fmt.Errorf("%v has more than %d symbols, which no venue has", r.rec.Ref(), maxStreams)
	}
	return err
}

// degradeExcept gives a fault to the books that have none, except those of the skipped streams.
func (r *Reader) degradeExcept(skipped map[uint64]bool, fault string) {
	isLater := map[*book.Book]bool{}
	for stream := range skipped {
		isLater[r.Books.OfStream(stream)] = true
	}
	for _, b := range r.Books.All() {
		if b.Fault == "" && !isLater[b] {
			b.Fault = fault
		}
	}
}
