package export

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/replay/books"
)

// This file writes the table Bars: open, high, low, close and volume for each symbol and interval.
//
// A bar must count only the trades that stand in the end. But a venue may break (cancel) or correct a trade hours later,
// even after a restart of its sender, which begins a new take of the recording. So there are two passes. The first reads to
// the end of the day's last take, and collects these amendments. The second builds the bars.
//
// The times of trades may also go back, so a bar is not finished just because a later trade has been seen. The first pass
// therefore notes the earliest time that is still to come. With that, the second pass can write bars early, and need not
// keep the whole day in memory.
//
// A tableExporter (x) exports one recording. Its readRange applies the selected messages to the order books, and passes each
// trade to x.onTrade. x.table is the output file, which keeps the unfinished bars from one recording to the next. Setting
// x.table.err fails the export.

const (
	// Finished bars are written after each batch of trades.
	tradesPerBatch = 1 << 16

	// maxHeld bounds the unfinished bars, and also the broken and corrected trades.
	maxHeld = 1 << 22
)

// A firstPass holds what the first pass has found.
type firstPass struct {
	amendments map[amendmentKey]amendment // the last break and the last correction of each trade
	earliest   []int64                    // the earliest time in each batch of trades
	trades     int                        // read so far, including amendments
}

// An amendmentKey names a trade, and the kind of its amendment: book.Broken or book.Corrected.
type amendmentKey struct {
	symbol string
	id     uint64
	kind   book.TradeKind
}

// An amendment breaks or corrects the trades with its key that precede it.
type amendment struct {
	seq  moldcast.Seq // of its message
	size uint64       // the corrected shares
}

func (o *firstPass) add(t *trade) {
	if t.IsAmendment() {
		o.amendments[amendmentKey{t.Symbol, t.ID, t.Kind}] = amendment{t.Seq, t.Size}
	} else {
		last := &o.earliest[len(o.earliest)-1]
		*last = min(*last, int64(t.at))
	}
	o.trades++
	if o.trades%tradesPerBatch == 0 {
		o.earliest = append(o.earliest, math.MaxInt64)
	}
}

// amendmentOf finds the later message that breaks or corrects a trade. It also tries the key without a symbol, because
// Cboe's break names none, and the books cannot add it if the trade is in an earlier take.
//
// An amendment is no trade, so exists is false if t is one. The key still has the kind book.Broken if a later break has its ID.
func (o *firstPass) amendmentOf(t *trade) (_ amendmentKey, exists bool) {
	for _, symbol := range [...]string{t.Symbol, book.NoSymbol} {
		if key := (amendmentKey{symbol, t.ID, book.Broken}); o.amendments[key].seq > t.Seq {
			return key, !t.IsAmendment()
		}
	}
	key := amendmentKey{t.Symbol, t.ID, book.Corrected}
	// Only the trade of an auction can be corrected.
	return key, t.Kind == book.Auction && o.amendments[key].seq > t.Seq
}

// finalSize returns the shares of a trade that stand in the end. Those of a routed trade count at the venue where it has happened.
func (o *firstPass) finalSize(t *trade) uint64 {
	switch key, exists := o.amendmentOf(t); {
	case t.IsAmendment() || key.kind == book.Broken || t.Kind == book.Routed:
		return 0
	case exists:
		return o.amendments[key].size
	}
	return t.Size
}

// earliestAfter returns a lower bound for the times of the trades that remain when the given number have been read. The
// bound holds even if the caller has skipped some trades, because a lower count only makes it earlier.
func (o *firstPass) earliestAfter(trades int) int64 {
	batch := min(trades/tradesPerBatch, len(o.earliest)-1)
	return slices.Min(o.earliest[batch:])
}

type barKey struct {
	start  int64
	symbol string
}

func (k barKey) compare(other barKey) int {
	return cmp.Or(cmp.Compare(k.start, other.start), cmp.Compare(k.symbol, other.symbol))
}

type bar struct {
	open, high, low, close book.Price
	count                  int64
	volume                 uint64 // It stops at the largest number of the column.
	fault                  string // why it may lack trades or have wrong ones, or ""

	// These are for the vwap. They are doubles, so that they cannot overflow. At a stock exchange they hold whole numbers,
	// and so are exact up to 2⁵³.
	shares, turnover float64
}

// millionth is the unit of bar.turnover.
const millionth = float64(book.Dollar / 1e6)

func (b *bar) add(t *trade, size uint64) {
	b.high = max(b.high, t.Price)
	b.low = min(b.low, t.Price)
	b.close = t.Price
	b.count++
	b.volume = min(b.volume+size, math.MaxInt64)
	b.shares += float64(size)
	b.turnover += float64(t.Price) / millionth * float64(size)
}

// vwap returns the volume-weighted average price. It is clamped, so that rounding never puts it outside the bar's prices.
func (b *bar) vwap() float64 {
	return min(max(b.turnover/(b.shares*1e6), b.low.Dollars()), b.high.Dollars())
}

// A barWriter is the second pass. It adds each trade to its bar, and writes the bars that no later trade can change.
type barWriter struct {
	x          *tableExporter
	every      int64     // the length of a bar, in ns
	day        hours.Day // of the last trade
	firstPass  *firstPass
	unfinished map[barKey]*bar
	trades     int
}

func (x *tableExporter) writeBars(ctx context.Context, rec *books.Recording) error {
	o, err := x.runFirstPass(ctx, rec)
	if err != nil {
		return err
	}
	w := &barWriter{x: x, every: int64(cmp.Or(x.Every, defaultBar)), firstPass: o, unfinished: x.table.bars}
	x.onTrade = w.add
	x.onAll = w.degradeAt
	if err := x.readRange(ctx, rec); err != nil {
		return err
	}
	if !x.table.isContinued { // Otherwise the channel's next recording may still add trades to the last bars.
		w.writeBefore(math.MaxInt64)
	}
	return nil
}

// runFirstPass reads the trades from the start of the range to the end of the day, because a trade may be broken long after
// the range.
func (x *tableExporter) runFirstPass(ctx context.Context, rec *books.Recording) (*firstPass, error) {
	later, err := x.amendmentsAfter(ctx, rec)
	if err != nil {
		return nil, err
	}
	o := &firstPass{amendments: later, earliest: []int64{math.MaxInt64}}
	return o, x.eachTrade(ctx, rec, func(t *trade) {
		o.add(t)
		if len(o.amendments) == maxHeld {
			x.table.err = fmt.Errorf("%d trades are broken or corrected up to message %d; choose fewer with --symbol", maxHeld, t.Seq)
		}
	})
}

// amendmentsAfter returns the amendments in the day's later takes that may concern the trades of rec. A sender may use its
// trade IDs again after a restart, so an amendment that matches a trade of a later take is left out.
func (x *tableExporter) amendmentsAfter(ctx context.Context, rec *books.Recording) (map[amendmentKey]amendment, error) {
	_, last := rec.Span()
	next, err := rec.NextTake(moldcast.StampOf(x.History.DayAt(last.Time()).End))
	if next == nil { // The day has no later take, or err says why it cannot be opened.
		return map[amendmentKey]amendment{}, err
	}
	whole := *x // The later take is read from its beginning.
	whole.Range.First = 1
	whole.From = 0
	if len(x.Symbols) > 0 {
		whole.Symbols = append([]string{book.NoSymbol}, x.Symbols...)
	}
	o, err := whole.runFirstPass(ctx, next)
	if err != nil {
		return nil, err
	}
	err = whole.eachTrade(ctx, next, func(t *trade) {
		if key, exists := o.amendmentOf(t); exists {
			delete(o.amendments, key)
		}
	})
	for key, a := range o.amendments {
		// Each take has its own numbers. The highest number puts the amendment after every trade of rec.
		o.amendments[key] = amendment{seq: math.MaxUint64, size: a.size}
	}
	return o.amendments, err
}

// eachTrade calls use for the trades from the beginning of the range to the end of the recording. They may lack their prices.
func (x *tableExporter) eachTrade(ctx context.Context, rec *books.Recording, use func(*trade)) error {
	cfg := x.TableConfig
	cfg.Range.Next = math.MaxUint64
	cfg.To = endOfTime
	cfg.AllowHoles = true // Missing messages are left to the second pass, which reports those within the range.
	pass := newTableExporter(rec, cfg, x.table)
	pass.onTrade = use
	pass.detail = book.OnlyTrades
	return pass.readRange(ctx, rec)
}

func (w *barWriter) add(t *trade) {
	switch size := w.firstPass.finalSize(t); {
	case size == 0: // The trade is broken or routed, or is itself an amendment.
	case t.Price == book.NoPrice:
		w.x.report.Unpriced++
		if b := w.unfinished[barKey{w.startOf(t.at), t.Symbol}]; b != nil { // A later trade finds its book degraded.
			w.degrade(b, t.fault)
		}
	default:
		w.barOf(t).add(t, min(size, math.MaxInt64))
	}
	w.trades++
	if w.trades%tradesPerBatch == 0 {
		earliestToCome := min(t.at, moldcast.Stamp(w.firstPass.earliestAfter(w.trades)))
		w.writeBefore(w.startOf(earliestToCome))
	}
}

// startOf returns the start of the bar that contains a time. Bars count from TableConfig.From, or else from the beginning of the
// trading day.
func (w *barWriter) startOf(at moldcast.Stamp) int64 {
	origin := int64(w.x.From)
	if origin == 0 {
		if !w.day.Has(at.Time()) {
			w.day = w.x.History.DayAt(at.Time())
		}
		origin = w.day.Begin.UnixNano()
		if w.every == int64(24*time.Hour) { // A daily bar covers the whole day, even if a change of the clocks gives that 25 hours.
			return origin
		}
	}
	return int64(at) - (int64(at)-origin)%w.every
}

func (w *barWriter) barOf(t *trade) *bar {
	key := barKey{w.startOf(t.at), t.Symbol}
	b := w.unfinished[key]
	if b == nil {
		b = &bar{open: t.Price, high: t.Price, low: t.Price}
		w.unfinished[key] = b
		w.x.report.Rows++ // It is counted now, because it may be written only with the next take.
	}
	w.degrade(b, t.fault)
	if len(w.unfinished) == maxHeld {
		w.x.table.err = fmt.Errorf("the times go back so far that %d bars are unfinished; choose a longer --every, or fewer symbols", maxHeld)
	}
	return b
}

func (w *barWriter) degrade(b *bar, fault string) {
	if b.fault == "" {
		b.fault = fault
		w.x.countFault(fault)
	}
}

// degradeAt degrades the bars that are running when a hole begins, because it may have had more of their trades.
func (w *barWriter) degradeAt(m books.Message) {
	if m.Hole == nil {
		return
	}
	start := w.startOf(m.Time)
	for k, b := range w.unfinished {
		if k.start >= start {
			w.degrade(b, fmt.Sprintf("the messages %v are lost", m.Hole.Range))
		}
	}
}

// writeBefore writes the bars that start before a time, sorted by time and symbol.
func (w *barWriter) writeBefore(start int64) {
	keys := slices.Collect(maps.Keys(w.unfinished))
	keys = slices.DeleteFunc(keys, func(k barKey) bool { return k.start >= start })
	slices.SortFunc(keys, barKey.compare)
	for _, k := range keys {
		b := w.unfinished[k]
		delete(w.unfinished, k)
		w.x.table.add(row{ // The order of the cells is that of columnsOf[Bars].
			[]int64{k.start, priceCell(b.open), priceCell(b.high), priceCell(b.low), priceCell(b.close), int64(b.volume), doubleCell(b.vwap()), b.count},
			[]string{k.symbol, statusOf(b.fault)},
		})
	}
}
