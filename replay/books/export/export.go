// Package export writes the trades, quotes or sampled books of a recording as CSV or Parquet.
//
// All times are the venue's own, as in package books. Only the rows of each symbol
// are in the order of their times, because that is all that IEX DEEP promises.
package export

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/replay/books"
)

// The formats.
const (
	CSV     capfile.Format = "csv"
	Parquet capfile.Format = "parquet"
)

// FormatOf is capfile.FormatOf for the formats of tables.
func FormatOf(name string) capfile.Format {
	name = strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(name), ".gz"), ".zst")
	return map[string]capfile.Format{".csv": CSV, ".parquet": Parquet}[filepath.Ext(name)]
}

// What names a table.
type What string

// The tables.
const (
	Trades What = "trades"
	Quotes What = "quotes" // best bid and offer
	Book   What = "book"   // one row for each level and sample
)

// Config configures an export.
type Config struct {
	File   string    // It is compressed if the name ends in .gz or .zst.
	Stdout io.Writer // the file "-"
	Format capfile.Format

	What    What
	Symbols []string      // none means all
	Every   time.Duration // between samples; 0 means 1 s for Book, and each change for Quotes
	Depth   int           // levels of Book; 0 means all

	Range      moldcast.Range // Its parts outside of the recording are holes.
	From, To   moldcast.Stamp // To is excluded. 0 sets no limit.
	AllowHoles bool           // Holes before the range are always allowed.
}

// Report is the result of `export --what … --json`.
type Report struct {
	Recording string          `json:"recording"`
	File      string          `json:"file"`
	Format    capfile.Format  `json:"format"`
	What      What            `json:"what"`
	Rows      uint64          `json:"rows"`
	Degraded  uint64          `json:"degraded_rows"`   // that come from a degraded book
	Fault     string          `json:"fault,omitempty"` // of the first such book
	Late      uint64          `json:"late"`            // changes that came after a sample that should include them
	Unknown   []string        `json:"unknown_symbols,omitempty"`
	Checks    book.Checks     `json:"checks"` // of the messages that were read for the range
	Holes     int             `json:"holes"`  // in the range
	HoleList  []moldcast.Hole `json:"hole_list,omitempty"`
}

// endOfTime stands for no limit. It leaves room for sums of times.
const endOfTime = moldcast.Stamp(math.MaxInt64 / 2)

type exporter struct {
	Config
	reader *books.Reader
	report Report
	err    error // of the file

	onEvent func(books.Message, *book.Event) // writes the rows of a message, unless sampler does
	sampler *sampler
}

// Export writes a table. The file gets its name only when it is complete. The
// error wraps books.ErrNoSymbol if the recording has none of the symbols.
func Export(ctx context.Context, rec *books.Recording, cfg Config) (Report, error) {
	x := &exporter{Config: cfg, report: Report{Recording: rec.Ref().String(), File: cfg.File, Format: cfg.Format, What: cfg.What}}
	x.To = min(cmp.Or(x.To, endOfTime), endOfTime)
	out, err := capfile.CreateCompressed(cfg.File, cfg.Stdout)
	if err != nil {
		return Report{}, err
	}
	defer out.Discard()
	finish := x.openTable(out.Writer)
	if err = x.seek(ctx, rec); err == nil {
		err = x.read(ctx)
	}
	if err != nil {
		return Report{}, fmt.Errorf("%v: %w", rec.Ref(), err)
	}
	x.report.Checks = x.reader.Books.Checks
	x.report.Unknown = slices.DeleteFunc(slices.Clone(x.Symbols), func(s string) bool { return x.reader.Books.Book(s) != nil })
	if n := len(x.Symbols); n > 0 && len(x.report.Unknown) == n {
		return Report{}, fmt.Errorf("%v: %w %q up to the end of the range", rec.Ref(), books.ErrNoSymbol, strings.Join(x.Symbols, ","))
	}
	finish()
	if x.err != nil {
		return Report{}, x.err
	}
	return x.report, out.Commit()
}

// seek builds the books up to the range.
func (x *exporter) seek(ctx context.Context, rec *books.Recording) error {
	start := books.Start{Seq: x.Range.First}
	if x.From > 1 {
		start = books.Start{Time: x.From - 1}
	}
	if start.Seq != 1 {
		if err := rec.Index(ctx, start); err != nil {
			return err
		}
	}
	r := rec.Reader(start, x.Symbols...)
	for x.reader = r; ; r.Apply() {
		m, err := r.PeekContext(ctx)
		if err != nil && err != io.EOF {
			return err
		}
		if err == nil && x.precedesRange(m) {
			continue
		}
		r.Books.Checks = book.Checks{}
		if x.sampler != nil {
			first, _ := rec.Span()
			x.sampler.begin(r.Books, max(first, cmp.Or(x.From, max(r.Books.Clock, m.Time))), x.To)
		}
		return nil
	}
}

// precedesRange reports whether m lies before the selection. A hole has no time of its own.
func (x *exporter) precedesRange(m books.Message) bool {
	if m.Hole != nil {
		return m.Seq < x.Range.First && m.Hole.Range.Next <= x.Range.First
	}
	return m.Seq < x.Range.First || m.Time < x.From
}

// read writes the rows of the range.
func (x *exporter) read(ctx context.Context) error {
	r := x.reader
	for r.Seq() < x.Range.Next && r.Books.Clock-books.MaxDisorder < x.To && x.err == nil {
		m, err := r.PeekContext(ctx)
		missing := err == io.EOF || m.Hole != nil
		if missing && r.Books.Clock >= x.To {
			break
		}
		if err == io.EOF {
			if err := x.noteHole(moldcast.Hole{Range: moldcast.Range{First: r.Seq(), Next: x.Range.Next}, Reason: moldcast.NotCaptured}); err != nil {
				return err
			}
			break
		}
		if err != nil {
			return err
		}
		if err := x.apply(ctx, m); err != nil {
			return err
		}
	}
	if x.sampler != nil {
		x.report.Late = x.sampler.late
		return x.sampler.finish(ctx, r.Books.Clock)
	}
	return nil
}

func (x *exporter) apply(ctx context.Context, m books.Message) error {
	if x.sampler != nil {
		if err := x.sampler.advance(ctx, m); err != nil {
			return err
		}
	}
	if event := x.reader.Apply(); x.sampler == nil && m.Time >= x.From && m.Time < x.To {
		x.onEvent(m, event)
	}
	if m.Hole == nil {
		return nil
	}
	// Only the next message tells whether the hole has ended before the range.
	if next, err := x.reader.Peek(); err == nil && next.Time < x.From {
		return nil
	}
	return x.noteHole(*m.Hole)
}

// noteHole adds a hole to the report, or fails if holes are not allowed.
func (x *exporter) noteHole(h moldcast.Hole) error {
	r := h.Range.Intersect(x.Range)
	if !x.AllowHoles {
		return fmt.Errorf("hole %v (%s); `moldtape repair` may fill it, and --allow-holes continues with degraded books", r, h.Reason)
	}
	x.report.Holes++
	x.report.HoleList = append(x.report.HoleList, moldcast.Hole{Range: r, Reason: h.Reason})
	return nil
}

// openTable sets onEvent or sampler.
func (x *exporter) openTable(w io.Writer) (finish func()) {
	switch x.What {
	case Trades:
		return x.openTrades(w)
	case Quotes:
		return x.openQuotes(w)
	}
	return x.openBook(w)
}

func (x *exporter) openTrades(w io.Writer) (finish func()) {
	add, finish := newTable[tradeRow](x, w)
	x.onEvent = func(m books.Message, e *book.Event) {
		if t := e.Trade; t != nil {
			x.countRow(e.Book)
			add(tradeRow{uint64(m.Seq), e.Book.Time, m.Arrival, t.Symbol, t.Price.Dollars(), int64(min(t.Size, math.MaxInt64)), t.ID, string(t.Kind)})
		}
	}
	return finish
}

func (x *exporter) openQuotes(w io.Writer) (finish func()) {
	add, finish := newTable[quoteRow](x, w)
	quote := func(b *book.Book) Sides { return sidesOf(b, b.Best(book.Bid), b.Best(book.Ask)) }
	write := func(b *book.Book, m books.Message) {
		x.countRow(b)
		add(quoteRow{uint64(m.Seq), m.Time, m.Arrival, b.Symbol, quote(b)})
	}
	if x.Every > 0 {
		x.sampler = x.newSampler(func(b *book.Book, at moldcast.Stamp) { write(b, books.Message{Seq: b.Seq, Time: at}) })
		return finish
	}
	written := map[*book.Book]Sides{}
	x.onEvent = func(m books.Message, e *book.Event) {
		if e.Quote {
			written[e.Book] = quote(e.Book)
			write(e.Book, books.Message{Seq: m.Seq, Time: e.Book.Time, Arrival: m.Arrival})
		}
		if !e.All {
			return
		}
		for _, b := range x.reader.Books.All() {
			if quote(b) != cmp.Or(written[b], Sides{Status: string(book.OK)}) {
				written[b] = quote(b)
				write(b, m)
			}
		}
	}
	return finish
}

func (x *exporter) openBook(w io.Writer) (finish func()) {
	add, finish := newTable[levelRow](x, w)
	x.sampler = x.newSampler(func(b *book.Book, at moldcast.Stamp) {
		// An empty book has a row too, so that its previous sample does not look current.
		for i := 0; i < x.Depth || x.Depth == 0; i++ {
			bid, ask := b.At(book.Bid, i), b.At(book.Ask, i)
			if i > 0 && bid.Size == 0 && ask.Size == 0 {
				return
			}
			x.countRow(b)
			add(levelRow{uint64(b.Seq), at, b.Symbol, int64(i + 1), sidesOf(b, bid, ask)})
		}
	})
	return finish
}

func sidesOf(b *book.Book, bid, ask book.Level) Sides {
	return Sides{bid.Price.Dollars(), int64(bid.Size), ask.Price.Dollars(), int64(ask.Size), string(b.Status())}
}

func (x *exporter) countRow(b *book.Book) {
	x.report.Rows++
	if b.Fault != "" {
		x.report.Degraded++
		x.report.Fault = cmp.Or(x.report.Fault, b.Fault)
	}
}
