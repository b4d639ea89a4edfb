package cli

import (
	"context"
	"fmt"
	"io"
	"path"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

func newAuditCommand(e *env) command {
	var f struct {
		All bool `name:"all" help:"Also list the lines about each journal and its segments."`
	}
	return command{
		use:   "audit",
		short: "List who deleted, held, imported or repaired what, and check the log's hash chain.",
		long: `Each line of the log holds the SHA-256 of the line before it. A changed line breaks this chain
and gives exit code 1. Only verify shows that the last lines are missing, if a statement has them.
An entry "unchecked" marks where a capture could not rule out a restart of the sender.`,
		example: "moldtape audit\nmoldtape audit --json",
		groups:  []string{"Flags: all"},
		flags:   &f,
		run: func(context.Context, []string) error {
			e.checksLogs = true // A bucket must read its logs past the cache, which would hide their damage.
			return e.withArchive(func(a *store.Archive) error { return runAudit(e, a, f.All) })
		},
	}
}

// auditResult is "audit --json".
type auditResult struct {
	Entries []store.AuditEntry `json:"entries"`
	Lines   int                `json:"lines"` // with those that are not listed
	OK      bool               `json:"ok"`
	Breaks  []store.Break      `json:"breaks"` // the places where the hash chain is broken
}

func runAudit(e *env, a *store.Archive, all bool) error {
	log, err := report.ReadAudit(a, all)
	if err != nil {
		return err
	}
	result := auditResult{Entries: log.Entries, Lines: log.Lines, OK: len(log.Breaks) == 0, Breaks: log.Breaks}
	_ = e.printResult(result, func(w io.Writer) { printAudit(e, w, result) }) // Main reports a failed write.
	if result.OK {
		return nil
	}
	printEach(e.stderr, "audit.log %v", log.Breaks)
	return fmt.Errorf("the chain of the audit log has %s; `moldtape repair RECORDING --from BACKUP` restores damaged lines", term.Count(len(log.Breaks), "break"))
}

func printAudit(e *env, w io.Writer, r auditResult) {
	if len(r.Entries) > 0 {
		t := term.NewTable(w, e.zone.Title("TIME"), "EVENT", "RECORDING", "FILE", "MESSAGES", "BY", "REASON")
		for _, x := range r.Entries {
			messages := ""
			if x.FirstSeq != 0 { // Sequences begin at 1, so 0 means that the entry concerns no messages.
				messages = fmt.Sprintf("%d..%d", x.FirstSeq, x.LastSeq)
			}

			// An entry names one recording, or a list of them, or the channel and the first date of a new calendar.
			var names []string
			for _, r := range x.Recordings {
				names = append(names, r.Session)
			}
			if x.FirstDate != "" {
				names = []string{path.Join(x.Channel, x.FirstDate)}
			}
			if x.Session == "" {
				x.Session = term.Some(names)
			}
			if x.Ends != nil && x.Ends.Reason != x.Reason {
				x.Reason += fmt.Sprintf(" (ends the hold for %q)", x.Ends.Reason)
			}
			t.Row(e.zone.Time(&x.Time), x.Event, x.Session, x.File, messages, x.By, x.Reason)
		}
		t.Flush()
	}
	if r.OK {
		e.notef("%s: the chain is unbroken", term.Count(r.Lines, "line"))
	}
}
