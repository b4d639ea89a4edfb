package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/userfile"
)

// This file turns the order books of a recording into the rows of a table, such as trades or quotes.
//
// books.Recording.Clock decides whether the range, the samples and the bars go by the venue's times or by arrival. The row
// of a message has the same time columns either way. Only the rows of each symbol are in the order of the venue's times,
// because that is all that IEX DEEP promises.
//
// A hole is a range of messages that the recording lacks. A message has a wrong time if its own time does not fit its
// neighbours. The reader then counts it at the latest time before it, so that one bad time cannot end the range.

// The formats.
const (
	CSV     capfile.Format = "csv"
	Parquet capfile.Format = "parquet"
)

// TableFormatOf is capfile.FormatOf for the formats of tables.
func TableFormatOf(name string) capfile.Format {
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
	Orders What = "orders" // one row for each event
	Bars   What = "bars"   // one row for each symbol and interval with trades

	Messages What = "messages" // the fields of one type; see [FromMessages]
)

// TableConfig configures the rows of one recording. If a file has several recordings, their configurations differ only in
// the schemas, ranges and days.
type TableConfig struct {
	File   string // It is compressed if the name ends in .gz or .zst.
	Files  userfile.Rules
	Format capfile.Format

	HasChannel      bool // the first column names the channel
	ReservesChannel bool // that column or the folder's name gives the channel, so no field may be called channel
	ReservesDate    bool // a folder's name gives the date, so no field may be called date

	What    What
	Symbols []string      // none means all
	Every   time.Duration // between samples or bars; 0 means 1 s for Book, 1 min for Bars, and each change for Quotes
	Depth   int           // levels of Book; 0 means all

	// Only Messages uses these.
	Type    string                           // a name, letter or number
	Schemas []*fields.Schema                 // as in inspect.CatConfig
	Notef   func(format string, args ...any) // receives what the rows cannot show

	Range      moldcast.Range // Its parts outside of the recording are holes.
	From, To   moldcast.Stamp // To is excluded. 0 sets no limit.
	History    hours.History  // Without From, bars count from the beginning of each day.
	AllowHoles bool           // Holes before the range are always allowed.
}

// TableReport is the result of `export --what … --json`.
type TableReport struct {
	Recording  string          `json:"recording"`
	File       string          `json:"file"`
	Format     capfile.Format  `json:"format"`
	What       What            `json:"what"`
	Clock      books.Clock     `json:"clock"` // of the range, the samples and the bars
	Rows       uint64          `json:"rows"`
	Degraded   uint64          `json:"degraded_rows"`                // rows from a book that may be wrong
	Fault      string          `json:"fault,omitempty"`              // of the first such book
	Unpriced   uint64          `json:"unpriced_trades,omitempty"`    // trades without a price, which are in no bar
	Undecoded  uint64          `json:"undecoded_messages,omitempty"` // messages of the selected type that have no row
	Late       uint64          `json:"late"`                         // changes that came after a sample that should include them
	WrongTimes uint64          `json:"wrong_times"`                  // messages that count at the time of the message before them
	Misplaced  moldcast.Seq    `json:"misplaced,omitempty"`          // a message that is left out, although its own time is in the range
	Unknown    []string        `json:"unknown_symbols,omitempty"`
	Nameless   uint64          `json:"trades_without_symbol,omitempty"` // trades that Symbols cannot select
	Checks     book.Checks     `json:"checks"`                          // of the messages that were read for the range
	Holes      int             `json:"holes"`                           // in the range
	HoleList   []moldcast.Hole `json:"hole_list,omitempty"`
}

// The books report only the events of a watched message, so only such a message gives rows.
const (
	unwatched = false
	watched   = true
)

// endOfTime stands for no limit. It leaves room for sums of times.
const endOfTime = moldcast.Stamp(math.MaxInt64 / 2)

// A tableExporter writes the rows of one recording in two phases. seek builds the books up to the start of the range, and
// writes nothing. Then callbacks are installed on the books, and writeRows applies the messages of the range.
type tableExporter struct {
	TableConfig
	reader *books.Reader // applies the messages to the books; its Clock is the latest time so far
	began  moldcast.Seq  // the first message that seek has not applied
	report TableReport
	table  *table // the file

	onTrade func(*trade)        // receives the trades for Bars
	detail  book.Detail         // that onTrade needs
	onAll   func(books.Message) // writes the rows of a message or hole that concerns all books
	sampler *sampler            // nil unless the rows are samples
}

func newTableExporter(rec *books.Recording, cfg TableConfig, t *table) *tableExporter {
	cfg.To = min(cmp.Or(cfg.To, endOfTime), endOfTime)
	return &tableExporter{TableConfig: cfg, table: t, report: newTableReport(rec.Ref(), rec.Clock, cfg)}
}

func newTableReport(ref store.Ref, clock books.Clock, cfg TableConfig) TableReport {
	return TableReport{Recording: ref.String(), File: cfg.File, Format: cfg.Format, What: cfg.What, Clock: clock}
}

// ErrNoOrders means that a feed has no table Orders.
var ErrNoOrders = errors.New("the books of this feed have price levels, but no single orders")

// FromBooks prepares the rows that the books of a recording give. The error wraps ErrNoOrders.
func FromBooks(rec *books.Recording, cfg TableConfig) (*TablePart, error) {
	if cfg.What == Orders && !rec.HasOrders() {
		return nil, fmt.Errorf("%v: %w; --what quotes, book and trades work for it", rec.Ref(), ErrNoOrders)
	}
	p := &TablePart{Config: cfg, Books: rec, ref: rec.Ref(), workers: rec.Workers(), Report: newTableReport(rec.Ref(), rec.Clock, cfg)}
	p.addColumns = func(s *schema) { s.columns = columnsOf[cfg.What] }
	p.write = func(ctx context.Context, t *table) error {
		rec.Progress = t.progress
		x := newTableExporter(rec, cfg, t)
		err := x.run(ctx, rec)
		p.Report = x.report
		return err
	}
	return p, nil
}

func (x *tableExporter) run(ctx context.Context, rec *books.Recording) error {
	write := x.readRange
	if x.What == Bars {
		write = x.writeBars
	}
	if err := write(ctx, rec); err != nil {
		return err
	}
	if err := x.findMisplaced(ctx, rec); err != nil {
		return err
	}
	x.report.WrongTimes = x.reader.WrongTimes
	rec.NoteAssumptions(x.reader.Books)
	x.report.Checks = x.reader.Books.Checks
	x.report.Nameless = x.reader.Books.Nameless
	x.report.Unknown = slices.DeleteFunc(slices.Clone(x.Symbols), func(s string) bool { return x.reader.Books.Book(s) != nil })
	return nil
}

// readRange runs both phases.
func (x *tableExporter) readRange(ctx context.Context, rec *books.Recording) error {
	if err := x.seek(ctx, rec); err != nil {
		return err
	}
	if err := x.writeRows(ctx); err != nil {
		return err
	}
	x.reader.Books.Flush()
	return x.table.err
}

// seek builds the books up to the range, from the nearest checkpoint. It then resets the counters, so that the report
// covers only the range, and begins to watch the books.
func (x *tableExporter) seek(ctx context.Context, rec *books.Recording) error {
	start := books.Start{Seq: x.Range.First}
	if x.From > 1 {
		start = books.Start{Time: x.From - 1} // Start.Time is inclusive, and 0 would set no limit.
	}
	if start.Seq != 1 { // A checkpoint is a stored state of the books. Index builds those that are missing.
		if err := rec.Index(ctx, start); err != nil {
			return err
		}
	}
	r := rec.Reader(start, x.Symbols...)
	x.reader = r
	m, err := r.PeekContext(ctx)
	for err == nil && x.precedesRange(m) {
		if !r.HasWrongTime() {
			r.WrongTimes = 0 // Only the wrong times just before the range may belong to it.
		}
		r.Queue(unwatched) // This passes m to the books, and moves on to the next message.
		m, err = r.PeekContext(ctx)
	}
	if err != nil && err != io.EOF {
		return err
	}
	r.Books.Flush()
	r.Books.Checks = book.Checks{}
	r.Books.Nameless = 0
	x.began = r.Seq()
	x.watchBooks()
	if x.sampler == nil {
		return nil
	}
	first, _ := rec.Span()
	from := cmp.Or(x.From, max(r.Clock, m.Time)) // Without From, the samples begin at the first message of the range.
	x.sampler.begin(r.Books, max(first, from), x.To)
	x.sampler.disputes, err = rec.Disputes(ctx, r.Seq())
	return err
}

// precedesRange reports whether m lies before the selection. A hole has no time of its own.
func (x *tableExporter) precedesRange(m books.Message) bool {
	if m.Hole != nil {
		return m.Seq < x.Range.First && m.Hole.Range.Next <= x.Range.First
	}
	return m.Seq < x.Range.First || m.Time < x.From
}

// writeRows applies the messages of the range, which writes their rows. It reads books.MaxDisorder beyond To, because a
// message with an earlier time may still follow.
func (x *tableExporter) writeRows(ctx context.Context) error {
	r := x.reader
	for r.Seq() < x.Range.Next && r.Clock-books.MaxDisorder < x.To && x.table.err == nil {
		m, err := r.PeekContext(ctx)
		endFollowsRange := err == io.EOF && r.Clock >= x.To
		holeFollowsRange := m.Hole != nil && r.Earliest() >= x.To
		if endFollowsRange || holeFollowsRange {
			break
		}
		if err == io.EOF { // The recording ends within the range, so the rest is a hole.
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
		// These are fast paths for the ordinary messages that follow.
		if x.sampler != nil {
			x.sampler.queueUntilNext(r, x.Range.Next)
		} else if r.Clock >= x.From {
			r.QueueRun(x.Range.Next, x.To, watched)
		}
	}
	if x.sampler != nil {
		x.report.Late = x.sampler.late
		return x.sampler.finish(ctx, r.Clock)
	}
	return nil
}

// findMisplaced searches the messages before and after those that were read for one whose time is within the range. The
// table lacks such a message, so the report names it.
func (x *tableExporter) findMisplaced(ctx context.Context, rec *books.Recording) (err error) {
	for _, rest := range []moldcast.Range{{First: x.reader.Seq(), Next: x.Range.Next}, {First: x.Range.First, Next: x.began}} {
		if err == nil && x.report.Misplaced == 0 && rest.First < rest.Next {
			x.report.Misplaced, err = rec.FirstWithin(ctx, rest, x.From, x.To)
		}
	}
	return err
}

func (x *tableExporter) includes(t moldcast.Stamp) bool { return t >= x.From && t < x.To }

// noteMisplaced reports m if its own time is within the range, but does not fit its neighbours, so that it counts at a time
// outside.
func (x *tableExporter) noteMisplaced(m books.Message) {
	isLeftOut := x.reader.HasWrongTime() && x.Range.Contains(m.Seq) && !x.includes(m.Time)
	if isLeftOut && x.includes(x.reader.OwnTime()) && x.report.Misplaced == 0 {
		x.report.Misplaced = m.Seq
	}
}

// apply passes one message or hole to the books. Only one within the range is watched, and so gives rows.
func (x *tableExporter) apply(ctx context.Context, m books.Message) error {
	if x.sampler != nil {
		if err := x.sampler.advance(ctx, x.reader, m); err != nil {
			return err
		}
	}
	x.noteMisplaced(m)
	isWatched := x.sampler == nil && x.includes(m.Time) // A sampler reads the books itself, and needs no events.
	if concernsAll := x.reader.Queue(isWatched); concernsAll && isWatched && x.onAll != nil {
		x.onAll(m)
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

func (x *tableExporter) noteHole(h moldcast.Hole) error {
	h = moldcast.Hole{Range: h.Range.Intersect(x.Range), Reason: h.Reason}
	return x.report.noteHole(h, x.AllowHoles, "continues with degraded books")
}

// noteHole adds a hole, which is a range of missing messages, to the report. If holes are not allowed, it returns an error
// that says what effect --allow-holes would have.
func (r *TableReport) noteHole(h moldcast.Hole, isAllowed bool, effect string) error {
	if h.Range.Empty() {
		return nil
	}
	if !isAllowed {
		return fmt.Errorf("hole %v (%s); run `moldtape verify`; `moldtape repair` may fill it, and --allow-holes %s", h.Range, h.Reason, effect)
	}
	r.Holes++
	r.HoleList = append(r.HoleList, h)
	return nil
}

// These intervals apply if Every is 0.
const (
	defaultSample = time.Second
	defaultBar    = time.Minute
)

// DefaultEvery returns the interval that a table has if none is given, or 0 if it then has a row for each event.
func (w What) DefaultEvery() time.Duration {
	return map[What]time.Duration{Book: defaultSample, Bars: defaultBar}[w]
}
