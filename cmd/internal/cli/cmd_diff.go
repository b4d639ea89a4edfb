package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// Two sites that record the same feed should hold the same messages. "moldtape diff" checks that. This file resolves the
// names in both archives ("here" and "there") and prints the report; package compare pairs the recordings and compares
// them. If the other site has another name for the recording, the user gives that as the argument OTHER.

type diffCommand struct {
	*env
	With string `name:"with" arg:"ARCHIVE" help:"The archive of the other site: a directory, or s3://BUCKET/PREFIX[/NODE]."`

	theirFiles readFiles // what was read if OTHER is a capture file
}

func newDiffCommand(e *env) command {
	c := &diffCommand{env: e}
	return command{
		use:   "diff RECORDING [OTHER]",
		short: "Compare a recording or a day with that of another site, or two capture files.",
		long: `It names the ranges that only one side has, the messages that differ, and the side that received them earlier.
OTHER is a capture file, or the name in the archive of --with, if that differs.
A date compares only that day, and a range of dates gives one row for each.
The exit code is 0 only if both sides hold the same messages. They may still lack the same ones.`,
		example: "moldtape diff yesterday --with /mnt/chicago/moldtape\nmoldtape diff a.pcap b.pcap",
		groups:  []string{"Flags: with allow-holes", fileGroup},
		flags:   c,
		run:     c.run,
	}
}

func (c *diffCommand) run(ctx context.Context, args []string) error {
	_, _, isOtherFile := importer.CutFile(args[len(args)-1])
	isOtherFile = isOtherFile && len(args) == 2
	if isOtherFile == (c.With != "") {
		return usagef("want either --with ARCHIVE, or a capture file as OTHER")
	}
	// A bucket lists only the needed names. The other site may store the same session in another channel, so they get no CHANNEL/.
	ours := sourceNames{names: args[:1], needed: []string{wordOf(args[0])}}
	if isOtherFile {
		return c.withSource(ctx, sourceNames{names: args[1:]}, func(there *store.Archive, theirs []string) error {
			c.theirFiles = c.files
			c.files = readFiles{}
			defer func() { c.files = c.theirFiles }() // withSource judges the faults of its own files.
			return c.withSource(ctx, ours, func(here *store.Archive, names []string) error {
				return c.diff(ctx, site{Archive: here, names: names}, site{Archive: there, names: theirs})
			})
		})
	}
	return c.withSource(ctx, ours, func(here *store.Archive, names []string) error {
		var theirs []string
		for _, name := range slices.Concat(names, args[1:]) {
			theirs = append(theirs, wordOf(name))
		}
		there, err := bucket.Open(c.With, c.readOptions(theirs))
		if err != nil {
			return errOtherArchive("--with", c.With, err)
		}
		defer there.Close()
		return c.diff(ctx, site{Archive: here, names: names}, site{Archive: there, names: args[1:]})
	})
}

// A site is an archive with the names that the user has given for it.
type site struct {
	*store.Archive
	names []string
	all   []*store.View // its recordings
}

// diffReport is "diff --json". For a date, it has the verdicts of that date at both sites.
type diffReport struct {
	compare.Report
	DaysHere  []*verify.Day `json:"days_here,omitempty"`
	DaysThere []*verify.Day `json:"days_there,omitempty"`
}

// diff compares the sites, and prints the report.
func (c *diffCommand) diff(ctx context.Context, here, there site) error {
	compareAndPrint := c.diffNames
	if len(here.names) == 1 && store.MeansRange(here.names[0]) {
		compareAndPrint = c.diffRange
	}
	outcome, err := compareAndPrint(ctx, here, there)
	if err == nil && outcome != compare.Same {
		return errReported // The report has the reason, so only the exit code is left to set.
	}
	return err
}

func (c *diffCommand) diffNames(ctx context.Context, here, there site) (compare.Outcome, error) {
	report, err := c.compare(ctx, here, there)
	if err != nil {
		return "", err
	}
	ourFiles, theirFiles := strings.Join(c.files.names, " "), strings.Join(c.theirFiles.names, " ")
	ourDir, theirDir := here.Dir(), there.Dir()
	_ = c.printResult(report, func(w io.Writer) { report.print(w, c.zone, cmp.Or(ourFiles, ourDir), cmp.Or(theirFiles, theirDir)) }) // Main reports a failed write.
	return report.Outcome, nil
}

// compare fails with store.ErrNotFound for a date only if neither site has it.
func (c *diffCommand) compare(ctx context.Context, here, there site) (report diffReport, err error) {
	pairs, err := selectPairs(ctx, c.env, here, there)
	if errors.Is(err, compare.ErrItself) {
		return report, usagef("--with %s: %v; want another archive, or another name as OTHER", there.Dir(), err)
	} else if err != nil {
		return report, err
	}
	update, end := c.progress("diff")
	report.Report, err = compare.Diff(ctx, pairs, update)
	end()
	if err != nil {
		return report, err
	}
	for _, r := range report.Recordings {
		c.files.limitSummary(r.Here)
		c.theirFiles.limitSummary(r.There)
	}
	err = c.judgeDays(ctx, &report, here, there)
	return report, err
}

// judgeDays adds the verdicts of the named date at both sites.
func (c *diffCommand) judgeDays(ctx context.Context, report *diffReport, here, there site) (err error) {
	report.DaysHere, err = verify.Days(ctx, here.Archive, c.zone.Now(), here.names)
	if err != nil {
		return err
	}
	c.files.limitDays(report.DaysHere)
	nameThere := slices.Concat(there.names, here.names)[:1] // OTHER if it is given, and else the first name of this site.
	report.DaysThere, err = verify.Days(ctx, there.Archive, c.zone.Now(), nameThere)
	c.theirFiles.limitDays(report.DaysThere)
	return err
}

// selectPairs resolves the names at both sites. One site may lack a date, and without OTHER also any other name.
func selectPairs(ctx context.Context, e *env, ours, theirs site) ([]compare.Pair, error) {
	for _, s := range []*site{&ours, &theirs} {
		all, err := s.Load(store.Query{}) // all recordings
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Dir(), err)
		}
		s.all = all.Views
	}
	hasOther := len(theirs.names) > 0
	if !hasOther {
		theirs.names = ours.names
	}
	here, errHere := selectSite(e, ours, hasOther)
	if errHere == nil && !hasOther && !store.MeansTime(ours.names[0]) { // The name is neither a date nor "latest".
		// Each site numbers the takes (the recordings of one session name) by itself, so SESSION@2 may mean other messages
		// there. Nothing is selected there, and Pairs searches all its recordings for the partner.
		return compare.Pairs(ctx, here, compare.Site{Archive: theirs.Archive, All: theirs.all})
	}
	there, errThere := selectSite(e, theirs, hasOther)
	for _, err := range []error{errHere, errThere} {
		mayLack := !hasOther || store.MeansDate(ours.names[0])
		if err != nil && !(mayLack && errors.Is(err, store.ErrNotFound)) {
			return nil, err
		}
	}
	if errHere != nil && errThere != nil {
		return nil, errors.Join(errHere, errThere)
	}
	return compare.Pairs(ctx, here, there)
}

// selectSite selects the recordings that a verdict on the name would cover. isNamed says that the user has chosen the partners
// with OTHER, so that only selected recordings are paired. After an error, the Site is still usable, and selects nothing.
func selectSite(e *env, a site, isNamed bool) (compare.Site, error) {
	selection, err := e.findRecordings(a.Archive, span.Request{Names: a.names})
	if err != nil {
		return compare.Site{Archive: a.Archive, All: a.all, IsNamed: isNamed}, fmt.Errorf("%s: %w", a.Dir(), err)
	}
	all := store.Recordings{Views: a.all}
	all.Add(selection.Considered.Views...) // A take may have begun since the archive was loaded.
	spans, err := span.Of(selection, span.Limits{}, span.Apart)
	return compare.Site{Archive: a.Archive, All: all.Views, Selected: selection.Views, Spans: spans, IsNamed: isNamed}, err
}

// print writes a paragraph for each pair. The last line begins with the outcome of all.
func (report diffReport) print(w io.Writer, zone term.Zone, here, there string) {
	outcomes := map[compare.Outcome]int{}
	verdicts := slices.Concat(printDayLines(w, zone, "here: ", report.DaysHere), printDayLines(w, zone, "there: ", report.DaysThere))
	for _, r := range report.Recordings {
		if len(verdicts) > 0 { // Something was printed before.
			term.Fprintln(w)
		}
		sides := slices.Concat(printSide(w, "here", here, r.Here, report.DaysHere), printSide(w, "there", there, r.There, report.DaysThere))
		verdicts = append(verdicts, sides...)
		printFindings(w, r)
		term.Fprintf(w, "%s: %s\n", r.Outcome, describeResult(r, sides))
		outcomes[r.Outcome]++
	}
	if n := len(report.Recordings); n != 1 || len(report.DaysHere) > 1 {
		term.Fprintf(w, "\n%s: %s, %d same, %d different, %d unknown; the worst verdict is %s\n", report.Outcome, term.Count(n, "recording"),
			outcomes[compare.Same], outcomes[compare.Differs], outcomes[compare.Unknown], store.Worst(verdicts...))
	}
}

// printSide describes the recording of a side, and returns its verdict if there is one. For a date, that is the verdict of the date.
func printSide(w io.Writer, side, archive string, s *store.Summary, days []*verify.Day) []store.Verdict {
	if s == nil {
		term.Fprintf(w, "%s: %s has no matching recording\n", side, archive)
		return nil
	}
	contents := explain.Contents([]verify.Recording{{Summary: *s}})
	if i := slices.IndexFunc(days, func(d *verify.Day) bool { return d.Channel == s.Channel && d.Verdict != "" }); i >= 0 {
		term.Fprintf(w, "%s: %v in %s has, on all its days: %s\n", side, s.Ref(), archive, contents)
		return []store.Verdict{days[i].Verdict}
	}
	term.Fprintf(w, "%s: %v in %s is %s: %s\n", side, s.Ref(), archive, s.Verdict, contents)
	return []store.Verdict{s.Verdict}
}

func printFindings(w io.Writer, r compare.Result) {
	printSpans(w, "only here", r.OnlyHere)
	printSpans(w, "only there", r.OnlyThere)
	printSpans(w, "both lack", r.Neither)
	printSpans(w, "differs", r.Different)
	if d := r.First; d != nil {
		term.Fprintf(w, "first difference: message %d, from byte %d on\n", d.Seq, d.Offset)
		term.Fprintf(w, "  here:  %s (the message has %s)\n", cmp.Or(d.Here.Hex, "nothing"), term.Count(d.Here.Length, "byte"))
		term.Fprintf(w, "  there: %s (the message has %s)\n", cmp.Or(d.There.Hex, "nothing"), term.Count(d.There.Length, "byte"))
	}
	if r.Lead != nil { // Some equal messages have a measured arrival time at both sites.
		printLead(w, *r.Lead, r.Equal)
	} else if r.Equal > 0 {
		term.Fprintln(w, "time: no equal message has a time that each side has measured itself")
	}
	if r.SharedSegments > 0 {
		term.Fprintf(w, "note: the sides share %s, so one is a copy of the other, at least in part\n", term.Count(r.SharedSegments, "segment"))
	}
}

func printSpans(w io.Writer, label string, spans compare.Spans) {
	for _, s := range spans.List {
		var reasons []string
		if s.Here != "" {
			reasons = append(reasons, "here: "+string(s.Here))
		}
		if s.There != "" {
			reasons = append(reasons, "there: "+string(s.There))
		}
		line := fmt.Sprintf("%s: %d..%d (%s)", label, s.FirstSeq, s.LastSeq, strings.Join(reasons, ", "))
		term.Fprintln(w, strings.TrimSuffix(line, " ()"))
	}
	if rest := spans.Ranges - uint64(len(spans.List)); rest > 0 {
		term.Fprintf(w, "%s: %s\n", label, term.Count(rest, "more range"))
	}
}

// printLead says how much earlier one site has received the messages. It takes the view of the site that was earlier in the
// median.
func printLead(w io.Writer, l compare.Lead, equal uint64) {
	side := "here"
	leads := []float64{l.Median, l.P99, l.P1}
	if l.Median < 0 {
		side = "there"
		leads = []float64{-l.Median, -l.P1, -l.P99} // Negating the values swaps the percentiles.
	}
	exact := func(seconds float64) time.Duration { return time.Duration(math.Round(seconds * 1e9)) }
	share := func(n uint64) float64 { return math.Floor(1000*float64(n)/float64(l.Messages)) / 10 } // percent, rounded down to a tenth
	term.Fprintf(w, "time: earlier %s by %v (median), %v (p99), %v (p1)\n", side, exact(leads[0]), exact(leads[1]), exact(leads[2]))
	term.Fprintf(w, "time: %.1f %% arrived earlier here and %.1f %% there; %s of %s have measured times\n",
		share(l.EarlierHere), share(l.EarlierThere), term.Comma(l.Messages), term.Count(equal, "equal message"))
}

// describeResult also names what both sides lack, so that "same" does not read as "complete".
// verdicts has that of this site, and then that of the other.
func describeResult(r compare.Result, verdicts []store.Verdict) string {
	const advice = "; if it has another name at the other site, add that as OTHER"
	if r.There == nil {
		return fmt.Sprintf("%v is only here%s", r.Here.Ref(), advice)
	} else if r.Here == nil {
		return fmt.Sprintf("%v is only there%s", r.There.Ref(), advice)
	}
	counts := explain.Counted(r.Equal, "equal message", "")
	counts += explain.Counted(r.Different.Messages, "different message", "")
	counts += explain.Counted(r.OnlyHere.Messages, "message", " only here")
	counts += explain.Counted(r.OnlyThere.Messages, "message", " only there")
	counts += explain.Counted(r.Neither.Messages, "message", " that both lack")
	parts := strings.Split(counts, "; ")[1:] // Counted begins each count with "; ", and omits a count of 0.
	parts = append(parts, r.Doubts...)
	if r.Here.Unsequenced+r.There.Unsequenced > 0 {
		parts = append(parts, "unsequenced packets are not compared")
	}
	return fmt.Sprintf("%s; the verdict is %s here and %s there", strings.Join(parts, "; "), verdicts[0], verdicts[1])
}
