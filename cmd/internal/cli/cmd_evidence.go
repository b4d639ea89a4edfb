package cli

import (
	"context"
	"fmt"

	"github.com/moldtape/moldtape/store"
)

// newEvidenceCommand declares "moldtape evidence". Its subcommand sign adds a statement, which is a signed list of the hashes
// of recorded messages, and export hands statements and messages to an auditor. This file has what both share.
func newEvidenceCommand(e *env) command {
	return command{
		use:   "evidence",
		short: "Sign a daily statement, and export a proof that an auditor checks without moldtape.",
		example: "moldtape evidence sign --key key --tsa https://tsa.example.net\n" +
			"moldtape evidence export 2026-12-23 -o for-the-auditor",
		sub: []command{newEvidenceSignCommand(e), newEvidenceExportCommand(e)},
	}
}

// openExisting opens the local archive for writing, but fails if there is none. openBatch alone would create it, so the
// directory is first opened for reading.
func (e *env) openExisting() (*store.Archive, error) {
	dir, err := e.cfg.LocalDir()
	if err != nil {
		return nil, err
	}
	existing, err := store.Open(dir, store.Options{FS: e.cfg.Host.FS})
	if err != nil && e.cfg.InBucket() {
		return nil, fmt.Errorf("this user has recorded nothing for %s on this host, and only a node signs its statements: %w", e.cfg.ArchiveName(), err)
	}
	if err != nil {
		return nil, err
	}
	existing.Close() // It was only read.
	return e.openBatch()
}

// reportProblems prints notes and problems on stderr. A problem gives exit code 1.
func (e *env) reportProblems(ctx context.Context, notes, problems []string) error {
	printEach(e.stderr, "note: %s", notes)
	printEach(e.stderr, "moldtape: %s", problems)
	if ctx.Err() == nil && len(problems) > 0 {
		return errReported
	}
	return ctx.Err()
}
