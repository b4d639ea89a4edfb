package moment

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// priceSteps divides the period. Moment.Prices has at most one Point for each step, and one for the beginning.
const priceSteps = 500

// A Point has the prices of a symbol during one step. The bid and the ask then hold until the next Point.
type Point struct {
	Time     time.Time  `json:"time"` // the arrival of its first message
	Bid      PriceRange `json:"bid"`
	Ask      PriceRange `json:"ask"`
	Trades   PriceRange `json:"trades"`
	Volume   uint64     `json:"volume"`   // the shares of those trades; later corrections do not change it
	Degraded bool       `json:"degraded"` // The prices may differ from the venue's.
}

// A PriceRange keeps the extremes, so that a wrong price shows however brief it was. 0 stands for no price.
type PriceRange struct {
	Low  book.Price `json:"low"`
	High book.Price `json:"high"`
	Last book.Price `json:"last"`
}

func (r *PriceRange) add(p book.Price) {
	r.Low = moldcast.MinNonZero(r.Low, p)
	r.High = max(r.High, p)
	r.Last = p
}

func (p *Point) addBook(b *book.Book) {
	p.Bid.add(b.Best(book.Bid).Price)
	p.Ask.add(b.Best(book.Ask).Price)
	p.Degraded = b.Fault != ""
}

// beginPrices adds the book at the beginning of the period.
func (w *walk) beginPrices() {
	w.Prices = []Point{{Time: w.From}}
	w.Prices[0].addBook(w.stepper.Book())
}

// addPrices adds the book as it is now, and a trade unless that is nil. A time that goes back counts for the last Point.
func (w *walk) addPrices(at time.Time, trade *book.Trade) {
	step := min(at.Sub(w.From)/(w.To.Sub(w.From)/priceSteps+1)+1, priceSteps)
	if int(step) > w.priceStep {
		w.priceStep = int(step)
		w.Prices = append(w.Prices, Point{Time: at})
	}
	p := &w.Prices[len(w.Prices)-1]
	p.addBook(w.stepper.Book())
	if trade != nil && !trade.IsAmendment() {
		p.Trades.add(trade.Price)
		p.Volume += trade.Size
	}
}
