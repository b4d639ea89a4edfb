package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
)

// pruneCommand deletes data in one of two ways. With a limit of age, size or date, prune removes the oldest segments, which are
// the compressed files of the recordings. With a name and a reason, delete removes whole recordings. Package retention does
// the work, and keeps what is on legal hold.
type pruneCommand struct {
	*env
	Keep     *time.Duration `name:"keep" help:"Delete segments that were sealed this long ago, such as 90d."`
	MaxBytes *config.Size   `name:"max-bytes" help:"Delete the oldest segments until the archive fits this size."`
	Before   span.Time      `name:"before" help:"Delete segments that were sealed before this time, such as 2026-01-31."`
	Reason   reasonText     `name:"reason" arg:"TEXT" help:"Why RECORDING is deleted, for the audit log."`
	DryRun   bool           `name:"dry-run" help:"Only list what would be deleted."`
	Yes      bool           `name:"yes" help:"Confirm a range of dates, a --keep under a day, a --max-bytes under 1GB, or a future --before."`

	selection span.Selection // what RECORDING means
}

func newPruneCommand(e *env) command {
	c := &pruneCommand{env: e}
	return command{
		use:    "prune [RECORDING]",
		writes: true,
		short:  "Delete the oldest segments by age, size or date, or whole recordings.",
		long: `Recordings on hold and locked segments are kept. Each deletion is written to the audit log.
--keep ignores a pause of more than 7 days between two seals, so a wrong clock deletes nothing.
For an archive that is rarely written, use --before.
A deleted RECORDING counts for no verdict. Its next import begins a new take.
A range of dates, such as itch/2026-07, deletes all their recordings, or none if one must be kept.`,
		example: "moldtape prune --keep 90d --max-bytes 2TB --dry-run\nmoldtape prune itch/000007525B --reason 'wrong file'",
		groups:  []string{"What to delete: keep max-bytes before reason dry-run yes"},
		flags:   c,
		run:     c.run,
	}
}

func (c *pruneCommand) run(ctx context.Context, args []string) error {
	hasLimit := c.Keep != nil || c.MaxBytes != nil || c.Before.IsSet()
	isByLimit := len(args) == 0 && c.Reason == ""
	switch {
	case hasLimit != isByLimit: // Both ways are given, or neither.
		return usagef("want --keep DUR, --max-bytes SIZE or --before TIME, such as --keep 90d; or else RECORDING --reason TEXT")
	case isByLimit:
		return c.withArchive(func(a *store.Archive) error { return c.prune(ctx, a) })
	case len(args) == 0 || !c.Reason.isSet():
		return usagef("RECORDING and --reason: want both")
	}
	return c.delete(ctx, args[0])
}

// delete removes the one recording that name means, or those of a range of dates, in three steps: it checks that they may be
// deleted, marks them as deleted, and removes their files.
func (c *pruneCommand) delete(ctx context.Context, name string) error {
	d := retention.Deletion{Reason: string(c.Reason), By: who()}
	err := c.withNamed([]string{name}, func(a *store.Archive) error {
		if err := c.selectRecordings(a, name); err != nil {
			return err
		}
		d.Refs = c.selection.Refs()
		report, err := d.Check(ctx, a)
		if c.DryRun {
			return c.print(report, err)
		}
		return err
	})
	if err != nil || c.DryRun {
		return err
	}
	if len(c.dates) > 0 && !c.Yes {
		return usagef("%s has %s, and nothing is deleted yet; add --dry-run to list them, or --yes to confirm", name, term.Count(len(d.Refs), "recording"))
	}
	var names []string
	for _, ref := range d.Refs {
		names = append(names, ref.Exact())
	}
	together := len(d.Refs)
	if c.cfg.InBucket() { // Each recording of a bucket needs its own temporary archive.
		together = 1
	}
	for views := range slices.Chunk(c.selection.Views, together) {
		if err := c.mark(ctx, views); err != nil {
			return err
		}
	}
	return c.withNamed(names, func(a *store.Archive) error {
		if a.Uploads() {
			defer c.notef("The bucket keeps its copy. To delete that too, %s.", holdAdvice)
		}
		return c.print(d.Delete(ctx, a))
	})
}

// selectRecordings sets c.selection. A range means all that its dates have, as for a hold.
func (c *pruneCommand) selectRecordings(a *store.Archive, name string) (err error) {
	isRange := store.MeansRange(name)
	c.selection, err = c.findRecordings(a, span.Request{Names: []string{name}, Check: store.OwnLines, WithCopies: isRange, WithVoid: isRange})
	s := &c.selection
	if err != nil {
		return err
	}
	if len(c.dates) == 0 && len(s.Views) > 1 {
		return store.Ambiguous(name, s.Refs())
	}
	if len(c.dates) > 0 {
		s.Views = slices.DeleteFunc(s.Views, func(v *store.View) bool { return v.Activity().Deleted })
	}
	if len(s.Views) == 0 {
		return fmt.Errorf("%s: all its recordings are deleted already", name)
	}
	return retention.CheckWithinDates(*s)
}

// mark records in the archive that some recordings are deleted. It also seals the journals that a killed process has left,
// because only segments can be deleted.
func (c *pruneCommand) mark(ctx context.Context, views []*store.View) error {
	a, remove, err := c.openRepair(views[0]) // For a bucket, this is a temporary archive that is uploaded below.
	if err != nil {
		return err
	}
	defer remove()
	defer a.Close() // The seal has made everything durable.
	if err := (retention.Deletion{Refs: store.RefsOf(views)}).Mark(a); err != nil {
		return err
	}
	if err := c.seal(ctx, a); err != nil {
		return err
	}
	return c.upload(ctx, a)
}

func (c *pruneCommand) prune(ctx context.Context, a *store.Archive) error {
	const noLimit = -1 // 0 would delete everything.
	rules := retention.Rules{Keep: noLimit, MaxBytes: noLimit}
	if c.Keep != nil {
		rules.Keep = *c.Keep
	}
	if c.MaxBytes != nil {
		rules.MaxBytes = int64(*c.MaxBytes)
	}
	if c.Before.IsSet() {
		rules.Before = c.Before.At(c.zone.Now())
		c.noteZonesOfArchive(a, "")
	}
	if slip := rules.Slip(c.zone.Now()); slip != "" && !c.Yes && !c.DryRun {
		return usagef("%s, which may be a typing error, so nothing is deleted; check the value with --dry-run, or confirm it with --yes", slip)
	}
	return c.print(retention.Prune(ctx, a, rules, c.DryRun, who()))
}

// print writes the report, and returns err.
func (c *pruneCommand) print(report retention.Report, err error) error {
	wasRefused := err != nil && len(report.Items)+len(report.Snapshots) == 0 // Only the error says why nothing was deleted.
	_ = c.printResult(report, func(w io.Writer) {                            // Main reports a failed write.
		if !wasRefused {
			c.printFiles(w, report)
			printPrune(c.env, report)
		}
	})
	if report.ClockSteps > 0 && c.Keep != nil {
		c.notef("--keep ignored %s of the clock (backwards, or more than 7 days without a seal); if the clock is right, use --before",
			term.Count(report.ClockSteps, "step"))
	}
	return err
}

// printFiles lists the files of a report. For a range, it adds up those of each date. A recording counts for its first one.
func (c *pruneCommand) printFiles(w io.Writer, r retention.Report) {
	items := slices.Concat(r.Items, r.Snapshots)
	c.dates.print(w, "RECORDINGS\tMESSAGES\tSIZE", func(date string) []any {
		var names []string
		for _, ref := range c.selection.RefsOn(date) {
			if c.selection.Dates[ref][0] == date {
				names = append(names, ref.String())
			}
		}
		var messages, size uint64
		for _, i := range items {
			if slices.Contains(names, i.Session) {
				messages += i.Messages
				size += i.Bytes
			}
		}
		return []any{cmp.Or(term.Some(names), "-"), term.Comma(messages), term.Bytes(size)}
	})
	if len(items) > 0 && len(c.dates) == 0 {
		t := term.NewTable(w, "RECORDING", "FILE", "FIRST", "LAST", "SIZE", c.zone.Title("SEALED"), "REASON")
		for _, i := range items {
			t.Row(i.Session, i.Segment, i.FirstSeq, i.LastSeq, term.Bytes(i.Bytes), c.zone.Time(&i.Sealed), i.Reason)
		}
		t.Flush()
	}
}

func printPrune(e *env, r retention.Report) {
	printEach(e.stderr, "%s is on hold", r.Held)
	printEach(e.stderr, "%s is kept because its manifest is damaged; run `moldtape repair %[1]s`", r.Unreadable)
	for _, i := range r.Locked {
		e.notef("%s %d..%d is kept: %s", i.Session, i.FirstSeq, i.LastSeq, i.Reason)
	}
	if r.NotUploaded > 0 {
		e.notef("%s kept because the bucket lacks an intact copy; if the archive has no bucket any more, `moldtape restore` rebuilds it as one that needs none", term.Count(r.NotUploaded, "segment"))
	}
	what, verb := term.Count(r.Removed, "segment"), "deleted"
	if r.DryRun {
		what = term.Count(len(r.Items), "segment")
		verb = "would be deleted"
	}
	if n := len(r.Snapshots); n > 0 {
		what += " and " + term.Count(n, "snapshot")
	}
	if r.BytesCache > 0 {
		what += " and " + term.Bytes(r.BytesCache) + " of checkpoints"
	}
	e.notef("%s %s: %s before, %s after", what, verb, term.Bytes(r.BytesBefore), term.Bytes(r.BytesAfter))
	if r.Over > 0 {
		e.notef("--max-bytes is exceeded by %s, because the rest must be kept; %s of it is not sealed yet", term.Bytes(r.Over), term.Bytes(r.BytesJournal))
	}
}
