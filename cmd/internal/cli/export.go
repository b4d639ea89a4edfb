package cli

import (
	"cmp"
	"context"
	"io"
	"net/netip"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/capfile"
	bookexport "github.com/moldtape/moldtape/replay/books/export"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store"
)

type exportFlags struct {
	Output     string         `name:"output" arg:"FILE" help:"Write this file, or stdout for -. A name with .gz or .zst is compressed."`
	Format     string         `name:"format" arg:"FORMAT" oneof:"pcap|pcapng|binaryfile|ndjson|raw|csv|parquet" help:"pcap, pcapng, binaryfile, ndjson, raw, csv or parquet. Default: by the name."`
	As         string         `name:"as" oneof:"moldudp64" help:"Convert the packets of another feed."`
	Group      netip.AddrPort `name:"group" help:"Address the packets to this group. Default: the first line, or 239.255.0.1:26400."`
	AllowHoles bool           `name:"allow-holes" help:"Leave out missing and damaged messages instead of failing."`
	RangeFlags
	TableFlags
}

func (e *env) exportCommand() command {
	var f exportFlags
	return command{
		use:   "export RECORDING -o FILE",
		short: "Write a recording, or a part of it, to a file.",
		long: `pcap and pcapng have the venue's own packets with their times. All packets go to one group.
csv and parquet have a table from ITCH 5.0, IEX DEEP or TOPS. Its times are those in the messages.
On stdout the default is pcap, or csv with --what. The file appears only when it is complete.`,
		example: "moldtape export yesterday -o day.pcap.zst\n" +
			"moldtape export latest -o open.parquet --what quotes --tz America/New_York --from-time 09:30 --to-time 09:31",
		groups: []string{"Where to write: output format as group", rangeGroup + " allow-holes", "Tables: what symbol every depth"},
		flags:  &f,
		run: func(ctx context.Context, args []string) error {
			format := f.outputFormat()
			switch {
			case f.Output == "":
				return usagef("-o: want a FILE, or - for stdout")
			case format == "":
				return usagef("-o %s: the name implies no format; want --format pcap, pcapng, binaryfile, ndjson, raw, csv or parquet", f.Output)
			case f.As != "" && !format.HasFrames():
				return usagef("--as: want the format pcap or pcapng")
			case e.json && f.Output == "-":
				return usagef("--json and -o - both use stdout; want -o FILE")
			}
			if err := f.check(); err != nil {
				return err
			}
			if err := f.checkTable(format); err != nil {
				return err
			}
			return e.withView(args[0], func(v *store.View) error {
				if f.What != "" {
					return e.exportTable(ctx, v, f, format)
				}
				return e.export(ctx, v, f.RangeFlags, export.Config{
					File: f.Output, Stdout: e.stdout, Format: format,
					AsMoldUDP64: f.As != "", Group: f.Group, AllowHoles: f.AllowHoles,
				})
			})
		},
	}
}

// outputFormat returns the format that the flags name or imply, or "".
func (f exportFlags) outputFormat() capfile.Format {
	switch {
	case f.Format != "":
		return capfile.Format(f.Format)
	case f.Output == "-" && f.What != "":
		return bookexport.CSV
	case f.Output == "-":
		return capfile.Pcap
	}
	ofMessages, ofTable := capfile.FormatOf(f.Output), bookexport.FormatOf(f.Output)
	return cmp.Or(ofMessages, ofTable)
}

// withView opens the one recording that name means, and warns if it may be partial.
func (e *env) withView(name string, use func(*store.View) error) error {
	return e.withRecording(name, func(a *store.Archive, ref store.Ref) error {
		v, err := a.View(ref)
		if err != nil {
			return err
		}
		e.warnPartial(v.Info())
		return use(v)
	})
}

func (e *env) export(ctx context.Context, v *store.View, ranges RangeFlags, cfg export.Config) (err error) {
	info := v.Info()
	if info.Messages+info.PrunedMessages == 0 && ranges == (RangeFlags{}) && cfg.Native(v.Feed()) {
		cfg.Range = v.Extent() // The recording has only marks.
	} else {
		cfg.Range, err = e.selectRange(ranges, v)
		if err != nil {
			return err
		}
	}
	var endBar func()
	cfg.Progress, endBar = term.Bar(e.stderr, "export")
	r, err := export.Export(ctx, v, cfg)
	endBar()
	if err != nil {
		return err
	}
	// The text goes to stderr, because stdout may carry the messages.
	return e.printResult(r, func(io.Writer) {
		for _, h := range r.HoleList {
			e.notef("%v: %v is left out", v.Ref(), h)
		}
		if joins := v.Unchecked(); !joins.Intersect(cfg.Range).Empty() {
			e.notef("%v may mix two takes within %v, and the file cannot show that; see `moldtape verify`", v.Ref(), joins)
		}
		if n := r.UnsequencedOmitted; n > 0 {
			e.notef("%v: %s left out; only pcap and pcapng without --as can hold such packets", v.Ref(), term.Count(n, "unsequenced packet"))
		}
		var written any = cfg.Range
		if cfg.Range.Empty() {
			written = "no message"
		}
		e.notef("%v  %v  %s in %s, %s", v.Ref(), written, term.Count(r.Messages, "message"), term.Count(r.Packets, "packet"), r.Format)
	})
}
