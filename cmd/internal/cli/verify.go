package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/verify"
)

type verifyCommand struct {
	*env
	FromTime when.Time    `name:"from-time" help:"Judge only the period from this time: 09:30, 'yesterday 09:30' or RFC 3339."`
	ToTime   when.Time    `name:"to-time" help:"Judge only the period before this time."`
	Hash     bool         `name:"hash" help:"Also print the SHA-256 of each range without a hole. It is that of its export as .bin."`
	FromSeq  moldcast.Seq `name:"from-seq" help:"Begin the hash with this sequence number."`
	ToSeq    moldcast.Seq `name:"to-seq" help:"End the hash with this sequence number."`
	Strict   bool         `name:"strict" help:"Exit with 1 unless the verdict is complete."`
}

func newVerifyCommand(e *env) command {
	c := &verifyCommand{env: e}
	return command{
		use:   "verify [RECORDING...]",
		short: "Check that recordings are complete and undamaged.",
		long: `It reads every message. The last line begins with the verdict, and says what stands in the way.
"complete" is proved. "intact" has no known fault, but is not proved whole. Both give exit code 0.
"unverified" may mix two takes, and "incomplete" has a loss or a fault. Both give exit code 1.`,
		example: "moldtape verify yesterday --strict\nmoldtape verify nyse/yesterday --strict --from-time 09:30 --to-time 16:00",
		groups:  []string{"The verdict: strict from-time to-time", "Hashes: hash from-seq to-seq"},
		flags:   c,
		run: func(ctx context.Context, args []string) error {
			if !c.Hash && c.FromSeq+c.ToSeq != 0 {
				return usagef("--from-seq and --to-seq: want --hash with them; the check itself reads everything")
			}
			if err := (RangeFlags{FromSeq: c.FromSeq, ToSeq: c.ToSeq}).check(); err != nil {
				return err
			}
			return c.withNamed(args, func(a *store.Archive) error { return c.verify(ctx, a, args) })
		},
	}
}

// verifyReport is "verify --json".
type verifyReport struct {
	verify.Report
	Hashes []verifyHash `json:"hashes,omitempty"`
}

type verifyHash struct {
	Session  string       `json:"session"`
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Hash     string       `json:"hash"`
}

func (c *verifyCommand) verify(ctx context.Context, a *store.Archive, names []string) error {
	var r verifyReport
	var err error
	r.Report, err = c.runVerify(ctx, a, names)
	for _, recording := range r.Recordings {
		if err == nil && recording.Period != nil && recording.Messages == 0 {
			noteEmpty(c.env, RangeFlags{FromTime: c.FromTime, ToTime: c.ToTime}, a.Loaded(recording.Ref()), byArrival)
		}
	}
	within := moldcast.Range{First: max(c.FromSeq, 1), Next: cmp.Or(c.ToSeq, math.MaxUint64-1) + 1}
	if err == nil && c.Hash {
		update, end := term.Bar(c.stderr, "hash")
		err = r.addHashes(ctx, a, within, update)
		end()
	}
	if err == nil {
		err = c.printResult(r, func(w io.Writer) { r.print(w, c.zone.Now().Location()) })
	}
	switch {
	case err != nil:
		return err
	case len(r.Hashes) == 0 && (c.FromSeq != 0 || c.ToSeq != 0):
		return fmt.Errorf("--from-seq, --to-seq: no message of %v is stored", within)
	case !r.Verdict.Sound(), c.Strict && !r.Complete:
		return errReported
	}
	return nil
}

func (r *verifyReport) addHashes(ctx context.Context, a *store.Archive, within moldcast.Range, progress func(done, total uint64)) error {
	var done, total uint64
	for _, recording := range r.Recordings {
		total += min(recording.Messages, a.Loaded(recording.Ref()).Extent().Intersect(within).Len())
	}
	count := func(messages uint64) {
		done += messages
		progress(done, total)
	}
	for _, recording := range r.Recordings {
		// Archive.View would add messages that arrived after the verdict.
		hashes, err := compare.Hashes(ctx, a.Loaded(recording.Ref()), within, count)
		if err != nil {
			return err
		}
		for _, h := range hashes {
			r.Hashes = append(r.Hashes, verifyHash{recording.Ref().String(), h.Range.First, h.Range.Next - 1, hex.EncodeToString(h.Hash[:])})
		}
	}
	return nil
}

// runVerify verifies the recordings and the period that the arguments select.
func (c *verifyCommand) runVerify(ctx context.Context, a *store.Archive, names []string) (r verify.Report, err error) {
	hasPeriod := c.FromTime.IsSet() || c.ToTime.IsSet()
	choose := when.SelectWithCopies
	hasPeriodOnDate := hasPeriod && len(names) > 0 && when.DateIn(names[0]) != ""
	if c.Strict || hasPeriodOnDate {
		choose = when.SelectWholeDays // The copy of a line is raw, so it is never complete.
	}
	refs, err := choose(a, c.zone.Now(), names...)
	if err != nil {
		return r, err
	}
	c.noteSelected(a, names, refs...)
	strangers, uncovered, err := noteAbsent(c.env, a, names)
	if err != nil {
		return r, err
	}
	var periods map[store.Ref]verify.Period
	if hasPeriod {
		f, err := RangeFlags{FromTime: c.FromTime, ToTime: c.ToTime}.onDayOf(names)
		if err != nil {
			return r, err
		}
		periods, err = c.periodsOf(a, names, refs, f)
		if err != nil {
			return r, err
		}
		refs = slices.SortedFunc(maps.Keys(periods), store.Ref.Compare)
	}
	update, end := c.progress("verify")
	defer end()
	r, err = verify.Run(ctx, a, refs, update)
	if err != nil {
		return r, err
	}
	if len(names) == 0 || slices.ContainsFunc(names, when.MeansDay) {
		r.CountVanished()
	}
	r.Strangers = strangers
	r.Uncovered = uncovered
	if len(names) == 0 {
		r.LeaveOutStrangers()
	}
	if !hasPeriod {
		return r, nil
	}
	return r, r.Narrow(ctx, a, periods, len(names) == 0)
}

// periodsOf returns the period of each recording that has a part in it, or may have lost one.
// If no recording of a channel has a part, one is kept, because that period is not complete.
func (c *verifyCommand) periodsOf(a *store.Archive, names []string, refs []store.Ref, f RangeFlags) (map[store.Ref]verify.Period, error) {
	if err := a.TakeInventory(refs...); err != nil {
		return nil, err
	}
	// With "yesterday", the times of a recording from the day before must not mean that day.
	spanning, err := when.Spanning(a, c.zone.Now(), names...)
	if err != nil {
		return nil, err
	}
	channels := map[string][]store.Info{}
	for _, v := range a.Views() {
		if len(refs) == 0 || slices.Contains(refs, v.Ref()) {
			info := v.Info()
			key := fmt.Sprint(info.Channel, " ", info.Stranger) // A stranger covers no period of the venue.
			channels[key] = append(channels[key], info)
		}
	}
	periods := map[store.Ref]verify.Period{}
	for _, infos := range channels {
		isJudged := map[verify.Period]bool{} // A time of day gives each day its own period.
		for _, info := range slices.Backward(infos) {
			p, err := c.periodOf(a.Loaded(info.Ref()), f.onDay(spanning[info.Ref()]))
			if err != nil {
				return nil, err
			}
			hasOther := isJudged[p] || slices.ContainsFunc(infos, p.Overlaps)
			isJudged[p] = true
			p.IsOptional = hasOther && !p.Overlaps(info)
			if !p.IsOptional || !info.Verdict.Sound() {
				periods[info.Ref()] = p
			}
		}
	}
	return periods, nil
}

// onDayOf makes the period begin on the date that the names select. A recording may span a week.
func (f RangeFlags) onDayOf(names []string) (RangeFlags, error) {
	if len(names) == 0 {
		return f, nil
	}
	date := when.DateIn(names[0])
	if slices.ContainsFunc(names, func(name string) bool { return when.DateIn(name) != date }) {
		return f, usagef("--from-time, --to-time: want the same date in all names, or in none")
	}
	return f.onDay(date), nil
}

// onDay makes the period begin on a date, unless that is "" or the period has one.
func (f RangeFlags) onDay(date string) RangeFlags {
	if f.FromTime.IsSet() {
		f.FromTime = f.FromTime.OnDay(date)
	} else {
		f.ToTime = f.ToTime.OnDay(date)
	}
	return f
}

// periodOf resolves the times of day within a recording. The end follows the beginning.
func (c *verifyCommand) periodOf(v *store.View, f RangeFlags) (p verify.Period, err error) {
	now := c.zone.Now()
	first, last := now, now
	if info := v.Info(); info.Messages > 0 {
		first, last = replay.Span(v, v.Extent())
	} else if info.FirstTime != nil {
		first, last = *info.FirstTime, *info.LastTime
	}
	if leading := cmp.Or(f.FromTime, f.ToTime); leading.Repeats(first, last, now) {
		return p, usagef("%v occurs on several days of %v; want a date, as in 'yesterday %[1]v'", leading, v.Ref())
	}
	if !f.FromTime.IsSet() {
		return verify.Period{To: f.ToTime.Until(first, last, now)}, nil
	}
	p.From = f.FromTime.From(first, last, now)
	if f.ToTime.IsSet() {
		p.To = f.ToTime.Next(p.From, now)
	}
	if f.ToTime.IsSet() && !p.To.After(p.From) {
		return p, usagef("--to-time %v: want a time after --from-time %v", f.ToTime, f.FromTime)
	}
	return p, nil
}

// print writes the findings, the hashes, and the verdict as the last line.
func (r verifyReport) print(w io.Writer, zone *time.Location) {
	several := len(r.Recordings) > 1
	for _, f := range r.Notes {
		term.Fprintln(w, "note:", f)
	}
	for _, f := range r.Faults {
		term.Fprintln(w, "fault:", f)
	}
	summary := summarize(r.Recordings)
	period := ""
	for i, v := range r.Recordings {
		if own := describePeriod(v.Period, zone); own != period {
			period = own
			term.Fprintln(w, "period:", period)
		}
		for _, h := range v.HoleList {
			term.Fprintln(w, "missing:", v.Ref(), h)
		}
		if details := describeContents(r.Recordings[i : i+1]); details != summary {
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
		term.Fprintln(w, describeStatements(r.Statements, zone))
	}
	if i := slices.IndexFunc(r.Recordings, needsSource); i >= 0 {
		term.Fprintf(w, "next: moldtape repair %v --from SOURCE, with a request server or the archive of another node\n", r.Recordings[i].Ref())
	}
	faults := ""
	if len(r.Faults) > 0 {
		faults = "; " + term.Count(len(r.Faults), "fault")
	}
	if r.NeedsRepair() {
		faults += " to fix with `moldtape repair`"
	}
	strangers := fullClause("not judged, because strangers have sent them", r.Strangers)
	term.Fprintf(w, "%s: %s%s%s\n", r.Verdict, summary, faults, strangers)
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

func needsSource(r verify.Recording) bool {
	isOpen := func(d moldcast.Doubt) bool { return d.State == moldcast.Open }
	return len(r.HoleList) > 0 || slices.ContainsFunc(r.Doubts, isOpen)
}

// describePeriod shows which day and zone the typed times have got.
func describePeriod(p *verify.Period, zone *time.Location) string {
	if p == nil {
		return ""
	}
	describe := func(t time.Time, open string) string {
		if t.IsZero() {
			return open
		}
		return t.In(zone).Format("2006-01-02 15:04:05.999999999 MST")
	}
	return fmt.Sprintf("from %s to %s", describe(p.From, "the beginning"), describe(p.To, "the end"))
}
