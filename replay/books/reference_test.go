package books_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// reference is the simplest implementation of ITCH books: a map of orders. It uses
// no code of package book. It ignores changes of orders that it does not know.
type reference struct {
	orders  map[uint64]openOrder
	symbols map[uint64]string // by stock locate
	trades  map[string][]book.Trade
}

func newReference() *reference {
	return &reference{map[uint64]openOrder{}, map[uint64]string{}, map[string][]book.Trade{}}
}

type openOrder struct {
	symbol        string
	side          byte
	shares, price uint64
}

// message is a stored message.
type message struct {
	seq  moldcast.Seq
	time moldcast.Stamp
	data []byte
}

func (m message) number(offset, size int) (n uint64) {
	for _, b := range m.data[offset : offset+size] {
		n = n<<8 | uint64(b)
	}
	return n
}

// priceOf takes a price with four decimals.
func priceOf(n uint64) book.Price { return book.Price(n) * book.Dollar / 10_000 }

// apply returns the symbol of the message, or "".
func (r *reference) apply(m message) string {
	locate := m.number(1, 2)
	if at, names := map[byte]int{'R': 11, 'H': 11, 'A': 24, 'F': 24, 'P': 24, 'Q': 19}[m.data[0]]; names {
		r.symbols[locate] = strings.TrimSpace(string(m.data[at : at+8]))
	}
	symbol := r.symbols[locate]
	trade := func(kind book.TradeKind, shares, price, id uint64) {
		var aggressor book.Direction
		var conditions book.Conditions
		switch kind {
		case book.Regular:
			aggressor = map[byte]book.Direction{'B': book.Sell, 'S': book.Buy}[r.orders[m.number(11, 8)].side]
		case book.Auction:
			conditions = map[byte]book.Conditions{'O': "opening", 'C': "closing", 'H': "reopening"}[m.data[39]]
		}
		r.trades[symbol] = append(r.trades[symbol], book.Trade{
			Symbol: symbol, Seq: m.seq, Time: m.time.Time().UTC(), Price: cmp.Or(priceOf(price), book.NoPrice), Size: shares, ID: id, Kind: kind,
			Aggressor: aggressor, Conditions: conditions,
		})
	}
	switch m.data[0] {
	case 'A', 'F':
		r.orders[m.number(11, 8)] = openOrder{symbol, m.data[19], m.number(20, 4), m.number(32, 4)}
	case 'D':
		delete(r.orders, m.number(11, 8))
	case 'U':
		if old, known := r.orders[m.number(11, 8)]; known {
			delete(r.orders, m.number(11, 8))
			r.orders[m.number(19, 8)] = openOrder{symbol, old.side, m.number(27, 4), m.number(31, 4)}
		}
	case 'X':
		r.take(m.number(11, 8), m.number(19, 4))
	case 'E':
		trade(book.Regular, m.number(19, 4), r.orders[m.number(11, 8)].price, m.number(23, 8))
		r.take(m.number(11, 8), m.number(19, 4))
	case 'C':
		if m.data[31] == 'Y' {
			trade(book.Regular, m.number(19, 4), m.number(32, 4), m.number(23, 8))
		}
		r.take(m.number(11, 8), m.number(19, 4))
	case 'P':
		trade(book.Hidden, m.number(20, 4), m.number(32, 4), m.number(36, 8))
	case 'Q':
		if m.number(11, 8) > 0 {
			trade(book.Auction, m.number(11, 8), m.number(27, 4), m.number(31, 8))
		}
	}
	return symbol
}

func (r *reference) take(ref, shares uint64) {
	if o := r.orders[ref]; o.shares > shares {
		o.shares -= shares
		r.orders[ref] = o
	} else {
		delete(r.orders, ref)
	}
}

// levels returns a side of a book, best first.
func (r *reference) levels(symbol string, side byte) (levels []book.Level) {
	sizes := map[uint64]uint64{}
	for _, o := range r.orders {
		if o.symbol == symbol && o.side == side {
			sizes[o.price] += o.shares
		}
	}
	for _, price := range slices.Sorted(maps.Keys(sizes)) {
		levels = append(levels, book.Level{Price: priceOf(price), Size: sizes[price]})
	}
	if side == 'B' {
		slices.Reverse(levels)
	}
	return levels
}

// messagesOf reads a recording, and leaves out its holes. The times are those of ITCH.
func messagesOf(t *testing.T, v *store.View) (all []message) {
	var midnight time.Time
	for c := v.Cursor(0); ; {
		p, err := c.Next()
		if err == io.EOF {
			return all
		} else if errors.As(err, new(*moldcast.HoleError)) {
			continue
		}
		check(t, err)
		if midnight.IsZero() {
			midnight = fields.ITCHMidnight(p.Time.Time().In(fields.NewYork()))
		}
		for seq, msgs := p.First, p.Msgs.Clone(); msgs.Len() > 0; seq++ {
			m := message{seq: seq, data: msgs.Next()}
			sinceMidnight, _ := fields.ITCHTime(m.data)
			m.time = moldcast.StampOf(midnight.Add(sinceMidnight))
			all = append(all, m)
		}
	}
}

// compareWithReference compares the books at random moments, which fall on a message,
// just before it or just after it. It returns the statuses that it has seen.
func compareWithReference(t *testing.T, rec *books.Recording, all []message, moments int) map[book.Status]int {
	t.Helper()
	rng := envtest.Rand(20, uint64(len(all)))
	var times []moldcast.Stamp
	for range moments {
		at := all[rng.IntN(len(all))].time + moldcast.Stamp(rng.IntN(3)-1)
		times = append(times, min(max(at, all[0].time), all[len(all)-1].time))
	}
	slices.Sort(times)
	r := newReference()
	var named []string // the symbols of the messages so far
	statuses, levels, trades := map[book.Status]int{}, 0, 0
	for _, at := range times {
		for ; len(all) > 0 && all[0].time <= at; all = all[1:] {
			if symbol := r.apply(all[0]); symbol != "" {
				named = append(named, symbol)
			}
		}
		if len(named) == 0 {
			continue
		}
		// The symbol that changed last shows whether the moment is exact.
		symbol := named[min(len(named)-1, rng.IntN(2*len(named)))]
		look, err := rec.At(t.Context(), symbol, at, 0)
		check(t, err)
		recent := r.trades[symbol][max(0, len(r.trades[symbol])-book.RecentTrades):]
		got, want := fmt.Sprint(look.Bids, look.Asks, look.Trades), fmt.Sprint(r.levels(symbol, 'B'), r.levels(symbol, 'S'), recent)
		if got != want {
			t.Fatalf("%s at %v:\ngot  %s\nwant %s", symbol, at.Time().UTC(), got, want)
		}
		statuses[look.Status]++
		levels, trades = levels+len(look.Bids)+len(look.Asks), trades+len(recent)
	}
	t.Logf("books %v with %d levels and %d trades are equal", statuses, levels, trades)
	return statuses
}

func TestBooksOfAGeneratedDayEqualAMapOfOrders(t *testing.T) {
	envtest.LongOnly(t)
	const moments = 1000
	d := newDay(t, 100_000)
	d.store(1, 100_001)
	rec := d.open()
	if seen := compareWithReference(t, rec, messagesOf(t, d.writer.View()), moments); seen[book.OK] < moments-1 {
		t.Errorf("statuses: %v", seen)
	}
	if n := len(d.checkpointFiles()); n < 20 {
		t.Errorf("the looks have stored %d checkpoints", n)
	}
}

func TestCorpusBooksEqualAMapOfOrders(t *testing.T) {
	for file, status := range map[string]book.Status{
		"itch50-2019/start-of-day-1000.itch": book.OK,
		"itch50-2019/open-1000.itch":         book.Degraded, // These two begin during the day.
		"nasdaq-totalview-2016/nasdaq.pcap":  book.Degraded,
	} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			v := imported(t, file)
			rec, err := books.Open(v)
			check(t, err)
			moments := envtest.Size(1000, 30)
			if seen := compareWithReference(t, rec, messagesOf(t, v), moments); seen[status] < moments*9/10 {
				t.Errorf("statuses: %v", seen)
			}
		})
	}
}

// imported returns the recording of a file below $MOLDTAPE_CORPUS.
func imported(t *testing.T, file string) *store.View {
	return importFile(t, filepath.Join(envtest.Corpus(t), file))
}

func importFile(t *testing.T, file string) *store.View {
	a := newArchive(t)
	_, err := importer.Import(t.Context(), importer.Config{
		ITCH:     filepath.Ext(file) == ".itch",
		Session:  map[string]*moldcast.Session{".itch": &session}[filepath.Ext(file)],
		Open:     func() (*store.Archive, error) { return store.OpenWriter(a.Dir(), store.Options{Batch: true}) },
		Seal:     func(*store.Archive, []store.Ref) error { return nil },
		Progress: func(done, total uint64) {},
		Log:      slog.New(slog.DiscardHandler),
	}, []string{file})
	check(t, err)
	check(t, a.Resident().Update())
	refs, err := a.Refs("")
	check(t, err)
	v, err := a.LoadOne(refs[0], store.FilesOnly)
	check(t, err)
	return v
}

// roundLot returns the quote of TOPS for a side. It adds sizes from the best price
// on, until they reach a round lot.
func roundLot(levels []book.Level) (quote book.Level) {
	for _, level := range levels {
		lot := uint64(100)
		if best := levels[0].Price.Dollars(); best > 1000 {
			lot = 10
		} else if best > 250 {
			lot = 40
		}
		if quote = (book.Level{Price: level.Price, Size: quote.Size + level.Size}); quote.Size >= lot {
			return quote
		}
	}
	return book.Level{}
}

// IEX publishes its best prices in a second feed, TOPS. The test takes every quote up to
// the end of the DEEP file, except the empty ones before the first level of a symbol.
func TestCorpusBestPricesOfDEEPEqualTheQuotesOfTOPS(t *testing.T) {
	envtest.LongOnly(t)
	type state struct {
		time     moldcast.Stamp
		bid, ask book.Level
	}
	rec, err := books.Open(imported(t, "../feeds/iex-2026/deep.pcap.zst"))
	check(t, err)
	r, history := rec.Reader(books.Start{}), map[string][]state{}
	for _, err = r.Peek(); err == nil; _, err = r.Peek() {
		if e := apply(r); len(e.Changes) > 0 {
			b := e.Book
			history[b.Symbol] = append(history[b.Symbol], state{b.Time, roundLot(b.Top(book.Bid, 0)), roundLot(b.Top(book.Ask, 0))})
			if b.Fault != "" {
				t.Fatalf("%s is degraded: %s", b.Symbol, b.Fault)
			}
		}
	}
	if err != io.EOF || r.Books.Checks != (book.Checks{}) {
		t.Fatalf("%v, %+v", err, r.Books.Checks)
	}
	le, equal := binary.LittleEndian, 0
	for _, m := range messagesOf(t, imported(t, "../feeds/iex-2026/tops.pcap.zst")) {
		if m.data[0] != 'Q' {
			continue
		}
		symbol, want := strings.TrimSpace(string(m.data[10:18])), state{
			time: moldcast.Stamp(le.Uint64(m.data[2:])),
			bid:  book.Level{Size: uint64(le.Uint32(m.data[18:])), Price: priceOf(le.Uint64(m.data[22:]))},
			ask:  book.Level{Price: priceOf(le.Uint64(m.data[30:])), Size: uint64(le.Uint32(m.data[38:]))},
		}
		after, _ := slices.BinarySearchFunc(history[symbol], want.time+1, func(s state, at moldcast.Stamp) int { return cmp.Compare(s.time, at) })
		switch {
		case want.time > r.Clock || after == 0 && want.bid.Size+want.ask.Size == 0:
		case after == 0 || history[symbol][after-1] != want:
			t.Fatalf("%s: TOPS has %v, and DEEP gives %v", symbol, want, history[symbol][max(0, after-1):after])
		default:
			equal++
		}
	}
	if equal != 122_021 {
		t.Errorf("%d quotes were compared, want 122,021", equal)
	}
}

func TestCorpusBooksOfTOPSRepeatItsMessages(t *testing.T) {
	envtest.LongOnly(t)
	for _, file := range []string{"../feeds/iex-2026/tops.pcap.zst", "iex-tops-2017/TOPS16.pcap.gz"} {
		v := imported(t, file)
		rec, err := books.Open(v)
		check(t, err)
		r, le := rec.Reader(books.Start{}), binary.LittleEndian
		for _, m := range messagesOf(t, v) {
			_, err := r.Peek()
			check(t, err)
			level := func(price, size int) book.Level {
				return book.Level{Price: priceOf(le.Uint64(m.data[price:])), Size: uint64(le.Uint32(m.data[size:]))}
			}
			switch e := apply(r); m.data[0] {
			case 'Q':
				b, flagged := e.Book, m.data[1]&0x80 != 0
				if b.Best(book.Bid) != level(22, 18) || b.Best(book.Ask) != level(30, 38) || b.Len() > 2 || flagged && b.Status() != book.Halted {
					t.Fatalf("%s, message %d: %+v", file, m.seq, b)
				}
				if !flagged && b.Len() > 0 && b.Status() != book.OK {
					t.Fatalf("%s, message %d: %s is %s", file, m.seq, b.Symbol, b.Status())
				}
			case 'T', 'B':
				if got := (book.Level{Price: e.Trade.Price, Size: e.Trade.Size}); got != level(22, 18) || e.Trade.ID != le.Uint64(m.data[30:]) {
					t.Fatalf("%s, message %d: %+v", file, m.seq, e.Trade)
				}
			}
		}
		if r.Books.Checks != (book.Checks{}) || r.WrongTimes > 0 {
			t.Errorf("%s: %+v, %d wrong times", file, r.Books.Checks, r.WrongTimes)
		}
	}
}
