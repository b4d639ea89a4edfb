package conformance

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

// This file implements `conformance --book`, for a feed handler that writes its final order books instead of each message.
// It computes the true books, and compares the handler's text with them.
//
// A lost message shows in the final book only if its order is still open at the end. So the file also finds the messages
// that add such lasting orders, and the scenarios put their faults there.
//
// The suite is the state that all scenarios share, and is only read here. s.View is the recording from which the tapes are
// taken, and s.images builds its books as they were before a given message. An error of type skipped skips the scenario.

// A level is a price on one side of a book.
type level struct {
	symbol string
	side   string // B or S
	price  book.Price
}

func (a level) compare(b level) int {
	return cmp.Or(cmp.Compare(a.symbol, b.symbol), cmp.Compare(a.side, b.side), cmp.Compare(a.price, b.price))
}

// A finalBook has the true books after the last message of a tape, which is the run of messages that a scenario sends.
type finalBook struct {
	shares      map[level]float64 // whole numbers
	lastingAdds []moldcast.Seq    // the messages of the tape that add an order of the final book, ascending
}

// finalBookOf builds the books from the whole recording, because orders from before the tape may still be open.
func (s *suite) finalBookOf(t *tape) (*finalBook, error) {
	if t.First > s.View.Extent().First && !s.expectsSnapshots {
		return nil, skipped(fmt.Sprintf("the book has orders from before message %d, and the command cannot get a snapshot", t.First))
	}
	if err := s.images.Prepare(s.ctx, s.View, t.First); err != nil { // It saves the books on its way, which makes addsOf fast.
		return nil, err
	}
	image, err := s.images.At(s.ctx, s.View, t.Next)
	if err != nil {
		return nil, err
	}
	if len(image.Orders) == 0 {
		return nil, fmt.Errorf("%w: --book: %v has no open order after the messages %v, so any handler would pass; select others with --from-time and --to-time",
			ErrConfig, s.View.Ref(), t.Range)
	}
	final := &finalBook{shares: map[level]float64{}}
	isOpen := map[uint64]bool{}
	sides := [...]string{book.Bid: "B", book.Ask: "S"}
	for _, o := range image.Orders {
		symbol := image.Symbols[o.Symbol].Name
		// The books use such a name for a symbol that no message has named.
		if strings.HasPrefix(symbol, "#") {
			return nil, fmt.Errorf("%w: --book: %v does not name the symbol %s; use a recording from the start of the day", ErrConfig, s.View.Ref(), symbol)
		}
		final.shares[level{symbol, sides[o.Side], o.Price}] += float64(o.Size)
		isOpen[o.ID] = true
	}
	final.lastingAdds, err = s.addsOf(isOpen, t.Range)
	if s.isGenerated {
		// Generated packets are built so that a fault of a whole packet shows in the book. So a fault must begin with one.
		isInsidePacket := func(q moldcast.Seq) bool { return q%generatedPacket != 1 }
		final.lastingAdds = slices.DeleteFunc(final.lastingAdds, isInsidePacket)
	}
	return final, err
}

// addsOf returns the messages within a range that add one of the orders with these IDs.
func (s *suite) addsOf(orders map[uint64]bool, within moldcast.Range) (adds []moldcast.Seq, err error) {
	rec, err := books.Open(s.View)
	if err != nil {
		return nil, err
	}
	for r := rec.Reader(books.Start{Seq: within.First}); r.Seq() < within.Next; {
		m, err := r.PeekContext(s.ctx)
		if err != nil {
			return nil, err
		}
		r.Apply(func(e *book.Event) {
			if e.Order.Action == book.Add && orders[e.Order.ID] {
				adds = append(adds, m.Seq)
			}
		})
	}
	from, _ := slices.BinarySearch(adds, within.First) // The Reader has begun at an earlier checkpoint.
	return adds[from:], nil
}

// firstLasting returns the first message of r whose loss would show in the final book, or else r.First.
// It accepts a nil b.
func (b *finalBook) firstLasting(r moldcast.Range) moldcast.Seq {
	if b != nil {
		if i := slices.IndexFunc(b.lastingAdds, r.Contains); i >= 0 {
			return b.lastingAdds[i]
		}
	}
	return r.First
}

// filledLine matches a line that is not blank, without the space around it.
var filledLine = regexp.MustCompile(`\S(?:.*\S)?`)

// bookLine has a symbol, which may contain spaces, a side, a price and a size.
var bookLine = regexp.MustCompile(`^(.+?)\s+([BS])\s+(-?\d+(?:\.\d*)?)\s+(\d+(?:\.0*)?)$`)

// describeDifference compares a handler's output with b, and names the first level that differs. It returns "" if they are
// equal. Lines for the same level are added up, so a handler may write single orders.
func (b *finalBook) describeDifference(text []byte) string {
	got := map[level]float64{}
	for _, line := range filledLine.FindAllString(string(text), -1) {
		fields := bookLine.FindStringSubmatch(line)
		if fields == nil {
			return fmt.Sprintf("the output has the line %s; want a symbol, B or S, a price and a size, such as AAPL B 320.5 300", excerpt([]byte(line)))
		}
		dollars, _ := strconv.ParseFloat(fields[3], 64) // The pattern has checked both.
		shares, _ := strconv.ParseFloat(fields[4], 64)
		got[level{fields[1], fields[2], book.Price(math.Round(dollars * float64(book.Dollar)))}] += shares
	}
	differing := maps.Clone(got)
	maps.Copy(differing, b.shares)
	maps.DeleteFunc(differing, func(l level, _ float64) bool { return got[l] == b.shares[l] })
	if len(differing) == 0 {
		return ""
	}
	first := slices.MinFunc(slices.Collect(maps.Keys(differing)), level.compare)
	return fmt.Sprintf("the final book has %.0f shares at %s %s %v, but should have %.0f; it is wrong at %s",
		got[first], first.symbol, first.side, first.price, b.shares[first], counted(len(differing), "level"))
}
