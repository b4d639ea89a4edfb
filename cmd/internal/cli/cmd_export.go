package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/userfile"
)

// exportCommand writes recordings as packets or, with --what, as a table (cmd_export_table.go). Package export encodes
// them. The command chooses the format, and divides the spans, which are the selected parts of recordings, among the output
// files.
type exportCommand struct {
	*env
	Output string         `name:"output" arg:"FILE" help:"Write this file, a folder DIR/, or stdout for -. .gz and .zst are compressed."`
	Format string         `name:"format" arg:"FORMAT" oneof:"pcap|pcapng|binaryfile|ndjson|raw|csv|parquet" help:"pcap, pcapng, binaryfile, ndjson, raw, csv or parquet. Default: by the name."`
	As     string         `name:"as" oneof:"moldudp64" help:"Convert the packets of another feed."`
	Group  netip.AddrPort `name:"group" help:"Address the packets to this group. Default: the first line, or 239.255.0.1:26400."`
	RangeFlags
	Symbols []string `name:"symbol" arg:"NAME,…" help:"Write only these symbols. Packets are numbered anew, as a small valid feed."`

	// These select a table.
	What  string        `name:"what" arg:"TABLE" oneof:"trades|quotes|book|orders|bars|messages" help:"trades, quotes (best bid and offer), book (samples), orders, bars or messages."`
	Every time.Duration `name:"every" range:"1ms..24h" help:"The interval. Default: 1s for book, 1m for bars, each change for quotes."`
	Depth *int          `name:"depth" range:"0.." help:"Write this many levels of book, or all for 0. Default: 10."`
	Type  string        `name:"type" arg:"TYPE" help:"The type of messages whose fields are the columns, such as add_order."`
	Clock string        `name:"clock" oneof:"arrival|venue" help:"The clock of the range, samples and bars. Default: venue, except for messages."`

	Partition bool `name:"partition" help:"Write DIR/date=…/channel=…/, which DuckDB and Spark read as one table."`

	format            capfile.Format
	hasOneRecording   bool        // If there is only one, an empty table gets a note that says why.
	hasManyRecordings bool        // If there are many, one summary replaces the line for each.
	omissions         omissions   // the spans that are skipped, because they lack the selected time or symbol
	degraded          degradation // the rows that come from books that may be wrong
	written           []store.Ref
	unknown           []string         // the names of --symbol that no table so far has had
	total             uint64           // messages or rows
	onDate            map[string]tally // what was written of each date
}

// A tally counts the written parts of recordings, and their messages or rows.
type tally struct{ parts, count uint64 }

func newExportCommand(e *env) command {
	c := &exportCommand{env: e, onDate: map[string]tally{}}
	return command{
		use:   "export RECORDING... -o FILE",
		short: "Write recordings, or a part of them, to a file or a folder.",
		long: `pcap and pcapng have the venue's own packets with their times. They can merge recordings, each to its channel's group.
csv and parquet have a table. That of messages has the fields of one --type. The others come from the books.
A table of several channels has the column channel.
On stdout and in a folder the default is pcap, or csv with --what. A file appears only when it is complete.
With --partition, so does each date. The folder is one table, so each run needs the same flags.`,
		example: "moldtape export yesterday -o day.pcap.zst\n" +
			"moldtape export latest -o open.parquet --what quotes --tz America/New_York --from-time 09:30 --to-time 09:31",
		groups: []string{"Where to write: output force format as group", rangeGroup + " symbol allow-holes", "Tables: what every depth clock type schema market-depth partition", fileGroup},
		flags:  c,
		run:    c.run,
	}
}

func (c *exportCommand) run(ctx context.Context, names []string) error {
	format := c.outputFormat()
	switch {
	case format == "":
		return usagef("-o %s: the name implies no format; want --format pcap, pcapng, binaryfile, ndjson, raw, csv or parquet, or a folder DIR/", c.Output)
	case c.As != "" && !format.HasFrames():
		return usagef("--as: want the format pcap or pcapng")
	}
	if err := c.checkOutput(c.Output); err != nil {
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
	if c.What != "" {
		c.unknown = slices.Clone(symbols)
	}
	c.format = format
	if c.Output != "-" {
		if err := c.userFiles().Check(c.Output); err != nil {
			return err
		}
	}
	if err := c.checkPlace(); err != nil {
		return fmt.Errorf("%s cannot be written: %w", c.Output, err)
	}
	if err := c.checkPartition(names); err != nil {
		return err
	}
	return c.read(ctx, names)
}

// read exports what the names select. A wrong --type ends the reading of a capture file early.
func (c *exportCommand) read(ctx context.Context, names []string) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	source := sourceNames{names: names, needed: names}
	if export.What(c.What) == export.Messages {
		source.preview = func(b importer.Beginning) {
			if err := c.checkType(b); err != nil {
				stop(err)
			}
		}
	}
	err := c.openSource(reading, source, func(a *store.Archive, names []string) error {
		if err := c.judgeInputs(); err != nil {
			return err
		}
		spans, err := c.findSpans(a, names, c.RangeFlags, span.Apart)
		if err != nil {
			return err
		}
		if err := c.checkDays(ctx, names, spans); err != nil {
			return err
		}
		if c.What != "" {
			return c.export(ctx, names, spans)
		}
		return c.withFixtures(ctx, spans, c.Symbols, func(spans []span.Span) error { return c.export(ctx, names, spans) })
	})
	if cause := context.Cause(reading); errors.Is(cause, inspect.ErrUsage) {
		return cause
	}
	return err
}

// checkPlace fails if -o cannot be written, so that the user does not wait for a large capture file first.
func (c *exportCommand) checkPlace() error {
	const folderIfUnclear = true
	if c.Output == "-" {
		return nil
	}
	if c.isFolder(folderIfUnclear) { // The export makes the missing folders.
		dir := filepath.Clean(c.Output)
		for errors.Is(userfile.CheckFolder(dir), fs.ErrNotExist) && dir != filepath.Dir(dir) {
			dir = filepath.Dir(dir)
		}
		return userfile.CheckFolder(dir)
	}
	if info, err := os.Lstat(c.Output); err == nil && !info.Mode().IsRegular() { // A device, a pipe or a link needs no new name here.
		return nil
	}
	return userfile.CheckFolder(filepath.Dir(c.Output))
}

// isFolder reports whether -o names a folder. A new name without an extension could be either, and the result is then
// ifUnclear.
func (c *exportCommand) isFolder(ifUnclear bool) bool {
	if info, err := os.Stat(c.Output); err == nil {
		return info.IsDir()
	}
	isUnclear := c.Output != "-" && filepath.Ext(c.Output) == ""
	return strings.HasSuffix(c.Output, "/") || isUnclear && ifUnclear
}

// outputFormat returns the format that the flags name or imply, or "".
func (c *exportCommand) outputFormat() capfile.Format {
	const folderIfUnclear = true // A name without an extension implies no format of a file.
	switch {
	case c.Format != "":
		return capfile.Format(c.Format)
	case c.Output != "-" && !c.isFolder(folderIfUnclear):
		ofMessages, ofTable := capfile.FormatOf(c.Output), export.TableFormatOf(c.Output)
		return cmp.Or(ofMessages, ofTable)
	case c.What != "":
		return export.CSV
	}
	return capfile.Pcap
}

// An output is a file with its spans.
type output struct {
	file  string
	spans []span.Span
}

func (o *output) String() string { return o.spans[0].String() }

// export writes the spans, and then prints the notes that concern all of them.
func (c *exportCommand) export(ctx context.Context, names []string, spans []span.Span) (err error) {
	c.hasOneRecording = len(spans) == 1
	c.hasManyRecordings = len(spans) > fewRecordings || len(c.dates) > 0
	write, unit := c.writePackets, "message"
	if c.What != "" {
		write, unit = c.writeTable, "row"
	}
	var failure error
	if c.Partition {
		failure = c.writeDates(ctx, names, spans)
	} else {
		outputs, err := c.outputsOf(spans)
		if err != nil {
			return err
		}
		failure = forEach(ctx, c.env, outputs, func(o *output) error { return write(ctx, o) })
	}
	err = errors.Join(failure, c.omissions.report(c.env))
	if d := c.degraded; d.rows > 0 {
		c.notef("%s: DEGRADED books in %s of %s: %s", term.Some(d.recordings), term.Comma(d.rows), term.Count(d.all, "row"), d.fault)
	}
	if len(c.unknown) > 0 && err == nil {
		c.notef("no message has named %s", term.Some(c.unknown))
	}
	if c.hasManyRecordings && len(c.written) > 0 {
		c.dates.print(c.stderr, "RECORDINGS\t"+strings.ToUpper(unit)+"S", func(date string) []any {
			return []any{c.onDate[date].parts, term.Comma(c.onDate[date].count)}
		})
		c.notef("%s: %s of %s, %s; --json lists each", c.Output, term.Count(c.total, unit), term.Count(len(slices.Compact(c.written)), "recording"), c.format)
	}
	return err
}

// outputsOf divides the spans among the output files.
func (c *exportCommand) outputsOf(spans []span.Span) ([]*output, error) {
	isSeveral := len(spans) > 1
	folderIfUnclear := isSeveral || c.Format == ""
	switch {
	case c.isFolder(folderIfUnclear):
		return c.inFolder(spans), os.MkdirAll(c.Output, 0o755)
	case isSeveral && !c.format.HasFrames() && c.What == "":
		return nil, usagef("-o %s: only pcap, pcapng and tables hold several recordings; want a folder DIR/, or one recording, such as %v", c.Output, spans[0])
	}
	return []*output{{c.Output, spans}}, nil
}

// inFolder gives each recording a file.
func (c *exportCommand) inFolder(spans []span.Span) (outputs []*output) {
	names := store.FileNames{} // It keeps the names legal and distinct on Windows too.
	for _, s := range spans {
		// CHANNEL/SESSION becomes CHANNEL+SESSION. No channel has a plus sign, so no two recordings get the same name.
		name := strings.Replace(s.String(), "/", "+", 1)
		if s.IsCut() { // The recording has other dates too, whose export must not replace this file.
			name += "+" + s.Day.Date
		}
		file := filepath.Join(c.Output, names.Of(name)+"."+string(c.format))
		if i := slices.IndexFunc(outputs, func(o *output) bool { return o.file == file }); i >= 0 {
			outputs[i].spans = append(outputs[i].spans, s)
		} else {
			outputs = append(outputs, &output{file, []span.Span{s}})
		}
	}
	return outputs
}

// writePackets writes one file of packets or messages. It leaves out the spans that have nothing to write.
func (c *exportCommand) writePackets(ctx context.Context, o *output) (err error) {
	cfg := export.Config{File: o.file, Files: c.userFiles(), Format: c.format, AsMoldUDP64: c.As != "", Group: c.Group, AllowHoles: c.AllowHoles}
	spans, err := c.omissions.keep(o.spans, func(s span.Span) error {
		if err := c.checkPackets(s, cfg.Native(s.View.Feed())); err != nil {
			return err
		}
		return c.checkDoubts(s, s.Seqs)
	})
	if len(spans) == 0 {
		return err
	}
	reports := []*export.Report{{}}
	var endBar func()
	cfg.Progress, endBar = term.Bar(c.stderr, "export")
	if len(o.spans) == 1 {
		*reports[0], err = export.Export(ctx, spans[0].View, cfg.For(spans[0]))
	} else {
		reports, err = export.Merge(ctx, spans, cfg)
	}
	endBar()
	if err != nil {
		return err
	}
	endList := c.collectResults(len(o.spans) > 1) // With --json, several reports form one list.
	defer endList()
	for i, r := range reports {
		_ = c.printResult(r, func(io.Writer) { c.noteExported(spans[i], r) }) // Main reports a failed write.
	}
	return nil
}

// noteExported writes to stderr, because stdout may carry the messages.
func (c *exportCommand) noteExported(s span.Span, r *export.Report) {
	ref := s.View.Ref()
	for _, h := range r.HoleList {
		c.notef("%v: %v is left out", ref, h)
	}
	if n := r.UnsequencedOmitted; n > 0 {
		c.remarkf("%v: %s left out; only pcap and pcapng without --as can hold such packets", ref, term.Count(n, "unsequenced packet"))
	}
	text := fmt.Sprintf("%v  %s in %s, %s", storedSpan(r.FirstSeq, r.NextSeq), term.Count(r.Messages, "message"), term.Count(r.Packets, "packet"), r.Format)
	c.noteWritten(s, r.Messages, text)
	if r.Group.IsValid() && !c.hasManyRecordings {
		c.notef("%v  is addressed to %v", ref, r.Group)
	}
}

// noteWritten gives a recording its line, or adds it to the summary.
func (c *exportCommand) noteWritten(s span.Span, count uint64, text string) {
	ref, before := s.View.Ref(), c.onDate[s.Day.Date]
	c.onDate[s.Day.Date] = tally{before.parts + 1, before.count + count}
	c.written = append(c.written, ref)
	c.total += count
	if !c.hasManyRecordings {
		c.notef("%v  %s", ref, text)
	}
}
