package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/bucket"
)

func newBackupCommand(e *env) command {
	return command{
		use:   "backup DIR",
		short: "Copy what is new in the archive to another folder, also beside a capture.",
		long: `The copy is an archive, even if a later backup is interrupted. Each new file is read back.
Damage of the original is not copied, and gives exit code 1. Only verify reads the old files again.
The command restore rebuilds a lost archive from the copy.`,
		example: "moldtape backup /backup/moldtape\nmoldtape backup /backup/moldtape --archive /var/lib/moldtape",
		run: func(ctx context.Context, args []string) error {
			if bucket.IsURL(args[0]) {
				return usagef("%s is a bucket, and backup writes only to a folder; `moldtape capture` uploads the archive if you add --set %s; "+
					"while no capture runs, `moldtape repair latest --set %[2]s` does that once", args[0], term.ShellWord("bucket="+args[0]))
			}
			return e.withArchive(func(a *store.Archive) error { return runBackup(ctx, e, a, args[0]) })
		},
	}
}

func runBackup(ctx context.Context, e *env, a *store.Archive, dir string) error {
	// A running capture first turns its journal into segments. Those never change, so a later backup need not copy them again.
	if err := remote.Seal(ctx, a); err != nil {
		e.log.Warn("a capture has not sealed its journal, so the copy gets that journal", "err", err)
	}
	r, err := backup.Run(ctx, a, dir)
	if err != nil {
		return fmt.Errorf("the backup has failed: %w", err)
	}
	_ = e.printResult(r, func(w io.Writer) { printBackup(w, dir, r) }) // Main reports a failed write.
	if len(r.Faults) == 0 {
		return nil
	}
	const mostFaults = 10
	printEach(e.stderr, "%v", r.Faults[:min(len(r.Faults), mostFaults)])
	return fmt.Errorf("%s has %s, and only its intact files are copied; run `moldtape verify`, and then `moldtape repair RECORDING --from %s` if an earlier backup has copied the file",
		a.Dir(), term.Count(len(r.Faults), "fault"), term.ShellWord(dir))
}

func printBackup(w io.Writer, dir string, r backup.Report) {
	term.Fprintf(w, "%s: %s; copied %s with %s\n", dir, term.Count(r.Recordings, "recording"), term.Count(r.Files, "file"), term.Bytes(r.Bytes))
	if r.New {
		term.Fprintf(w, "This is a new copy. If you expected an earlier one there, check that its disk is mounted.\n")
	}
	if r.InBucket > 0 { // These segments are only in the bucket of the archive, and were not copied.
		term.Fprintf(w, "The copy relies on the bucket for %s.\n", term.Count(r.InBucket, "segment"))
	}
}
