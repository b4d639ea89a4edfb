package cli

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/results"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/verify"
)

// print writes the findings, the hashes, and the verdict as the last line.
func (r verifyReport) print(w io.Writer, zone *time.Location) {
	several := len(r.Recordings) > 1
	for _, f := range r.Notes {
		term.Fprintln(w, "note:", f)
	}
	for _, f := range r.Faults {
		term.Fprintln(w, "fault:", f)
	}
	summary := results.Summarize(r.Recordings)
	period := ""
	for i, v := range r.Recordings {
		if own := describePeriod(v.Period, zone); own != period {
			period = own
			term.Fprintln(w, "period:", period)
		}
		for _, h := range v.HoleList {
			term.Fprintln(w, "missing:", v.Ref(), h)
		}
		if details := results.DescribeContents(r.Recordings[i : i+1]); details != summary {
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
	strangers := results.Clause("not judged, because strangers have sent them", r.Strangers)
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
