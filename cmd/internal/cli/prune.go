package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/store"
)

func newPruneCmd(e *env) *cobra.Command {
	r := store.Retention{Keep: config.Unset, MaxBytes: config.Unset}
	var dryRun bool
	var before string
	c := &cobra.Command{
		Use:   "prune --keep DUR | --max-bytes SIZE | --before DATE",
		Short: "Remove the oldest segments by age, size or date",
		Long: `Remove whole segments, the oldest first. A session on hold is never pruned.
A snapshot is removed with the messages that follow it. Each removal is written
to the audit log first. Pruned messages are not requested or stored again.

--keep does not count a step of more than 7 days between two seals, or since the
last one. So a wrong clock removes nothing. For an archive that is rarely
written, use --before, which compares the plain dates.`,
		Example: "  moldtape prune --keep 90d --max-bytes 2TB --dry-run --archive /var/lib/moldtape",
		Args:    noArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if r.Keep < 0 && r.MaxBytes < 0 && before == "" {
				return usagef("prune: want --keep DUR, like 90d, or --max-bytes SIZE, like 500GiB, or --before DATE, like 2026-01-31")
			}
			if before != "" {
				var err error
				if r.Before, err = parseDate("--before", before); err != nil {
					return err
				}
			}
			return e.prune(c.Context(), r, dryRun)
		},
	}
	c.Flags().Var(config.Optional{Value: config.Duration{P: &r.Keep}, Unset: func() bool { return r.Keep < 0 }}, "keep", "remove segments that were sealed this long ago, like 90d")
	c.Flags().Var(config.Optional{Value: config.Size{P: &r.MaxBytes}, Unset: func() bool { return r.MaxBytes < 0 }}, "max-bytes", "remove the oldest segments until the archive takes at most this much")
	c.Flags().StringVar(&before, "before", "", "remove segments that were sealed before `DATE`: YYYY-MM-DD (UTC) or RFC 3339")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only say what would be removed")
	e.addArchive(c)
	e.addJSON(c, "one JSON document on stdout")
	return c
}

// parseDate reads a day, which begins at midnight UTC, or a time in RFC 3339.
func parseDate(flag, s string) (time.Time, error) {
	for _, layout := range []string{time.DateOnly, time.RFC3339Nano} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return time.Time{}, usagef("%s %q: want a date, like 2026-01-31 or 2026-01-31T18:00:00Z", flag, s)
}

func (e *env) prune(ctx context.Context, r store.Retention, dryRun bool) error {
	a, err := e.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	rep, err := a.Prune(ctx, r, dryRun, who())
	if e.json {
		err = cmp.Or(err, e.printJSON(rep))
	} else {
		e.printPrune(rep)
	}
	if rep.ClockSteps > 0 && r.Keep >= 0 {
		fmt.Fprintf(e.stderr, "--keep ignored %s of the clock (backwards, or more than 7 days without a seal); if the clock is right, use --before DATE\n", count(rep.ClockSteps, "step"))
	}
	return interrupted(ctx, err)
}

func (e *env) printPrune(rep store.PruneReport) {
	if items := slices.Concat(rep.Items, rep.Snapshots); len(items) > 0 {
		t := table(e.stdout)
		row(t, "SESSION", "FILE", "FIRST", "LAST", "DISK", "SEALED", "WHY")
		for _, i := range items {
			row(t, i.Session, i.Segment, i.FirstSeq, i.LastSeq, humanize.IBytes(i.Bytes), shortTime(&i.Sealed), i.Reason)
		}
		t.Flush()
	}
	for _, s := range rep.Held {
		fmt.Fprintf(e.stderr, "%s is on hold\n", s)
	}
	for _, s := range rep.Unreadable {
		fmt.Fprintf(e.stderr, "%s is kept because its manifest is damaged; run `moldtape repair %[1]s`\n", s)
	}
	what, verb := count(rep.Removed, "segment"), "removed"
	if rep.DryRun {
		what, verb = count(len(rep.Items), "segment"), "would be removed"
	}
	if n := len(rep.Snapshots); n > 0 {
		what += " and " + count(n, "snapshot")
	}
	fmt.Fprintf(e.stderr, "%s %s: %s before, %s after\n", what, verb, humanize.IBytes(rep.BytesBefore), humanize.IBytes(rep.BytesAfter))
	if rep.Over > 0 {
		fmt.Fprintf(e.stderr, "--max-bytes is exceeded by %s: %s\n", humanize.IBytes(rep.Over), keptText(rep))
	}
}

// keptText says why the archive stays larger than --max-bytes.
func keptText(rep store.PruneReport) string {
	var parts []string
	if n := len(rep.Held); n > 0 {
		parts = append(parts, count(n, "recording")+" on hold")
	}
	if n := len(rep.Unreadable); n > 0 {
		parts = append(parts, count(n, "recording")+" with a damaged manifest")
	}
	if rep.BytesJournal > 0 {
		parts = append(parts, "messages that are not sealed yet")
	}
	return cmp.Or(strings.Join(parts, " and "), "the remaining files") + " cannot be removed"
}

// who is user@host, for the audit log.
func who() string {
	name := os.Getenv("USER")
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	host, err := os.Hostname()
	if err != nil || host == "" {
		return name
	}
	return name + "@" + host
}

func newHoldCmd(e *env) *cobra.Command {
	return e.holdCmd("hold", "Keep a session from being pruned, until it is released",
		"Nothing of a session on hold is ever removed by prune, or by the retention of a\ncapture node. The hold is shown by sessions and show, and is in the audit log.",
		"  moldtape hold itch/000007525B --reason 'case 2026-17' --archive /var/lib/moldtape",
		(*store.Archive).Hold)
}

func newReleaseCmd(e *env) *cobra.Command {
	return e.holdCmd("release", "End the hold of a session",
		"The session may be pruned again. It is in the audit log.",
		"  moldtape release itch/000007525B --reason 'case closed' --archive /var/lib/moldtape",
		(*store.Archive).Release)
}

func (e *env) holdCmd(name, short, long, example string, do func(a *store.Archive, r store.Ref, reason, by string) error) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: name + " SESSION --reason TEXT", Short: short, Long: long, Example: example,
		Args: sessionArg(name),
		RunE: func(_ *cobra.Command, args []string) error {
			if reason == "" || len(reason) > store.MaxReason {
				return usagef("--reason: want a text of 1 to %d bytes", store.MaxReason)
			}
			a, err := e.openArchive()
			if err != nil {
				return err
			}
			defer a.Close()
			ref, err := a.Find(args[0])
			if err != nil {
				return err
			}
			return do(a, ref, reason, who())
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why, for the audit log: `TEXT`")
	e.addArchive(c)
	return c
}

func newAuditCmd(e *env) *cobra.Command {
	c := &cobra.Command{
		Use:   "audit",
		Short: "Print the audit log and check its chain",
		Long: `Print each removal, hold, release, repair and snapshot, with user, time and reason.
An entry "unchecked" marks where a capture could not rule out a restart of the sender.

Each line of audit.log holds the SHA-256 of the line before it. A line that was
changed, removed or inserted breaks this chain, and the exit code is 1. The chain
cannot show that lines are missing at the end: keep a copy of the last line.`,
		Example: "  moldtape audit --archive /var/lib/moldtape --json",
		Args:    noArgs,
		RunE:    func(*cobra.Command, []string) error { return e.audit() },
	}
	e.addArchive(c)
	e.addJSON(c, "one JSON document on stdout")
	return c
}

func (e *env) audit() error {
	a, err := e.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	entries, breaks, err := a.AuditLog()
	if err != nil {
		return err
	}
	if e.json {
		err = e.printJSON(struct {
			Entries []store.AuditEntry `json:"entries"`
			OK      bool               `json:"ok"`
			Breaks  []store.Break      `json:"breaks"`
		}{append([]store.AuditEntry{}, entries...), len(breaks) == 0, append([]store.Break{}, breaks...)})
	} else if len(entries) > 0 {
		err = e.printAudit(entries)
	}
	for _, b := range breaks {
		fmt.Fprintln(e.stderr, "audit.log", b)
	}
	if len(breaks) > 0 {
		return faultf("the chain of the audit log has %s", count(len(breaks), "break"))
	}
	if !e.json {
		fmt.Fprintf(e.stderr, "%s: the chain is whole\n", count(len(entries), "line"))
	}
	return err
}

func (e *env) printAudit(entries []store.AuditEntry) error {
	t := table(e.stdout)
	row(t, "TIME", "EVENT", "SESSION", "FILE", "FIRST", "LAST", "BY", "REASON")
	for _, x := range entries {
		first, last := "", ""
		if x.FirstSeq != 0 {
			first, last = seqText(x.FirstSeq), seqText(x.LastSeq)
		}
		row(t, shortTime(&x.Time), x.Event, x.Session, x.File, first, last, x.By, x.Reason)
	}
	return t.Flush()
}
