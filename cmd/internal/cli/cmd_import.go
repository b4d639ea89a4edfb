package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/calendar"
	"github.com/moldtape/moldtape/store/verify"
)

// importCommand stores the messages of files in the archive. Package importer reads the files, and calls back twice: Open when
// it has found something to import, and Seal when all messages are stored. The command provides these steps, prints the report,
// and sets the exit code.
//
// The embedded env has what all commands share, such as the configuration and the output. c.hurry is the context for the seal and
// the upload: unlike ctx it survives the first Ctrl-C, so that the messages stored so far are still sealed.
type importCommand struct {
	*env
	Format   string             `name:"format" arg:"FORMAT" oneof:"pcap|pcapng|binaryfile|ndjson" help:"pcap, pcapng, binaryfile or ndjson. Default: by the content or the name."`
	Channel  config.ChannelName `name:"channel" help:"Store in this channel. Default: the name in --config, the group and port, or \"default\"."`
	Session  *moldcast.Session  `name:"session" help:"Select one session of a pcap, or name that of another file. Default: the date in its name."`
	DryRun   bool               `name:"dry-run" help:"List what the files hold, and write nothing."`
	Filter   []netip.AddrPort   `name:"filter" help:"Import only this destination, even if its session names look wrong."`
	Feed     string             `name:"feed" arg:"NAME" help:"A framing from moldtape config feeds, or NAME/loop for its snapshots. Default: detected."`
	FirstSeq moldcast.Seq       `name:"first-seq" default:"1" help:"Number the messages from here, unless the file numbers them."`
	Rate     float64            `name:"rate" range:"0.001..1e9" help:"Assign times at this many messages a second, from the file's modification time."`
	ITCH     bool               `name:"itch" help:"Use ITCH 5.0 timestamps. A date in the file's name or in --session gives the day."`
}

func newImportCommand(e *env) command {
	c := &importCommand{env: e}
	return command{
		use:   "import FILE...",
		short: "Store the messages of pcap, pcapng, BinaryFILE or ndjson files in the archive.",
		long: `It detects the feed of each group, and merges A and B lines. Gaps become holes.
A session name that is used again begins a new take. Importing a file again adds nothing.
FILE may be a folder, or - for stdin. It may be compressed with gzip, zstd, xz, lz4 or bzip2.
With a bucket, the command ends when all is uploaded.`,
		example: "moldtape import vendor/2026-12-23 --dry-run\nmoldtape import S013020-v50.txt.gz --itch",
		groups: []string{
			"All files: format channel session schema strict dry-run",
			"pcap and pcapng: filter feed",
			"BinaryFILE and ndjson: first-seq rate itch",
		},
		flags: c,
		run:   c.run,
	}
}

func (c *importCommand) run(ctx context.Context, names []string) error {
	if c.ITCH && c.Rate > 0 {
		return usagef("--itch and --rate: want only one of them")
	}
	if !c.DryRun {
		if err := store.CheckOwner(c.cfg.ArchiveName()); err != nil {
			return err
		}
	}
	framing, err := framingOfFiles(c.cfg, c.Feed)
	if err != nil {
		return err
	}
	named, lines := namedChannels(c.cfg) // The configuration may give the groups in the files their channel names.
	schemas, ownSchemas, err := c.readSchemas()
	if err != nil {
		return err
	}
	update, end := term.ByteBar(c.stderr, "import")
	endBar := sync.OnceFunc(end)
	var days *calendar.Import
	r, err := importer.Import(ctx, importer.Config{
		Format: capfile.Format(c.Format), Channel: string(c.Channel), Session: c.Session,
		Filter: c.Filter, Feed: framing, Named: named, Lines: lines, DryRun: c.DryRun,
		FirstSeq: c.FirstSeq, Rate: c.Rate, ITCH: c.ITCH, Schemas: schemas, OwnSchemas: ownSchemas,
		Timestamps: c.cfg.ImportTimestamps(c.Channel), Periods: c.cfg.Periods,
		Stdin: c.stdin, Progress: update, Log: c.log, By: who(), Now: c.cfg.Host.Now, Reserve: c.cfg.Reserve(),
		Open: func() (a *store.Archive, err error) {
			a, days, err = openImport(ctx, c.env)
			return a, err
		},
		Seal: func(a *store.Archive, refs []store.Ref) error {
			endBar()
			if err := days.Store(refs); err != nil {
				return err
			}
			if err := c.seal(c.hurry, a); err != nil {
				return err
			}
			c.storeBooks(ctx, a, refs)
			return c.upload(c.hurry, a)
		},
	}, names)
	endBar()
	// A capture that has started meanwhile may take a recording over. A second run adds the rest, unless a file is a pipe.
	if errors.Is(err, importer.ErrTakenOver) && r.CanRepeat {
		return c.run(ctx, names)
	}
	if errors.As(err, new(importer.UsageError)) {
		return usagef("%w", err)
	} else if r == nil { // With a report, the error is returned after it is printed.
		return err
	}
	c.noteFaults(r)
	if len(schemas) > 0 {
		c.noteUndecoded(r.Recordings)
	}
	return c.report(r, err)
}

// storeBooks stores checkpoints of the order books of the imported recordings, so that they open at once later. It does so only
// if the configuration key books is set.
func (c *importCommand) storeBooks(ctx context.Context, a *store.Archive, imported []store.Ref) {
	if !c.cfg.KeepsBooks() {
		return
	}
	update, end := term.Bar(c.stderr, "books")
	defer end()
	keeper := books.NewKeeper(c.cfg.Opener, a, c.cfg.KeepsBooksOf)
	keeper.Progress = update
	keeper.Update(ctx, func(r store.Ref) bool { return slices.Contains(imported, r) })
}

// report prints the result of an import that has ended with err, and judges it.
func (c *importCommand) report(r *importer.Report, err error) error {
	_ = c.printResult(r, func(w io.Writer) { // Main reports a failed write.
		printImport(w, r)
		c.printOutcome(w, r)
		printContents(w, c.zone, r.Contents)
	})
	switch {
	case err != nil:
		return err
	case r.Faults > 0:
		return errReported
	case !c.cfg.Strict: // The remaining cases fail only with --strict.
	case r.Holes > 0:
		return fmt.Errorf("--strict: %s left", term.Count(r.Holes, "hole"))
	case len(r.Unread) > 0: // The files have groups that may be a feed, and were not imported.
		return fmt.Errorf("--strict: %w", errUnread(r.Unread))
	case !r.Verdict.Sound() && !c.DryRun:
		return fmt.Errorf("--strict: %s", explain.VerdictLine(r.Recordings))
	}
	return nil
}

// readSchemas returns the default schemas, and those of each channel in the configuration.
func (c *importCommand) readSchemas() (defaults []store.Schema, own map[string][]store.Schema, err error) {
	own = map[string][]store.Schema{}
	for i, channel := range c.cfg.Channels {
		own[string(channel.Name)], err = c.cfg.ChannelSchemas(i)
		if err != nil {
			return nil, nil, err
		}
	}
	defaults, err = c.cfg.Schemas()
	return defaults, own, err
}

// printContents writes the result of a dry run.
func printContents(w io.Writer, zone term.Zone, contents []*importer.Content) {
	if len(contents) == 0 {
		return
	}
	t := term.NewTable(w, "SESSION", "FEED", zone.Title("FROM"), "TO", "PACKETS", "NUMBERS", "LOST", "GROUPS")
	for _, c := range contents {
		numbers, missing := "-", "-"
		if c.FirstSeq != 0 { // The packets have sequence numbers.
			numbers, missing = fmt.Sprintf("%d..%d", c.FirstSeq, c.LastSeq), term.Comma(c.Missing)
		}
		t.Row(c.Channel+"/"+c.Session, c.Feed, zone.Time(&c.FirstTime), zone.Time(&c.LastTime), term.Comma(c.Packets), numbers, missing, strings.Join(c.Groups, " "))
	}
	t.Flush()
	term.Fprintln(w, "This was a dry run, so nothing was stored.")
}

// openImport opens the archive for an import. It tries the bucket first, so that wrong credentials do not show only after a
// long import. days stores the trading hours of the imported dates afterwards.
func openImport(ctx context.Context, e *env) (a *store.Archive, days *calendar.Import, err error) {
	a, err = e.openBatch()
	if err != nil {
		return nil, nil, err
	}
	err = bucket.Probe(ctx, a)
	if err == nil {
		days, err = calendar.BeforeImport(a, e.cfg.Source)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("nothing was imported: %w", err), a.Close())
	}
	return a, days, nil
}

// printImport writes the notes, and one line for each recording.
func printImport(w io.Writer, r *importer.Report) {
	printEach(w, "note: %v", r.Notes)
	const maxListed = 40
	listed := r.Sessions
	if len(listed) > maxListed {
		isClean := func(s importer.Result) bool { return s.Verdict.Sound() && s.Conflicts+s.NotStored == 0 }
		listed = slices.DeleteFunc(slices.Clone(listed), isClean)
		term.Fprintf(w, "%s new in %s; only those with a fault are listed.\n", term.Comma(r.Messages), term.Count(len(r.Sessions), "recording"))
	}
	for _, s := range listed {
		term.Fprintf(w, "%v  %s  %s new, %s", s.Ref, storedSpan(s.FirstSeq, s.HeadSeq), term.Comma(s.Messages), term.Count(s.Duplicates, "duplicate"))
		if s.Unsequenced > 0 {
			term.Fprintf(w, ", %s", term.Count(s.Unsequenced, "unsequenced packet"))
		}
		if s.Conflicts > 0 {
			term.Fprintf(w, ", %s in conflict", term.Comma(s.Conflicts))
		}
		if s.NotStored > 0 {
			term.Fprintf(w, ", %s not stored", term.Comma(s.NotStored))
		}
		var holes []string
		for _, h := range s.HoleList {
			holes = append(holes, fmt.Sprintf("%d..%d", h.Range.First, h.Range.Next-1))
		}
		if len(holes) == 0 {
			term.Fprintln(w, ", no hole")
		} else {
			term.Fprintf(w, ", %s: %s\n", term.Count(s.Holes, "hole"), term.Some(holes))
		}
	}
	if r.Duplicates > 0 {
		term.Fprintln(w, "Duplicates are copies, such as those of line B or of an earlier import. Each message is stored once.")
	}
}

// printOutcome writes the feeds, the next command, and the verdict.
func (c *importCommand) printOutcome(w io.Writer, r *importer.Report) {
	if len(r.Recordings) == 0 {
		return
	}
	var feeds []string
	var recordings []verify.Recording
	for _, s := range r.Recordings {
		feeds = append(feeds, s.Properties().FullName())
		recordings = append(recordings, verify.Recording{Summary: s})
	}
	slices.Sort(feeds)
	term.Fprintln(w, "feed:", strings.Join(slices.Compact(feeds), ", "))
	term.Fprintln(w, "next: moldtape console --archive", term.ShellWord(c.cfg.ArchiveName()))
	// The line is "VERDICT: summary". Its verdict is replaced, because the files may have a worse one than their recordings.
	_, summary, _ := strings.Cut(explain.VerdictLine(r.Recordings), ": ")
	if r.Verdict == store.Intact {
		summary = explain.IntactFiles(recordings)
	}
	faults := explain.Counted(uint64(r.Faults), "fault", " in the import")
	term.Fprintf(w, "%s: %s%s%s\n", r.Verdict, summary, faults, unreadClause(r.Unread))
}
