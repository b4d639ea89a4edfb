package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

type exportCommand struct {
	*env
	Output     string         `name:"output" arg:"FILE" help:"Write this file, a folder DIR/, or stdout for -. .gz and .zst are compressed."`
	Format     string         `name:"format" arg:"FORMAT" oneof:"pcap|pcapng|binaryfile|ndjson|raw|csv|parquet" help:"pcap, pcapng, binaryfile, ndjson, raw, csv or parquet. Default: by the name."`
	As         string         `name:"as" oneof:"moldudp64" help:"Convert the packets of another feed."`
	Group      netip.AddrPort `name:"group" help:"Address the packets to this group. Default: the first line, or 239.255.0.1:26400."`
	AllowHoles bool           `name:"allow-holes" help:"Leave out missing and damaged messages instead of failing."`
	RangeFlags

	// These select a table.
	What    string        `name:"what" arg:"TABLE" oneof:"trades|quotes|book|orders|bars|messages" help:"trades, quotes (best bid and offer), book (samples), orders, bars or messages."`
	Symbols []string      `name:"symbol" arg:"NAME,…" help:"Write only these symbols."`
	Every   time.Duration `name:"every" range:"1ms..24h" help:"The interval. Default: 1s for book, 1m for bars, each change for quotes."`
	Depth   *int          `name:"depth" range:"0.." help:"Write this many levels of book, or all for 0. Default: 10."`
	Type    string        `name:"type" arg:"TYPE" help:"The type of messages whose fields are the columns, such as add_order."`
	Clock   string        `name:"clock" oneof:"arrival|venue" help:"The clock of the range, samples and bars. Default: venue, except for messages."`
}

func newExportCommand(e *env) command {
	c := &exportCommand{env: e}
	return command{
		use:   "export RECORDING... -o FILE",
		short: "Write recordings, or a part of them, to a file or a folder.",
		long: `pcap and pcapng have the venue's own packets with their times. They can merge recordings, each to its channel's group.
csv and parquet have a table. That of messages has the fields of one --type. The others come from the books.
On stdout and in a folder the default is pcap, or csv with --what. A file appears only when it is complete.`,
		example: "moldtape export yesterday -o day.pcap.zst\n" +
			"moldtape export latest -o open.parquet --what quotes --tz America/New_York --from-time 09:30 --to-time 09:31",
		groups: []string{"Where to write: output format as group", rangeGroup + " allow-holes", "Tables: what symbol every depth clock type schema"},
		flags:  c,
		run:    c.run,
	}
}

func (c *exportCommand) run(ctx context.Context, names []string) error {
	format := c.outputFormat()
	switch {
	case c.Output == "":
		return usagef("-o: want a FILE, or - for stdout")
	case format == "":
		return usagef("-o %s: the name implies no format; want --format pcap, pcapng, binaryfile, ndjson, raw, csv or parquet, or a folder DIR/", c.Output)
	case c.As != "" && !format.HasFrames():
		return usagef("--as: want the format pcap or pcapng")
	}
	if err := c.checkOutput(c.Output); err != nil {
		return err
	}
	if err := c.check(); err != nil {
		return err
	}
	if err := c.checkTable(format); err != nil {
		return err
	}
	symbols, err := parseSymbols(c.Symbols)
	if err != nil {
		return err
	}
	c.Symbols = symbols
	return c.withSelection(names, func(a *store.Archive, s store.Selection) error {
		isSeveral := len(s.Refs) > 1
		switch {
		case c.isFolder(isSeveral || c.Format == ""):
			return c.exportEach(ctx, a, s, format)
		case !isSeveral:
			c.RangeFlags = c.onDay(s.Dates[s.Refs[0]])
			return c.exportOne(ctx, a, s.Refs[0], format)
		case format.HasFrames():
			return c.merge(ctx, a, s, format)
		}
		return usagef("-o %s: only pcap and pcapng hold several recordings; want a folder DIR/, or one recording, such as %v", c.Output, s.Refs[0])
	})
}

// isFolder reports whether -o names a folder. A new name without an extension may also be a file.
func (c *exportCommand) isFolder(ifUnclear bool) bool {
	if info, err := os.Stat(c.Output); err == nil {
		return info.IsDir()
	}
	isUnclear := c.Output != "-" && filepath.Ext(c.Output) == ""
	return strings.HasSuffix(c.Output, "/") || isUnclear && ifUnclear
}

// outputFormat returns the format that the flags name or imply, or "".
func (c *exportCommand) outputFormat() capfile.Format {
	switch {
	case c.Format != "":
		return capfile.Format(c.Format)
	case c.Output != "-" && !c.isFolder(true):
		ofMessages, ofTable := capfile.FormatOf(c.Output), export.TableFormatOf(c.Output)
		return cmp.Or(ofMessages, ofTable)
	case c.What != "":
		return export.CSV
	}
	return capfile.Pcap
}

// exportEach writes a file for each recording.
func (c *exportCommand) exportEach(ctx context.Context, a *store.Archive, s store.Selection, format capfile.Format) error {
	if err := os.MkdirAll(c.Output, 0o755); err != nil {
		return err
	}
	names := store.FileNames{}
	empty := 0
	return c.forEach(ctx, s.Refs, func(ref store.Ref) error {
		one := *c
		one.RangeFlags = c.onDay(s.Dates[ref])
		// No channel has a plus sign, so no two recordings get the same name.
		name := names.Of(strings.Replace(ref.String(), "/", "+", 1))
		one.Output = filepath.Join(c.Output, name+"."+string(format))
		return c.skipEmpty(one.exportOne(ctx, a, ref, format), &empty, len(s.Refs))
	})
}

// skipEmpty turns the error about an empty range into a note, unless all recordings have it.
func (e *env) skipEmpty(err error, empty *int, all int) error {
	if !errors.Is(err, errNothingSelected) || *empty+1 == all {
		return err
	}
	*empty++
	e.notef("moldtape: %v", err)
	return nil
}

func (c *exportCommand) exportOne(ctx context.Context, a *store.Archive, ref store.Ref, format capfile.Format) error {
	return c.useView(a, ref, func(v *store.View) error {
		switch export.What(c.What) {
		case "":
			return c.export(ctx, v, c.config(format))
		case export.Messages:
			return c.exportMessageTable(ctx, v, c.tableConfig(format))
		}
		return c.exportTable(ctx, v, c.tableConfig(format))
	})
}

func (c *exportCommand) config(format capfile.Format) export.Config {
	return export.Config{File: c.Output, Stdout: c.stdout, Format: format, AsMoldUDP64: c.As != "", Group: c.Group, AllowHoles: c.AllowHoles}
}

// rangeOf is selectRange, but it accepts a recording that has only control packets.
func (c *exportCommand) rangeOf(v *store.View, f RangeFlags, cfg export.Config) (moldcast.Range, error) {
	info := v.Info()
	if info.Messages+info.PrunedMessages == 0 && f == (RangeFlags{}) && cfg.Native(v.Feed()) {
		return v.Extent(), nil
	}
	return selectRange(c.env, f, v)
}

func (c *exportCommand) export(ctx context.Context, v *store.View, cfg export.Config) (err error) {
	cfg.Range, err = c.rangeOf(v, c.RangeFlags, cfg)
	if err != nil {
		return err
	}
	var endBar func()
	cfg.Progress, endBar = term.Bar(c.stderr, "export")
	r, err := export.Export(ctx, v, cfg)
	endBar()
	if err != nil {
		return err
	}
	return c.printResult(r, func(io.Writer) { c.noteExported(v.Ref(), r) })
}

// merge writes all recordings into one file.
func (c *exportCommand) merge(ctx context.Context, a *store.Archive, s store.Selection, format capfile.Format) error {
	cfg := c.config(format)
	var parts []export.Part
	empty := 0
	for _, ref := range s.Refs {
		err := c.useView(a, ref, func(v *store.View) error {
			seqs, err := c.rangeOf(v, c.onDay(s.Dates[ref]), cfg)
			if err != nil {
				return c.skipEmpty(err, &empty, len(s.Refs))
			}
			parts = append(parts, export.Part{View: v, Range: seqs})
			return nil
		})
		if err != nil {
			return err
		}
	}
	var endBar func()
	cfg.Progress, endBar = term.Bar(c.stderr, "export")
	reports, err := export.Merge(ctx, parts, cfg)
	endBar()
	if err != nil {
		return err
	}
	return c.printResult(reports, func(io.Writer) {
		for i, r := range reports {
			ref := parts[i].View.Ref()
			c.noteExported(ref, *r)
			c.notef("%v  is addressed to %v", ref, r.Group)
		}
	})
}

// noteExported writes to stderr, because stdout may carry the messages.
func (c *exportCommand) noteExported(ref store.Ref, r export.Report) {
	for _, h := range r.HoleList {
		c.notef("%v: %v is left out", ref, h)
	}
	if n := r.UnsequencedOmitted; n > 0 {
		c.notef("%v: %s left out; only pcap and pcapng without --as can hold such packets", ref, term.Count(n, "unsequenced packet"))
	}
	written := storedSpan(r.FirstSeq, r.NextSeq)
	c.notef("%v  %v  %s in %s, %s", ref, written, term.Count(r.Messages, "message"), term.Count(r.Packets, "packet"), r.Format)
}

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
		{"symbol", c.Symbols != nil, allTables},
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

func (c *exportCommand) tableConfig(format capfile.Format) export.TableConfig {
	cfg := export.TableConfig{
		File: c.Output, Stdout: c.stdout, Format: format, AllowHoles: c.AllowHoles,
		What: export.What(c.What), Symbols: c.Symbols, Every: c.Every, Depth: 10, Type: c.Type, Notef: c.notef,
	}
	if c.Depth != nil {
		cfg.Depth = *c.Depth
	}
	return cfg
}

func (c *exportCommand) exportMessageTable(ctx context.Context, v *store.View, cfg export.TableConfig) (err error) {
	cfg.Range, err = selectRange(c.env, c.RangeFlags, v)
	if err != nil {
		return err
	}
	cfg.Schemas, err = c.schemasFor(v)
	if err != nil {
		return err
	}
	r, err := export.MessageTable(ctx, v, cfg)
	if errors.As(err, new(inspect.UsageError)) {
		return usagef("%w", err)
	} else if err != nil {
		return err
	}
	return c.printTable(r, v, byArrival)
}

func (c *exportCommand) exportTable(ctx context.Context, v *store.View, cfg export.TableConfig) (err error) {
	cfg.Range, err = selectRange(c.env, RangeFlags{FromSeq: c.FromSeq, ToSeq: c.ToSeq}, v)
	if err != nil {
		return err
	}
	clock := cmp.Or(books.Clock(c.Clock), books.Venue)
	noteUntimed(c.env, v, clock)
	var r export.TableReport
	err = withBooks(c.env, v, "export", func(rec *books.Recording) (err error) {
		rec.Clock = clock
		cfg.From, cfg.To, err = c.selectTimes(ctx, rec, cfg.Range)
		if err != nil {
			return err
		}
		r, err = export.Table(ctx, rec, cfg)
		if errors.Is(err, books.ErrNoSymbol) {
			return suggestSymbols(err, rec.Similar(ctx, cfg.Symbols[0], cfg.To))
		}
		return err
	})
	switch {
	case errors.Is(err, errNothingSelected):
		return fmt.Errorf("%w%s", err, c.clockHint(v, byChoice[clock]))
	case errors.Is(err, books.ErrNoBooks):
		return fmt.Errorf("%w; --what messages needs no books", err)
	case err != nil:
		return err
	}
	if cfg.What == export.Bars {
		c.noteLaterTake(v)
	}
	isSampled := cfg.What == export.Book || cfg.What == export.Quotes && cfg.Every > 0
	if r.Rows == 0 && r.WrongTimes == 0 && isSampled {
		c.notef("%s: no sample lies within the range; choose a shorter --every", r.Recording)
	}
	return c.printTable(r, v, byChoice[clock])
}

// noteLaterTake says that bars may be wrong after a failover, because they see only the breaks of one recording.
func (c *exportCommand) noteLaterTake(v *store.View) {
	next := v.Ref()
	next.Take++
	if _, err := v.Archive().View(next); err == nil {
		c.notef("%v: the session continues in %v; if a trade is broken there, these bars still include it", v.Ref(), next)
	}
}

func (c *exportCommand) printTable(r export.TableReport, v *store.View, clock string) error {
	warnTable(c.env, r)
	if r.Rows == 0 {
		noteEmpty(c.env, c.RangeFlags, v, clock)
	}
	return c.printResult(r, func(io.Writer) {
		c.notef("%s  %s  %s, %s, by %s", r.Recording, r.What, term.Count(r.Rows, "row"), r.Format, r.Clock.Phrase())
	})
}

var timesOf = map[books.Clock]string{books.Venue: "the venue's times", books.Arrival: "the arrival times"}

// warnTable names everything that makes a table less than complete.
func warnTable(e *env, r export.TableReport) {
	for _, h := range r.HoleList {
		e.notef("%s: %v is left out", r.Recording, h)
	}
	if r.Degraded > 0 {
		e.notef("%s: DEGRADED books in %s of %s: %s", r.Recording, term.Comma(r.Degraded), term.Count(r.Rows, "row"), r.Fault)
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
	if len(r.Unknown) > 0 {
		e.notef("%s: no message has named %s", r.Recording, term.Some(r.Unknown))
	}
	if r.Late > 0 {
		e.notef("%s: the times are out of order, so samples lack %s", r.Recording, term.Count(r.Late, "change"))
	}
	if r.Misplaced != 0 {
		e.notef("%s: %s are OUT OF ORDER: message %d %s, and more may follow; %s", r.Recording, timesOf[r.Clock], r.Misplaced, inspect.LeftOut, inspect.SelectBySeq)
	}
	if r.WrongTimes > 0 {
		e.notef("%s: the time of %s is out of order; ranges and samples use the time before it", r.Recording, term.Count(r.WrongTimes, "message"))
	}
	if c := r.Checks; c != (book.Checks{}) {
		e.notef("%s: the checks have found %s, %s, %s and %s", r.Recording, term.Count(c.BadOrders, "unknown or wrong order"),
			term.Count(c.Crossed, "crossed book"), term.Count(c.Malformed, "malformed message"), term.Count(c.UnknownTypes, "unknown message"))
	}
}

// selectTimes returns the times that the flags select, by the clock of rec. 0 sets no limit.
func (c *exportCommand) selectTimes(ctx context.Context, rec *books.Recording, seqs moldcast.Range) (from, to moldcast.Stamp, err error) {
	first, last := rec.Span()
	begin := rec.TimeOf(seqs.First)
	f, err := c.fixTimes(first.Time(), last.Time(), begin.Time(), c.zone.Now())
	if err != nil {
		return 0, 0, err
	}
	from, to = f.FromTime.Stamp(), f.ToTime.Stamp()
	before := cmp.Or(to, math.MaxInt64)
	if from <= last && before > first {
		return from, to, nil
	}
	// Times that go back may lie beyond those of the first and the last message.
	found, err := rec.FirstWithin(ctx, seqs, from, before)
	if err == nil && found == 0 {
		err = suggestTimes(c.zone, errNothingSelected, rec)
	}
	return from, to, err
}
