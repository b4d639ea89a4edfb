package moment

import (
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

// priceSteps is the number of steps into which the period around a moment is divided for a chart of the prices. So the size
// of Moment.Prices does not depend on the number of messages: it has at most one Point for each step, and one for the
// beginning.
const priceSteps = 500

// A Point has the prices of a symbol during one step. The bid and the ask then hold until the next Point.
type Point struct {
	Time     time.Time  `json:"time"` // the arrival of its first message
	Bid      PriceRange `json:"bid"`
	Ask      PriceRange `json:"ask"`
	Trades   PriceRange `json:"trades"`
	Volume   uint64     `json:"volume"`   // the shares of those trades; later corrections do not change it
	Degraded bool       `json:"degraded"` // The prices may differ from the venue's, as after missing messages.
}

// A PriceRange keeps the extremes, so that a wrong price shows however brief it was. Each may be book.NoPrice.
type PriceRange struct {
	Low  book.Price `json:"low"`
	High book.Price `json:"high"`
	Last book.Price `json:"last"`
}

func (r *PriceRange) add(p book.Price) {
	// NoPrice is the lowest possible value, so max ignores it, but min would not.
	if r.Low == book.NoPrice || p != book.NoPrice && p < r.Low {
		r.Low = p
	}
	r.High = max(r.High, p)
	r.Last = p
}

func newPoint(at time.Time) Point {
	none := PriceRange{book.NoPrice, book.NoPrice, book.NoPrice}
	return Point{Time: at, Bid: none, Ask: none, Trades: none}
}

func (p *Point) addBook(s *books.Stepper) {
	p.Bid.add(s.Best(book.Bid))
	p.Ask.add(s.Best(book.Ask))
	p.Degraded = s.Book().Fault != ""
}

// beginPrices adds the book at the beginning of the period. A walk reads the messages from w.From to w.To once, and w.stepper
// applies each to the book of the symbol. The Points collect in w.Prices, and w.priceStep is the step of the last one.
func (w *walk) beginPrices() {
	w.Prices = []Point{newPoint(w.From)}
	w.Prices[0].addBook(w.stepper)
}

// addPrices adds the book as it is now, and a trade unless that is nil. A time that goes back counts for the last Point.
func (w *walk) addPrices(at time.Time, trade *book.Trade) {
	stepLength := w.To.Sub(w.From)/priceSteps + 1        // The extra ns keeps it above 0.
	step := min(at.Sub(w.From)/stepLength+1, priceSteps) // Step 0 is the Point of beginPrices.
	if int(step) > w.priceStep {
		w.priceStep = int(step)
		w.Prices = append(w.Prices, newPoint(at))
	}
	p := &w.Prices[len(w.Prices)-1]
	p.addBook(w.stepper)
	if trade != nil && !trade.IsAmendment() { // An amendment only cancels or corrects an earlier trade.
		p.Trades.add(trade.Price)
		p.Volume += trade.Size
	}
}
