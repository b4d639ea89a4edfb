package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"time"

	"github.com/spf13/cobra"
	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"github.com/moldtape/moldtape/capture/capfile"
	"github.com/moldtape/moldtape/capture/capfile/binaryfile"
	"github.com/moldtape/moldtape/capture/capfile/ndjson"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

type exportFlags struct {
	output     string
	format     string
	group      string
	allowHoles bool
	ranges     rangeFlags
}

func newExportCmd(e *env) *cobra.Command {
	var fl exportFlags
	c := &cobra.Command{
		Use:   "export SESSION -o FILE",
		Short: "Write a recorded session to a file",
		Long: `Write a recorded session, or a range of it, to a file: pcap and pcapng (with the
original packet boundaries and nanosecond times, to the group of the first
line; an End of Session that is on record comes last), NASDAQ BinaryFILE, ndjson,
or raw payloads. A name that ends in .gz or .zst is compressed. The file appears under its name when it is complete; "-" is
stdout.

A missing or damaged range is an error. With --allow-holes all other messages
are written, and each range that was left out is named on stderr.`,
		Example: `  moldtape export 000007525B -o session.pcap
  moldtape export 233.54.12.111:26477/000007525B -o open.ndjson.zst --from-time 20:50:40 --to-time 20:50:50`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("export: want one SESSION, got %d; see `moldtape export --help`", len(args))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error { return e.export(c.Context(), args[0], fl) },
	}
	f := c.Flags()
	f.StringVarP(&fl.output, "output", "o", "", "`FILE` to write, - is stdout (required)")
	f.StringVar(&fl.format, "format", "", "pcap, pcapng, binaryfile, ndjson or raw (default: by the name; pcap on stdout)")
	f.StringVar(&fl.group, "group", "239.255.0.1:26400", "group and port `G:P` in a capture file, where none is on record")
	f.BoolVar(&fl.allowHoles, "allow-holes", false, "leave out missing and damaged ranges instead of failing")
	fl.ranges.add(c)
	e.addArchive(c)
	e.addJSON(c, "print a summary as one JSON document (not with -o -)")
	return c
}

// exportSummary is `export --json`.
type exportSummary struct {
	Channel  string       `json:"channel"`
	Session  string       `json:"session"`
	Take     int          `json:"take"`
	File     string       `json:"file"`
	Format   string       `json:"format"`
	FirstSeq moldcast.Seq `json:"first_seq"` // of the range
	NextSeq  moldcast.Seq `json:"next_seq"`  // one past the range
	Packets  uint64       `json:"packets"`
	Messages uint64       `json:"messages"`
	Bytes    uint64       `json:"bytes"` // of payloads
	Holes    int          `json:"holes"` // left out

	HoleList []store.HoleInfo `json:"hole_list,omitempty"`
}

// check validates the flags, sets the default format and parses --group.
func (fl *exportFlags) check(json bool) (group netip.AddrPort, err error) {
	switch fl.format {
	case "":
		if fl.format = formatOf(fl.output); fl.format == "" {
			if fl.output != "-" && fl.output != "" {
				return group, usagef("-o %s: the name does not tell the format: want --format pcap, pcapng, binaryfile, ndjson or raw", fl.output)
			}
			fl.format = formatPcap
		}
	case formatPcap, formatPcapng, formatBinaryFile, formatNDJSON, formatRaw:
	default:
		return group, usagef("--format %q: want pcap, pcapng, binaryfile, ndjson or raw", fl.format)
	}
	if fl.output == "" {
		return group, usagef("-o FILE is required; - is stdout")
	}
	if json && fl.output == "-" {
		return group, usagef("--json and -o - both want stdout: write to a FILE")
	}
	group, err = netip.ParseAddrPort(fl.group)
	if err != nil || group.Port() == 0 {
		return group, usagef("--group %q: want group:port, like 239.255.0.1:26400", fl.group)
	}
	return group, fl.ranges.check()
}

func (e *env) export(ctx context.Context, name string, fl exportFlags) error {
	group, err := fl.check(e.json)
	if err != nil {
		return err
	}
	a, err := e.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	ref, err := a.Find(name)
	if err != nil {
		return err
	}
	v, err := a.View(ref)
	if err != nil {
		return err
	}
	e.warnPartial(v.Info())
	x, err := newExporter(v, fl)
	if err != nil {
		return err
	}
	out, err := capfile.CreateCompressed(fl.output, e.stdout)
	if err != nil {
		return err
	}
	stop := e.exportProgress(x)
	err = x.sink(out.Writer, fl.format, v.Groups(), group)
	if err == nil {
		err = x.run(ctx, v)
	}
	stop()
	if err != nil {
		out.Discard()
		return interrupted(ctx, fmt.Errorf("%v: %w", ref, err))
	}
	if err := out.Commit(); err != nil {
		return err
	}
	return e.printExport(ref, x)
}

func (e *env) printExport(ref store.Ref, x *exporter) error {
	if e.json {
		return e.printJSON(x.sum)
	}
	for _, h := range x.sum.HoleList {
		fmt.Fprintf(e.stderr, "%v: %s is left out\n", ref, holeText(h))
	}
	fmt.Fprintf(e.stderr, "%v  %v  %s in %s, %s\n", ref, x.want,
		count(x.sum.Messages, "message"), count(x.sum.Packets, "packet"), x.sum.Format)
	return nil
}

// newExporter selects the range of v that the flags name.
func newExporter(v *store.View, fl exportFlags) (*exporter, error) {
	ref, info, held := v.Ref(), v.Info(), extent(v)
	if held.Empty() {
		return nil, faultf("%v holds no message", ref)
	}
	day := time.Now()
	if info.FirstTime != nil {
		day = *info.FirstTime
	}
	want, err := fl.ranges.resolve(held, day, v.SeqAt)
	if err != nil {
		return nil, err
	}
	if want.Intersect(held).Empty() {
		return nil, faultf("%s", fl.ranges.nothing(info, held))
	}
	x := &exporter{
		sum: exportSummary{
			Channel: ref.Channel, Session: ref.Session.String(), Take: ref.Take,
			File: fl.output, Format: fl.format, FirstSeq: want.First, NextSeq: want.Next,
		},
		session: ref.Session, want: want, held: held, joinable: v.Joinable,
		allowHoles: fl.allowHoles, rising: v.Feed().Increments == moldcast.Rising, tick: func(int) {},
	}
	if end, ended := v.Ended(); ended && end == want.Next {
		x.finish = end
	}
	return x, nil
}

// exportProgress starts a bar over the messages, on a terminal only.
func (e *env) exportProgress(x *exporter) (stop func()) {
	if !isTerminal(e.stderr) {
		return func() {}
	}
	p := mpb.New(mpb.WithOutput(direct(e.stderr)), mpb.WithWidth(48))
	bar := p.AddBar(int64(min(x.want.Len(), 1<<62)),
		mpb.PrependDecorators(decor.Name("export ")),
		mpb.AppendDecorators(decor.Percentage()),
		mpb.BarRemoveOnComplete())
	x.tick = func(n int) { bar.IncrBy(n) }
	return func() {
		bar.Abort(true)
		p.Wait()
	}
}

// exporter writes the pieces of a range.
type exporter struct {
	session    moldcast.Session
	want, held moldcast.Range
	allowHoles bool
	joinable   func() moldcast.Seq // from where on nothing is pruned
	rising     bool                // numbers that are not held need not exist
	finish     moldcast.Seq        // End of Session is written, carrying this, when not 0
	tick       func(n int)
	sum        exportSummary

	piece func(moldcast.Piece) error // writes one piece
	end   func() error               // writes what ends the file
}

// errEmptyMessage is a message that BinaryFILE cannot carry: its zero length
// means the end of the file.
type errEmptyMessage struct{ seq moldcast.Seq }

func (e *errEmptyMessage) Error() string {
	return fmt.Sprintf("message %d has length 0, which a binaryfile cannot carry (it means the end); use --format ndjson or pcap", e.seq)
}

// hole skips the missing range r, or fails with the explanation why.
func (x *exporter) hole(r moldcast.Range, reason moldcast.HoleReason, why string) error {
	switch {
	case r.Empty():
		return nil
	case x.allowHoles:
		x.sum.Holes++
		x.sum.HoleList = append(x.sum.HoleList, store.HoleInfo{FirstSeq: r.First, LastSeq: r.Next - 1, Reason: reason})
	case reason == moldcast.Pruned:
		return fmt.Errorf("hole %v (%s); --allow-holes leaves it out, and --from-seq %d begins after all pruned messages", r, why, x.joinable())
	case reason == moldcast.Damaged:
		return fmt.Errorf("hole %v (%s); --allow-holes leaves it out, and `moldtape repair` fills it", r, why)
	default:
		return fmt.Errorf("hole %v (%s); --allow-holes leaves it out", r, why)
	}
	x.tick(int(min(r.Len(), 1<<31)))
	return nil
}

// run writes the selected range. Its parts outside the recording are holes.
func (x *exporter) run(ctx context.Context, v *store.View) error {
	in := x.want.Intersect(x.held)
	below := moldcast.Range{First: x.want.First, Next: in.First}
	if err := x.hole(below, moldcast.NotCaptured, "before the first message held, "+seqText(x.held.First)); err != nil {
		return err
	}
	if err := x.copy(ctx, v.Cursor(in.First), in); err != nil {
		return err
	}
	beyond := moldcast.Range{First: in.Next, Next: x.want.Next}
	if err := x.hole(beyond, moldcast.NotCaptured, "the last message held is "+seqText(x.held.Next-1)); err != nil {
		return err
	}
	return x.end()
}

// copy writes the range rest. The cursor must be at its start.
func (x *exporter) copy(ctx context.Context, c *store.Cursor, rest moldcast.Range) error {
	var missing *moldcast.HoleError
	for !rest.Empty() && ctx.Err() == nil {
		p, err := c.Next()
		switch {
		case errors.As(err, &missing):
			h := missing.Hole
			if err := x.hole(h.Range.Intersect(rest), h.Reason, string(h.Reason)); err != nil {
				return err
			}
			rest.First = max(rest.First, h.Range.Next)
			continue
		case x.rising && (err == io.EOF || err == nil && p.First >= rest.Next):
			return nil
		case err == io.EOF:
			return fmt.Errorf("the recording ends at message %d, before %d: %w", rest.First, rest.Next, io.ErrUnexpectedEOF)
		case err != nil:
			return err
		case p.First < rest.First || p.First > rest.First && !x.rising:
			return fmt.Errorf("the archive returned message %d instead of %d", p.First, rest.First)
		}
		if p.Range().Next > rest.Next {
			p.Msgs, _ = p.Msgs.Split(int(rest.Next - p.First))
		}
		if err := x.piece(p); err != nil {
			return err
		}
		rest.First = p.Range().Next
		x.sum.Packets++
		x.sum.Messages += uint64(p.Msgs.Len())
		x.sum.Bytes += uint64(len(p.Msgs.Framed()) - moldcast.LengthSize*p.Msgs.Len())
		x.tick(p.Msgs.Len())
	}
	return ctx.Err()
}

func seqText(s moldcast.Seq) string { return fmt.Sprint(uint64(s)) }

// sink sets how pieces are written.
func (x *exporter) sink(w io.Writer, format string, groups []string, group netip.AddrPort) error {
	switch format {
	case formatPcap, formatPcapng:
		return x.captureSink(w, format, groups, group)
	case formatBinaryFile:
		b := binaryfile.NewWriter(w)
		x.piece = func(p moldcast.Piece) error {
			for seq, m := p.First, p.Msgs; m.Len() > 0; seq++ {
				d := m.Next()
				if len(d) == 0 {
					return &errEmptyMessage{seq}
				}
				if err := b.Write(d); err != nil {
					return err
				}
			}
			return nil
		}
		x.end = b.Flush
	case formatNDJSON:
		b := bufio.NewWriterSize(w, 1<<16)
		var line []byte
		x.piece = func(p moldcast.Piece) error {
			for seq, m := p.First, p.Msgs; m.Len() > 0; seq++ {
				d := m.Next()
				line = ndjson.Append(line[:0], ndjson.Message{
					Seq: seq, Time: p.Time, Arrival: p.Arrival, Line: p.Line, Flags: p.Flags, More: m.Len() > 0, Data: d,
				})
				if _, err := b.Write(line); err != nil {
					return err
				}
			}
			return nil
		}
		x.end = b.Flush
	case formatRaw:
		b := bufio.NewWriterSize(w, 1<<16)
		x.piece = func(p moldcast.Piece) error {
			for m := p.Msgs; m.Len() > 0; {
				if _, err := b.Write(m.Next()); err != nil {
					return err
				}
			}
			return nil
		}
		x.end = b.Flush
	}
	return nil
}

func (x *exporter) captureSink(w io.Writer, format string, groups []string, group netip.AddrPort) error {
	f := capfile.Pcap
	if format == formatPcapng {
		f = capfile.Pcapng
	}
	b, err := capfile.NewWriter(w, f)
	if err != nil {
		return err
	}
	// Each message is stored from only one line, so all go to the first group.
	to := group
	if len(groups) > 0 {
		if a, err := netip.ParseAddrPort(groups[0]); err == nil && a.Port() != 0 {
			to = netip.AddrPortFrom(a.Addr().WithZone(""), a.Port())
		}
	}
	var head []byte
	var last moldcast.Stamp
	x.piece = func(p moldcast.Piece) error {
		head = moldcast.AppendHeader(head[:0], x.session, p.First, uint16(p.Msgs.Len()))
		err := b.Write(p.Time, to, head, p.Msgs.Framed())
		if err != nil {
			return fmt.Errorf("message %d: %w", p.First, err)
		}
		last = max(last, p.Time)
		return nil
	}
	x.end = func() error {
		if x.finish != 0 && x.sum.Messages > 0 {
			head = moldcast.AppendHeader(head[:0], x.session, x.finish, moldcast.EndCount)
			if err := b.Write(last, to, head); err != nil {
				return fmt.Errorf("end of session: %w", err)
			}
		}
		return b.Flush()
	}
	return nil
}

func (e *env) exportCommand() command { return command{legacy: newExportCmd(e)} }
