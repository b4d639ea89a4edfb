package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/bucket"
)

// restoreCommand builds a new archive directory from what is left of a lost one. Package backup merges the sources. The command
// opens them, prints what was restored, and fails if anything is still missing. "Pruned" segments are those that were deleted
// on purpose, by prune or by the retention of a capture.
type restoreCommand struct {
	*env
	From   []string `name:"from" arg:"COPY" help:"A backup, a bucket, or what is left of the archive."`
	Pruned bool     `name:"pruned" help:"Also restore what was pruned, if a copy still has its files."`
}

func newRestoreCommand(e *env) command {
	c := &restoreCommand{env: e}
	return command{
		use:   "restore DIR --from COPY",
		short: "Rebuild a lost archive in an empty folder, from its backup, its bucket, or both.",
		long: `The archive gets the newest state that the copies have together, with its ID, audit log, holds and statements.
What no copy has is listed, and gives exit code 1. A capture can continue the archive in both cases.
With the node's --config, segments that are older than keep_local stay in the bucket.`,
		example: "moldtape restore /var/lib/moldtape --from /backup/moldtape --from s3://tape/ny\nmoldtape restore recovered --from /backup/moldtape --pruned",
		groups:  []string{"Copies: from pruned"},
		flags:   c,
		run:     func(ctx context.Context, args []string) error { return c.run(ctx, args[0]) },
	}
}

func (c *restoreCommand) run(ctx context.Context, dir string) error {
	if bucket.IsURL(dir) {
		return usagef("%s is no folder; name a bucket with --from", dir)
	}
	r, err := c.restore(ctx, dir)
	if err != nil {
		return fmt.Errorf("the restore has failed: %w", err)
	}
	_ = c.printResult(r, func(w io.Writer) { c.print(w, dir, r) }) // Main reports a failed write.
	printEach(c.stderr, "note: %s", r.Notes)
	printEach(c.stderr, "not restored: %v", r.Faults)
	if len(r.Faults) > 0 {
		return fmt.Errorf("%s is restored with %s; start the capture, and then run `moldtape repair DATE --from SUPPLIER --archive %s` with another node or a request server",
			dir, term.Count(len(r.Faults), "fault"), term.ShellWord(dir))
	}
	foundNoPrunedFile := r.Unpruned == 0 && r.StillPruned > 0 // Unpruned counts the pruned segments that are restored.
	if c.Pruned && foundNoPrunedFile {
		return fmt.Errorf("%s is restored, but no copy has the pruned files; restore into another folder, with a backup from before the prune as a further --from", dir)
	}
	return nil
}

func (c *restoreCommand) restore(ctx context.Context, dir string) (backup.Restored, error) {
	o := c.readOptions(nil) // nil lists all recordings.
	o.KeepLocal = c.cfg.KeepLocal
	var sources []*store.Archive
	for _, name := range c.From {
		if strings.HasPrefix(name, "tcp://") {
			return backup.Restored{}, usagef("--from %s: a running node is no copy; restore without it, start the capture, and run `moldtape repair DATE --from %[1]s --archive %s`", name, term.ShellWord(dir))
		}
		a, err := bucket.Open(name, o)
		if err != nil {
			return backup.Restored{}, fmt.Errorf("%w; if that copy is lost, leave it out", errOtherArchive("--from", name, err))
		}
		defer a.Close()
		sources = append(sources, a)
	}
	update, end := c.progress("restore")
	defer end()
	return backup.Restore(ctx, sources, dir, backup.RestoreOptions{
		Options: o, Pruned: c.Pruned, By: who(), Progress: update,
		// A capture may be using the configured archive, on the same disk. The restore leaves it the free space that it needs.
		Beside: c.cfg.ArchiveName(), Repairer: repair.ForRestore{By: who(), Log: c.log},
	})
}

func (c *restoreCommand) print(w io.Writer, dir string, r backup.Restored) {
	term.Fprintf(w, "%s: %s with %s, %s, %s\n", dir, term.Count(r.Recordings, "recording"), term.Count(r.Messages, "message"),
		term.Count(r.Holds, "hold"), term.Count(r.Statements, "statement"))
	term.Fprintf(w, "It continues the audit log of %s, which ends at %s (%v).\n", r.Newest, c.zone.Time(&r.Time), c.zone)
	if r.InBucket > 0 {
		term.Fprintf(w, "It relies on the bucket for %s.\n", term.Count(r.InBucket, "segment"))
	}
	if c.Pruned && r.StillPruned > 0 {
		term.Fprintf(w, "It still lacks %s, which no copy has.\n", term.Count(r.StillPruned, "pruned message"))
	}
	if r.Unpruned > 0 {
		term.Fprintf(w, "It has %s again. Correct keep and max_bytes before `moldtape capture` uses it.\n", term.Count(r.Unpruned, "pruned segment"))
	}
}
