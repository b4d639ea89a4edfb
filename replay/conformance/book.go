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

// A level is a price on one side of a book.
type level struct {
	symbol string
	side   string // B or S
	price  book.Price
}

func (a level) compare(b level) int {
	return cmp.Or(cmp.Compare(a.symbol, b.symbol), cmp.Compare(a.side, b.side), cmp.Compare(a.price, b.price))
}

// A finalBook has the true books after the last message of a tape.
type finalBook struct {
	shares  map[level]float64 // whole numbers
	lasting []moldcast.Seq    // the messages of the tape that add one of their orders, in order
}

// finalBookOf builds the books from the recording, because the tape may lack its beginning.
func (s *suite) finalBookOf(t *tape) (*finalBook, error) {
	if t.First > s.View.Extent().First && !s.expectsSnapshots {
		return nil, skipped(fmt.Sprintf("the book has orders from before message %d, and the command cannot get a snapshot", t.First))
	}
	if err := s.images.Prepare(s.ctx, s.View, t.First); err != nil { // Its checkpoints make the rest fast.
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
		if strings.HasPrefix(symbol, "#") {
			return nil, fmt.Errorf("%w: --book: %v does not name the symbol %s; use a recording from the start of the day", ErrConfig, s.View.Ref(), symbol)
		}
		final.shares[level{symbol, sides[o.Side], o.Price}] += float64(o.Size)
		isOpen[o.ID] = true
	}
	final.lasting, err = s.addsOf(isOpen, t.Range)
	if s.isGenerated { // Only a fault of a whole packet is sure to show; see orderFlow.
		final.lasting = slices.DeleteFunc(final.lasting, func(q moldcast.Seq) bool { return q%generatedPacket != 1 })
	}
	return final, err
}

// addsOf returns the messages within a range that add some orders.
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
	from, _ := slices.BinarySearch(adds, within.First)
	return adds[from:], nil
}

// firstLasting returns the first message of r whose loss would show in the final book, or else r.First.
// It accepts a nil b.
func (b *finalBook) firstLasting(r moldcast.Range) moldcast.Seq {
	if b != nil {
		if i := slices.IndexFunc(b.lasting, r.Contains); i >= 0 {
			return b.lasting[i]
		}
	}
	return r.First
}

// filledLine matches a line that is not blank, without the space around it.
var filledLine = regexp.MustCompile(`\S(?:.*\S)?`)

// bookLine has a symbol, which may contain spaces, a side, a price and a size.
var bookLine = regexp.MustCompile(`^(.+?)\s+([BS])\s+(-?\d+(?:\.\d*)?)\s+(\d+(?:\.0*)?)$`)

// describeDifference compares a handler's book with b. It returns "" if they are equal.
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
	all := maps.Clone(got)
	maps.Copy(all, b.shares)
	maps.DeleteFunc(all, func(l level, _ float64) bool { return got[l] == b.shares[l] })
	if len(all) == 0 {
		return ""
	}
	first := slices.MinFunc(slices.Collect(maps.Keys(all)), level.compare)
	return fmt.Sprintf("the final book has %.0f shares at %s %s %v, but should have %.0f; it is wrong at %s",
		got[first], first.symbol, first.side, first.price, b.shares[first], counted(len(all), "level"))
}
