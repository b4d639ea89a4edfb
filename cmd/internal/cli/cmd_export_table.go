package cli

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

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file is the part of "moldtape export" that writes tables, as CSV or Parquet. A table has either the fields of one
// type of message, or trades, quotes and the like from the order books. Each span, the selected part of one recording,
// becomes one part of the table. Spans that lack the symbol or the time are left out, and c.omissions keeps track
// of them. A table selects by one of two clocks: the arrival of a packet, or the venue's time in its messages.
//
// An exportCommand has the flags, and o is one output file with its spans. For the closing notes of the command, this file
// updates c.degraded, and c.unknown, which has the names of --symbol that no table has had so far.

// defaultDepth is the number of levels of a book without --depth.
const defaultDepth = 10

func (c *exportCommand) writeTable(ctx context.Context, o *output) error {
	table, err := c.buildTable(ctx, o)
	endList := c.collectResults(len(o.spans) > 1 && table != nil) // With --json, several reports form one list.
	defer endList()
	if table != nil {
		c.printTables(table)
	}
	return err
}

// A writtenTable is one file, with a part for each span that was not left out.
type writtenTable struct {
	parts []*export.TablePart
	spans []span.Span
}

func (c *exportCommand) printTables(t *writtenTable) {
	for i, p := range t.parts {
		c.printTable(p, t.spans[i])
	}
}

func (c *exportCommand) tableConfig(o *output) export.TableConfig {
	cfg := export.TableConfig{
		File: o.file, Files: c.userFiles(), Format: c.format, AllowHoles: c.AllowHoles, HasChannel: span.HasSeveralChannels(o.spans),
		What: export.What(c.What), Symbols: c.Symbols, Every: c.Every, Depth: defaultDepth, Type: c.Type, Notef: c.remarkf,
	}
	cfg.ReservesChannel = cfg.HasChannel || c.Partition // No field may then have a column named channel.
	cfg.ReservesDate = c.Partition
	if c.Depth != nil {
		cfg.Depth = *c.Depth
	}
	return cfg
}

// buildTable writes the file of an output. It returns nil if that fails, or if all spans are left out.
func (c *exportCommand) buildTable(ctx context.Context, o *output) (*writtenTable, error) {
	cfg := c.tableConfig(o)
	open := c.openBooks
	if cfg.What == export.Messages {
		open = c.openMessages
	}
	usedBefore := c.omissions.used
	var parts []*export.TablePart
	spans, err := c.omissions.keep(o.spans, func(s span.Span) error {
		part, err := open(ctx, s, cfg)
		if err == nil {
			parts = append(parts, part)
		}
		return err
	})
	if len(spans) == 0 {
		return nil, err
	}
	if err := c.writeParts(ctx, parts); err != nil {
		// keep has counted the spans as used, but only the writing shows whether they have the symbols. So the count is
		// undone, and filter decides whether err is a failure or only a reason to leave them out.
		c.omissions.used = usedBefore
		return nil, c.omissions.filter(spans[0], err)
	}
	return &writtenTable{parts, spans}, nil
}

func (c *exportCommand) writeParts(ctx context.Context, parts []*export.TablePart) error {
	progress, endBar := term.Bar(c.stderr, "export")
	defer endBar()
	err := export.WriteTable(ctx, progress, parts...)
	if errors.Is(err, books.ErrNoSymbol) && c.hasOneRecording {
		return suggestSymbols(err, parts[0].Books.Similar(ctx, c.Symbols[0], parts[0].Config.To))
	}
	return err
}

func (c *exportCommand) openMessages(_ context.Context, s span.Span, cfg export.TableConfig) (_ *export.TablePart, err error) {
	if err := c.checkSpan(s); err != nil {
		return nil, err
	}
	if err := c.checkDoubts(s, s.Seqs); err != nil {
		return nil, err
	}
	cfg.Range = s.Seqs
	cfg.Schemas, err = c.schemasFor(s.View)
	if err != nil {
		return nil, err
	}
	return export.FromMessages(s.View, cfg)
}

// openBooks opens a span for a table from the books. The span was cut by arrival times, but the range of this table may be
// in the venue's clock. So the limits of time are removed from the span, and applied again by the chosen clock. The date is
// cut by arrival in any case.
func (c *exportCommand) openBooks(ctx context.Context, s span.Span, cfg export.TableConfig) (*export.TablePart, error) {
	s.Seqs = s.Numbers // Numbers is the range before the limits of time were applied.
	s.From, s.To = 0, 0
	if err := c.checkSpan(s); err != nil {
		return nil, err
	}
	rec, err := c.cfg.Opener.Open(s.View)
	if errors.Is(err, books.ErrNoBooks) {
		return nil, fmt.Errorf("%w; --what messages needs no books", err)
	} else if err != nil {
		return nil, err
	}
	rec.Clock = cmp.Or(books.Clock(c.Clock), books.Venue)
	c.noteUntimed(s.View, rec.Clock)
	frame := rec.FrameOf(s) // the times of the first and the last message, by the chosen clock
	cfg.Range, cfg.History = s.Seqs, s.History
	cfg.From, cfg.To, _ = s.Times(frame) // Reversed times were already refused when the span was cut.
	before := cmp.Or(cfg.To, math.MaxInt64)
	seemsOutside := cfg.From > moldcast.StampOf(frame.Last) || before <= moldcast.StampOf(frame.First)
	if seemsOutside {
		// If the times are out of order, a message in the middle may still lie in the range, so it is searched for.
		found, err := rec.FirstWithin(ctx, cfg.Range, cfg.From, before)
		if err != nil {
			return nil, err
		}
		if found == 0 { // No message has the sequence number 0.
			return nil, fmt.Errorf("%w%s", suggestTimes(c.zone, errNothingSelected, rec), c.clockHint(s.View, byChoice[rec.Clock]))
		}
	}
	if err := c.checkDoubtsOfBooks(ctx, s, rec, cfg.To); err != nil {
		return nil, err
	}
	return export.FromBooks(rec, cfg)
}

// printTable reports on one part of a table that has been written.
func (c *exportCommand) printTable(p *export.TablePart, s span.Span) {
	r, clock := p.Report, byArrival
	if p.Books != nil {
		c.noteBooks(p.Books)
		clock = byChoice[r.Clock]
	}
	isSampled := r.What == export.Book || r.What == export.Quotes && c.Every > 0
	isEmpty := r.Rows == 0 && c.hasOneRecording
	if isEmpty && r.WrongTimes == 0 && isSampled {
		c.remarkf("%s: no sample lies within the range; choose a shorter --every", r.Recording)
	}
	warnTable(c.env, r)
	c.degraded.add(r)
	if isEmpty {
		c.noteEmpty(c.RangeFlags, s.View, clock)
	}
	// A symbol stays unknown only if this part lacks it too.
	c.unknown = slices.DeleteFunc(c.unknown, func(symbol string) bool { return !slices.Contains(r.Unknown, symbol) })
	_ = c.printResult(r, func(io.Writer) { // Main reports a failed write.
		c.noteWritten(s, r.Rows, fmt.Sprintf("%s  %s, %s, by %s", r.What, term.Count(r.Rows, "row"), r.Format, r.Clock.Phrase()))
	})
}

// checkTable refuses the flags that do not suit the format or the table.
func (c *exportCommand) checkTable(format capfile.Format) error {
	fromBooks := []string{"trades", "quotes", "book", "orders", "bars"}
	allTables := append(slices.Clone(fromBooks), "messages")
	isTable := format == export.CSV || format == export.Parquet
	suffix := filepath.Ext(strings.ToLower(c.Output))
	switch {
	case isTable && c.What == "":
		return usagef("the format %s is a table; want --what %s", format, english.WordSeries(allTables, "or"))
	case !isTable && c.What != "":
		return usagef("--what: want the format csv or parquet")
	case isTable && c.Group.IsValid():
		return usagef("--group: want the format pcap or pcapng")
	case format == export.Parquet && (suffix == ".gz" || suffix == ".zst"):
		return usagef("-o %s: Parquet is compressed already; want a name without %s", c.Output, suffix)
	}
	for _, flag := range []struct {
		name    string
		isGiven bool
		tables  []string // that accept it
	}{
		{"partition", c.Partition, allTables},
		{"every", c.Every != 0, []string{"quotes", "book", "bars"}},
		{"depth", c.Depth != nil, []string{"book"}},
		{"clock venue", books.Clock(c.Clock) == books.Venue, fromBooks},
		{"type", c.Type != "", []string{"messages"}},
	} {
		if flag.isGiven && !slices.Contains(flag.tables, c.What) {
			return usagef("--%s: want --what %s", flag.name, english.WordSeries(flag.tables, "or"))
		}
	}
	return nil
}

// checkType refuses a --type that no recording of a capture file has, as soon as the beginning of the file shows their protocols.
func (c *exportCommand) checkType(b importer.Beginning) (first error) {
	ignore := func(string, ...any) {} // The export gives the notes.
	for _, ref := range b.Refs {
		v, err := b.Archive.LoadOne(ref, store.FilesOnly)
		if err != nil {
			return nil // The export reports all other errors.
		}
		schemas, _ := c.cfg.SchemasFor(v, func(string) {})
		_, err = export.FromMessages(v, export.TableConfig{Type: c.Type, Schemas: schemas, Notef: ignore})
		if !errors.Is(err, inspect.ErrUsage) {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return first
}

// degradation sums up the rows from degraded books, which may differ from the venue's because messages are missing. After a
// late join, every channel has such rows, so one note covers all recordings.
type degradation struct {
	recordings []string
	rows, all  uint64 // the degraded rows, and all rows
	fault      string // why the first book is degraded
}

func (d *degradation) add(r export.TableReport) {
	if r.Degraded > 0 {
		d.recordings = append(d.recordings, r.Recording)
	}
	d.rows += r.Degraded
	d.all += r.Rows
	d.fault = cmp.Or(d.fault, r.Fault)
}

var timesOf = map[books.Clock]string{books.Venue: "the venue's times", books.Arrival: "the arrival times"}

// warnTable names what makes a table less than complete, except for degraded books.
func warnTable(e *env, r export.TableReport) {
	for _, h := range r.HoleList {
		e.notef("%s: %v is left out", r.Recording, h)
	}
	if r.Nameless > 0 {
		e.notef("%s: the symbol of %s is unknown, so --symbol cannot find them", r.Recording, term.Count(r.Nameless, "trade"))
	}
	if r.Unpriced > 0 {
		e.notef("%s: the bars lack %s without a known price", r.Recording, term.Count(r.Unpriced, "trade"))
	}
	if r.Undecoded > 0 {
		e.notef("%s: the table LACKS %s of this type that cannot be decoded; `moldtape cat --type` prints the bytes", r.Recording, term.Count(r.Undecoded, "message"))
	}
	if r.Late > 0 {
		e.notef("%s: the times are out of order, so samples lack %s", r.Recording, term.Count(r.Late, "change"))
	}
	if r.Misplaced != 0 { // It is the sequence number of a message, and no count.
		e.notef("%s: %s are OUT OF ORDER: message %d %s, and more may follow; %s", r.Recording, timesOf[r.Clock], r.Misplaced, inspect.LeftOut, inspect.SelectBySeq)
	}
	if r.WrongTimes > 0 {
		e.remarkf("%s: the time of %s is out of order; ranges and samples use the time before it", r.Recording, term.Count(r.WrongTimes, "message"))
	}
	var found []string
	for _, c := range []struct {
		count uint64
		what  string
	}{
		{r.Checks.BadOrders, "unknown or wrong order"}, {r.Checks.Crossed, "crossed book"},
		{r.Checks.Malformed, "malformed message"}, {r.Checks.UnknownTypes, "unknown message"},
	} {
		if c.count > 0 {
			found = append(found, term.Count(c.count, c.what))
		}
	}
	if found != nil {
		e.remarkf("%s: the checks have found %s", r.Recording, strings.Join(found, ", "))
	}
}
