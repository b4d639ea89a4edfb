package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/results"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

type importFlags struct {
	Format   string             `name:"format" arg:"FORMAT" oneof:"pcap|pcapng|binaryfile|ndjson" help:"pcap, pcapng, binaryfile or ndjson. Default: by the content or the name."`
	Channel  config.ChannelName `name:"channel" help:"Store in this channel. Default: the group and port, or \"default\"."`
	Session  *moldcast.Session  `name:"session" help:"Select one session of a pcap, or name that of another file. Default: the date in its name."`
	Filter   []netip.AddrPort   `name:"filter" help:"Import only this destination, even if its session names look wrong."`
	Feed     string             `name:"feed" arg:"NAME" oneof:"moldudp64|iex-tp|memx|cboe-pitch|nyse-pillar|cme-mdp3|cta|raw" help:"moldudp64, iex-tp, memx, cboe-pitch, nyse-pillar, cme-mdp3, cta or raw. Default: detected."`
	FirstSeq moldcast.Seq       `name:"first-seq" default:"1" help:"Number the messages from here, unless the file numbers them."`
	Rate     float64            `name:"rate" range:"0.001..1e9" help:"Assign times at this many messages a second, from the file's modification time."`
	ITCH     bool               `name:"itch" help:"Use ITCH 5.0 timestamps. A date in the file's name or in --session gives the day."`
}

func (e *env) importCommand() command {
	var f importFlags
	return command{
		use:    "import FILE...",
		writes: true,
		short:  "Store the messages of pcap, pcapng, BinaryFILE or ndjson files in the archive.",
		long: `It detects the streams of every feed but raw, and merges A and B lines. Gaps become holes.
A session name that is used again begins a new take. Importing a file again adds nothing.
Files may be compressed with gzip or zstd, and - means stdin. With a bucket, it ends when all is uploaded.`,
		example: "moldtape import nasdaq.pcap\nmoldtape import S013020-v50.txt.gz --itch",
		groups: []string{
			"All files: format channel session strict",
			"pcap and pcapng: filter feed",
			"BinaryFILE and ndjson: first-seq rate itch",
		},
		flags: &f,
		run:   func(ctx context.Context, args []string) error { return e.importFiles(ctx, args, f) },
	}
}

func (e *env) importFiles(ctx context.Context, names []string, f importFlags) error {
	if f.ITCH && f.Rate > 0 {
		return usagef("--itch and --rate: want only one of them")
	}
	var framing feed.Framing
	if f.Feed != "" {
		framing, _ = feed.ByName(f.Feed) // The flag accepts only known names.
	}
	update, end := term.ByteBar(e.stderr, "import")
	endBar := sync.OnceFunc(end)
	r, err := importer.Import(ctx, importer.Config{
		Format: capfile.Format(f.Format), Channel: string(f.Channel), Session: f.Session,
		Filter: f.Filter, Feed: framing,
		FirstSeq: f.FirstSeq, Rate: f.Rate, ITCH: f.ITCH,
		Stdin: cancelable(ctx, e.stdin), Progress: update, Log: e.log, By: who(),
		Open: func() (*store.Archive, error) { return e.openImport(ctx) },
		Seal: func(a *store.Archive) error {
			endBar()
			if err := e.seal(e.hurry, a); err != nil {
				return err
			}
			return e.upload(e.hurry, a)
		},
	}, names)
	endBar()
	if errors.As(err, new(importer.UsageError)) {
		return usagef("%w", err)
	} else if r == nil {
		return err
	}
	e.noteFaults(r)
	printErr := e.printResult(r, func(w io.Writer) { results.PrintImport(w, r) })
	switch err := cmp.Or(err, printErr); {
	case err != nil:
		return err
	case r.Faults > 0:
		return errReported
	case e.cfg.Strict && r.Holes > 0:
		return fmt.Errorf("--strict: %s left", term.Count(r.Holes, "hole"))
	case e.cfg.Strict && !r.Verdict.Sound():
		return fmt.Errorf("--strict: %s", results.VerdictLine(r.Recordings))
	}
	return nil
}

// openImport tries the bucket first, so that wrong credentials do not show only after a long import.
func (e *env) openImport(ctx context.Context) (*store.Archive, error) {
	a, err := e.openBatch()
	if err != nil {
		return nil, err
	}
	if err := bucket.Probe(ctx, a); err != nil {
		return nil, errors.Join(fmt.Errorf("nothing was imported: %w", err), a.Close())
	}
	return a, nil
}

// noteFaults bypasses the log, which would collapse the faults into a count.
func (e *env) noteFaults(r *importer.Report) {
	for _, fault := range r.FaultList {
		e.notef("moldtape: %v", fault)
	}
	if more := r.Faults - int64(len(r.FaultList)); more > 0 {
		e.notef("moldtape: and %s", term.Count(more, "more fault"))
	}
}
