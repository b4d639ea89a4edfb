package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// verifyCommand prints the verdict of recordings or dates. Package verify reads every message and judges. The command turns
// the flags into its request, adds hashes and the problems of lines, and sets the exit code.
//
// A hole is a range of missing messages, and a doubt is a place where the sender may have restarted unnoticed. A verdict is
// "sound" if it is complete or intact. A span is the selected part of one recording.
type verifyCommand struct {
	*env
	FromTime span.Time    `name:"from-time" help:"Judge only the period from this time: 09:30, 'yesterday 09:30' or RFC 3339."`
	ToTime   span.End     `name:"to-time" help:"Judge only the period before this time, or a length such as +5s."`
	Hash     bool         `name:"hash" help:"Also print the SHA-256 of each range without a hole. It is that of its export as .bin."`
	FromSeq  moldcast.Seq `name:"from-seq" help:"Begin the hash with this sequence number."`
	ToSeq    moldcast.Seq `name:"to-seq" help:"End the hash with this sequence number."`
	Strict   bool         `name:"strict" help:"Exit with 1 unless the verdict is complete, or the day had no trading."`
}

func newVerifyCommand(e *env) command {
	c := &verifyCommand{env: e}
	return command{
		use:   "verify [RECORDING...]",
		short: "Check that recordings or capture files are complete and undamaged.",
		long: `It reads every message. The last line begins with the verdict, and says what stands in the way.
"complete" is proved. "intact" has no known fault, but may be only a part. Both give exit code 0.
"unverified" may mix two takes or lack a part of the hours, and "incomplete" has a loss or a fault.
Both give exit code 1.
A date gives one row for each channel, and fails for a loss at any time of day.
A range, such as 2026-07 or 2026-07-01..2026-07-15, gives one row for each date.
With the key hours, packets must cover them.`,
		example: "moldtape verify yesterday --strict\nmoldtape verify nyse/yesterday --strict --from-time 09:30 --to-time 16:00",
		groups:  []string{"The verdict: strict from-time to-time", "Hashes: hash from-seq to-seq", fileGroup},
		flags:   c,
		run:     c.run,
	}
}

// verifyReport is "verify --json".
type verifyReport struct {
	verify.Report
	Hashes []verifyHash   `json:"hashes,omitempty"`
	Lines  []health.Group `json:"line_problems,omitempty"` // dead or lossy lines; they do not change the verdict
	Unread []string       `json:"unread,omitempty"`        // what may be a feed in the capture files, and was not read

	dates        rangeDates
	archiveFlags string // for the commands that it recommends
	isOfArchive  bool   // false for capture files, which get no advice to repair them
}

type verifyHash struct {
	Session  string       `json:"session"`
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Hash     string       `json:"hash"`
}

func (c *verifyCommand) ranges() RangeFlags {
	return RangeFlags{FromSeq: c.FromSeq, ToSeq: c.ToSeq, FromTime: c.FromTime, ToTime: c.ToTime}
}

func (c *verifyCommand) hasSeqs() bool { return c.FromSeq != 0 || c.ToSeq != 0 }

func (c *verifyCommand) run(ctx context.Context, names []string) error {
	if c.hasSeqs() && !c.Hash {
		return usagef("--from-seq and --to-seq: want --hash with them; the check itself reads everything")
	}
	if err := (RangeFlags{FromSeq: c.FromSeq, ToSeq: c.ToSeq}).check(); err != nil {
		return err
	}
	request := verify.Request{Now: c.zone.Now(), NeedsProof: c.Strict}
	if c.ranges().hasTimes() {
		// A recording has only one period, even if it spans several dates.
		isOfOtherDate := func(name string) bool { return store.DateIn(name) != store.DateIn(names[0]) || store.MeansRange(name) }
		if slices.ContainsFunc(names, isOfOtherDate) {
			return usagef("--from-time, --to-time: want the same date in all names, or in none; the key hours gives each date of a range its period")
		}
		request.Period = c.periodOf
	}
	c.checksLogs = true // A bucket must read its audit logs anew, because its cache would hide their damage.
	source := sourceNames{names: names, needed: names, showsStorage: c.json}
	return c.withSource(ctx, source, func(a *store.Archive, names []string) error {
		request.Names = names
		return c.verify(ctx, a, request)
	})
}

// judge returns the verdict on what withSource has opened. If that is capture files, their unread parts count too.
func (e *env) judge(ctx context.Context, a *store.Archive, request verify.Request) (verifyReport, error) {
	for _, f := range e.files.faults {
		request.Faults = append(request.Faults, store.Fault{File: cmp.Or(f.File, e.files.names[0]), Problem: f.Reason})
	}
	judged, err := verify.Judge(ctx, a, request)
	if err != nil {
		return verifyReport{}, err
	}
	e.files.limitDays(judged.Days)
	r := verifyReport{Report: judged, Lines: capture.LinesOfDays(judged.Days), Unread: e.files.unread, isOfArchive: len(e.files.names) == 0}
	if len(r.Unread) > 0 {
		r.MarkPartial() // A feed in the files may be unchecked, so the verdict is at best intact.
	}
	return r, nil
}

func (c *verifyCommand) verify(ctx context.Context, a *store.Archive, request verify.Request) error {
	var selection span.Selection
	request.Selected = func(s span.Selection) {
		selection = s
		if len(request.Names) == 0 { // All recordings are judged, and the selection lists none.
			c.noteZonesOfArchive(a, "")
		}
		c.noteSelected(request.Names, s)
	}
	var endBar func()
	request.Progress, endBar = c.progress("verify")
	r, err := c.judge(ctx, a, request)
	endBar()
	if err != nil {
		return err
	}
	r.archiveFlags = c.archiveFlags()
	r.dates = c.dates
	for _, absent := range r.Absences {
		c.noteAbsence(absent)
	}
	for _, recording := range r.Recordings {
		if recording.Messages == 0 {
			c.noteEmpty(c.ranges(), recording.View(), byArrival) // The typed times may have meant the venue's clock.
		}
	}
	if c.Hash {
		spans, err := c.spansToHash(selection, r.Report)
		if err != nil {
			return err
		}
		update, end := term.Bar(c.stderr, "hash")
		err = r.addHashes(ctx, c.env, spans, update)
		end()
		if err != nil {
			return err
		}
	}
	_ = c.printResult(r, func(w io.Writer) { r.print(w, c.zone, c.ranges().hasTimes()) }) // Main reports a failed write.
	// IsClosed means that no channel has traded on that day.
	failsStrict := c.Strict && !r.Complete && !r.IsClosed
	switch {
	case c.hasSeqs() && len(r.Hashes) == 0:
		return fmt.Errorf("--from-seq, --to-seq: no message of %v is stored", c.ranges().numbers())
	case !r.Verdict.Sound(), failsStrict:
		return errReported
	case c.Strict && slices.ContainsFunc(selection.Days, func(d span.Day) bool { return d.IsStale }):
		return errors.New("--strict: yesterday means an older day, because a later weekday has no recording; " +
			"give each channel its hours and holidays, or name the date")
	}
	return selection.CheckWeekdays()
}

// spansToHash returns the messages that --hash covers. They are those that export selects for the same names and numbers,
// so that the hash equals that of the exported file.
func (c *verifyCommand) spansToHash(selection span.Selection, judged verify.Report) ([]span.Span, error) {
	named := selection.Refs()
	selection.Views = nil
	for _, recording := range judged.Recordings {
		// The verdict may also have used a recording of another day, to show that nothing is missing at the border of the
		// period. Export would not select that one.
		if named == nil || slices.Contains(named, recording.Ref()) {
			selection.Views = append(selection.Views, recording.View())
		}
	}
	selection.Views = slices.Compact(selection.Views)
	return span.Of(selection, span.Limits{FromSeq: c.FromSeq, ToSeq: c.ToSeq}, span.Apart)
}

func (r *verifyReport) addHashes(ctx context.Context, e *env, spans []span.Span, progress func(done, total uint64)) error {
	var done, total uint64
	for _, s := range spans {
		if err := inspect.NoteMisplaced(s, e.notef); err != nil {
			return err
		}
		total += moldcast.CountIn(s.View.Coverage(), s.Seqs)
	}
	count := func(messages uint64) {
		done += messages
		progress(done, total)
	}
	for _, s := range spans {
		hashes, err := compare.Hashes(ctx, s.View, s.Seqs, count)
		if err != nil {
			return err
		}
		for _, h := range hashes {
			r.Hashes = append(r.Hashes, verifyHash{s.String(), h.Range.First, h.Range.Next - 1, hex.EncodeToString(h.Hash[:])})
		}
	}
	return nil
}

// periodOf returns the period that --from-time and --to-time mean for one recording. It gives a time such as 09:30 its date.
func (c *verifyCommand) periodOf(v *store.View, day hours.Day) (p verify.Period, err error) {
	p.From, p.To, err = span.Limits(c.ranges()).Period(v, day, c.zone.Now())
	return p, err
}

// print writes the table of the days, the findings, the hashes, and the verdict as the last line.
// hasTypedPeriod says that the user has given --from-time or --to-time.
func (r verifyReport) print(w io.Writer, zone term.Zone, hasTypedPeriod bool) {
	several := len(r.Recordings) > 1
	r.dates.printDays(w, zone, r.Days)
	noteLines(w, r.Lines)
	printEach(w, "note: %v", r.Notes)
	printEach(w, "fault: %v", r.Faults)
	summarize, detail := r.wording()
	summary := summarize(r.Recordings)
	period := ""
	isInTable := len(r.Days) > 0 && !hasTypedPeriod // The table of the days then has the periods and the verdicts.
	for i, v := range r.Recordings {
		if isInTable {
			printLosses(w, zone, v)
			continue
		}
		if own := describePeriod(v.Period, zone.Location); own != period {
			period = own
			term.Fprintln(w, "period:", period)
		}
		printLosses(w, zone, v)
		for _, o := range v.Blind { // the parts of the period that no packets cover
			term.Fprintf(w, "doubt: %v: %s, and nothing shows what was sent then\n", v.Ref(), o.Describe(zone.Location))
		}
		if details := detail(r.Recordings[i : i+1]); details != summary { // The last line has the summary, so an equal text is omitted.
			term.Fprintf(w, "%v: %s: %s\n", v.Ref(), v.Verdict, details)
		}
	}
	for _, h := range r.Hashes {
		if several {
			term.Fprintf(w, "%s ", h.Session)
		}
		term.Fprintf(w, "%d..%d %s\n", h.FirstSeq, h.LastSeq, h.Hash)
	}
	if r.Statements != nil {
		term.Fprintln(w, describeStatements(r.Statements, zone.Location))
	}
	adviseOnDays(w, r.Days, r.archiveFlags)
	if i := slices.IndexFunc(r.Recordings, needsSource); i >= 0 && r.isOfArchive {
		name := r.Recordings[i].Ref().String()
		if len(r.dates) > 0 {
			name = r.dates[0] + ".." + r.dates[len(r.dates)-1]
		} else if len(r.Days) > 0 {
			name = r.Days[0].Date
		}
		term.Fprintf(w, "next: moldtape repair %v%s --from SUPPLIER, which is a request server (HOST:PORT), another node (tcp://HOST:PORT) or its archive\n", term.ShellWord(name), r.archiveFlags)
	}
	term.Fprintf(w, "%s: %s\n", r.Verdict, r.conclusion())
}

// wording returns the functions that describe all recordings in the last line, and one of them in its own line.
func (r verifyReport) wording() (summarize, detail func([]verify.Recording) string) {
	if !r.isOfArchive && r.Verdict == store.Intact {
		return explain.IntactFiles, explain.IntactFiles
	}
	return explain.Summary, explain.Contents
}

// conclusion returns what follows the verdict in the last line.
func (r verifyReport) conclusion() string {
	summarize, _ := r.wording()
	faults := explain.Counted(uint64(len(r.Faults)), "fault", "")
	if r.NeedsRepair() && r.isOfArchive {
		faults += " to fix with `moldtape repair`"
	}
	notJudged := explain.FullClause("not judged, because their sender is unknown", r.FromUnknownSenders)
	notJudged += explain.FullClause("not judged, because they mix or repeat takes that other recordings hold", r.Redundant)
	notJudged += explain.FullClause("not judged, because a user has deleted them", r.Deleted)
	notJudged += unreadClause(r.Unread)
	return summarize(r.Recordings) + explain.OfDays(r.Days) + faults + notJudged
}

// printLosses lists the holes of a recording, its first possible restart, and the outages that explain them.
func printLosses(w io.Writer, zone term.Zone, r verify.Recording) {
	for _, h := range r.HoleList {
		from, to := holeTimes(zone, h)
		term.Fprintf(w, "hole: %v %v from %s to %s (%v)\n", r.Ref(), h, from, to, zone)
	}
	if i := slices.IndexFunc(r.Doubts, moldcast.Doubt.IsOpenDiscontinuity); i >= 0 {
		term.Fprintf(w, "doubt: %v: %s\n", r.Ref(), r.Doubts[i].ExplainDiscontinuity())
	}
	for _, o := range r.Outages {
		term.Fprintf(w, "cause: %v: %s\n", r.Ref(), o.Describe(zone.Location))
	}
}

// holeTimes returns the times of the messages next to a hole, or "-" if there is none.
func holeTimes(zone term.Zone, h moldcast.Hole) (from, to string) {
	return zone.Exact(h.Before.TimeOrNil()), zone.Exact(h.After.TimeOrNil())
}

func describeStatements(s *verify.Statements, zone *time.Location) string {
	stamp := "no timestamp"
	if !s.Stamped.IsZero() {
		stamp = "last stamped " + s.Stamped.In(zone).Format("2006-01-02 15:04:05 MST")
		if s.Unstamped > 0 {
			stamp += ", but no timestamp for " + term.Count(s.Unstamped, "later statement")
		}
	}
	return fmt.Sprintf("statements %d..%d: their hashes match for %s; %s; key %s", s.First, s.Last, term.Count(s.Messages, "message"), stamp, s.Key)
}

// needsSource reports whether a recording has a hole or a doubt that a repair from another supplier could settle.
func needsSource(r verify.Recording) bool {
	isOpen := func(d moldcast.Doubt) bool { return d.State == moldcast.Open }
	return len(r.HoleList)+len(r.Blind) > 0 || slices.ContainsFunc(r.Doubts, isOpen)
}

// describePeriod shows which day and zone the typed times have got.
func describePeriod(p *verify.Period, zone *time.Location) string {
	if p == nil {
		return ""
	}
	return "from " + betweenTimes(p.From, p.To, func(t time.Time) string { return t.In(zone).Format("2006-01-02 15:04:05.999999999 MST") })
}
