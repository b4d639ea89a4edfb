package cli

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

func newEvidenceExportCommand(e *env) command {
	var f struct {
		Output string `name:"output" arg:"DIR" help:"Write into this new or empty folder."`
	}
	return command{
		use:   "export RECORDING... -o DIR",
		short: "Write a folder that an auditor checks with ssh-keygen, openssl and sha256sum.",
		long: `It holds the listed messages and times of these recordings, all statements, README.txt and check.sh.
A date selects every recording that has a part of that day, and the statements judge its trading hours.
It prints the auditor's command.
The exit code is 1 if that would fail, or would show less than the archive knows.`,
		example: "moldtape evidence export 2026-12-23 -o for-the-auditor\nmoldtape evidence export itch/DAY1 itch/DAY2 -o case-17",
		groups:  []string{"Flags: output"},
		flags:   &f,
		run: func(ctx context.Context, names []string) error {
			if f.Output == "-" {
				return usagef("-o: want the name of a folder")
			}
			return e.withArchive(func(a *store.Archive) error { return exportEvidence(ctx, e, a, names, f.Output) })
		},
	}
}

// exportEvidence writes the auditor's folder. It has the statements, which are signed lists of the hashes of messages, the
// messages themselves, and the script check.sh. The recordings are verified first, and that verdict is compared with the
// statements, so that the user learns before the auditor does if the check would fail.
func exportEvidence(ctx context.Context, e *env, a *store.Archive, names []string, folder string) error {
	update, end := e.progress("verify")
	// Only trading hours are judged here (OnlyHours), and without the raw copies of single lines, which are never complete
	// (NeedsProof).
	judged, err := verify.Judge(ctx, a, verify.Request{Names: names, Now: e.zone.Now(), NeedsProof: true, OnlyHours: true, Progress: update})
	end()
	if err != nil {
		return err
	}
	// The auditor also gets the raw copies of single lines (WithCopies), and the recordings that count for no verdict, such as
	// those with only heartbeats (WithVoid).
	selection, err := e.findRecordings(a, span.Request{Names: names, WithCopies: true, WithVoid: true})
	if err != nil {
		return err
	}
	var wholeDays []time.Time // the beginnings of the dates that were named without a channel
	for _, day := range selection.Days {
		e.noteAbsence(day.Absence())
		if start, err := time.ParseInLocation(time.DateOnly, day.Date, e.zone.Location); err == nil && day.Channel == "" {
			wholeDays = append(wholeDays, start)
		}
	}
	required, err := evidence.Required(ctx, a, wholeDays) // For such a date, check.sh demands these recordings too.
	if err != nil {
		return err
	}
	refs := slices.Concat(selection.Refs(), required)
	for _, r := range judged.Recordings { // Trading hours may reach beyond their date, and into further recordings.
		refs = append(refs, r.Ref())
	}
	slices.SortFunc(refs, store.Ref.Compare)
	update, end = e.messageProgress("export")
	exported, err := evidence.Export(ctx, a, slices.Compact(refs), evidence.Folder{Name: folder, Files: e.userFiles()}, update)
	end()
	if err != nil {
		return err
	}
	exported.CompareHours(judged.Days, e.zone.Now())                                           // This adds to exported.Notes and exported.Problems.
	_ = e.printResult(exported, func(w io.Writer) { e.printExported(w, exported, selection) }) // Main reports a failed write.
	if err := e.reportProblems(ctx, exported.Notes, exported.Problems); err != nil {
		return err
	}
	return selection.CheckWeekdays()
}

func (e *env) printExported(w io.Writer, x *evidence.Exported, selection span.Selection) {
	printStated(w, x.Recordings, "message")
	if len(x.Report) > 0 { // Statements judge only the dates that have trading hours.
		e.dates.printDays(w, e.zone, x.Report)
	} else {
		e.dates.print(w, "RECORDINGS", func(date string) []any { return []any{len(selection.RefsOn(date))} })
	}
	root := "none" // the root certificate of the timestamp authority, as an argument of check.sh
	if x.IsStamped {
		root = "TSA-ROOT.pem"
	}
	words := []string{"sh check.sh KEY.pub", root, x.Days}
	for _, r := range x.Recordings {
		words = append(words, term.ShellWord(r.Session))
	}
	term.Fprintf(w, "%s has %s. The auditor runs this in it:\n", x.Folder, term.Count(x.Statements, "statement"))
	term.Fprintln(w, "   ", strings.Join(words, " "))
	if slices.ContainsFunc(selection.Days, func(d span.Day) bool { return d.Channel == "" }) {
		term.Fprintln(w, "With each date in place of the names, it also checks that no recording of that day is left out.")
	}
}
