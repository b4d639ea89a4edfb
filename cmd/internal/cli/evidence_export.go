package cli

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
)

func (e *env) evidenceExportCommand() command {
	var f struct {
		Output string `name:"output" arg:"DIR" help:"Write into this new or empty folder."`
	}
	return command{
		use:   "export RECORDING... -o DIR",
		short: "Write a folder that an auditor checks with ssh-keygen, openssl and sha256sum.",
		long: `It holds the listed messages and times of these recordings, all statements, README.txt and check.sh.
A date selects every recording that has a part of that day. It prints the auditor's command.
The exit code is 1 if that would fail, or would show less than the archive knows.`,
		example: "moldtape evidence export 2026-12-23 -o for-the-auditor\nmoldtape evidence export itch/DAY1 itch/DAY2 -o case-17",
		groups:  []string{"Flags: output"},
		flags:   &f,
		run: func(ctx context.Context, names []string) error {
			if f.Output == "" || f.Output == "-" {
				return usagef("-o: want the name of a folder")
			}
			return e.withArchive(func(a *store.Archive) error { return e.exportEvidence(ctx, a, names, f.Output) })
		},
	}
}

func (e *env) exportEvidence(ctx context.Context, a *store.Archive, names []string, folder string) error {
	refs, err := e.selectEvidence(ctx, a, names)
	if err != nil {
		return err
	}
	e.noteSelected(a, names, refs...)
	if _, _, err := e.noteAbsent(a, names); err != nil {
		return err
	}
	update, end := e.messageProgress("export")
	exported, err := evidence.Export(ctx, a, refs, folder, update)
	end()
	if err != nil {
		return err
	}
	if err := e.printResult(exported, func(w io.Writer) { printExported(w, exported, names) }); err != nil {
		return err
	}
	return e.reportProblems(ctx, exported.Notes, exported.Problems)
}

// isWholeDay reports whether a name means a day of all channels.
func isWholeDay(name string) bool { return when.MeansDay(name) && !strings.Contains(name, "/") }

// selectEvidence adds to a whole day what the auditor's check requires for it.
func (e *env) selectEvidence(ctx context.Context, a *store.Archive, names []string) ([]store.Ref, error) {
	refs, err := when.SelectDays(a, e.zone.Now(), names...)
	if err != nil {
		return nil, err
	}
	var days []time.Time
	for _, name := range names {
		date, err := when.DayOf(a, e.zone.Now(), name)
		if err != nil {
			return nil, err
		}
		if day, err := time.ParseInLocation(time.DateOnly, date, e.zone.Location); err == nil && isWholeDay(name) {
			days = append(days, day)
		}
	}
	required, err := evidence.Required(ctx, a, days)
	refs = append(refs, required...)
	slices.SortFunc(refs, store.Ref.Compare)
	return slices.Compact(refs), err
}

func printExported(w io.Writer, x *evidence.Exported, names []string) {
	printStated(w, x.Recordings, "message")
	root := "none"
	if x.IsStamped {
		root = "TSA-ROOT.pem"
	}
	words := []string{"sh check.sh KEY.pub", root, x.Days}
	for _, r := range x.Recordings {
		words = append(words, quoteForShell(r.Session))
	}
	term.Fprintf(w, "%s has %s. The auditor runs this in it:\n", x.Folder, term.Count(x.Statements, "statement"))
	term.Fprintln(w, "   ", strings.Join(words, " "))
	if slices.ContainsFunc(names, isWholeDay) {
		term.Fprintln(w, "With the date in place of the names, it also checks that no recording of that day is left out.")
	}
}

var plainWord = regexp.MustCompile(`^[\w./@:%-]+$`)

// quoteForShell protects a name that the sender of a feed has chosen.
func quoteForShell(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
