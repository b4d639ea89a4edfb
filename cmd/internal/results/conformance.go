package results

import (
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/conformance"
)

// PrintScenarios lists the scenarios of conformance.
func PrintScenarios(w io.Writer) {
	t := term.NewTable(w)
	for _, s := range conformance.Scenarios() {
		t.Row(s.Name, s.Fault)
	}
	t.Flush()
}

// PrintSample says which messages the scenarios use.
func PrintSample(w io.Writer, r *conformance.Report) {
	term.Fprintf(w, "Testing with %s of %s, session %v, from number %d.\n", term.Count(r.Messages, "message"), r.Feed, r.Session, r.FirstSeq)
}

// PrintScenario writes a line that begins with the verdict, and indented details.
func PrintScenario(w io.Writer, r *conformance.Result) {
	switch r.Verdict {
	case conformance.Fail:
		term.Fprintf(w, "%s %s: %s.\n", strings.ToUpper(string(r.Verdict)), r.Name, r.Reason)
	case conformance.Skip:
		term.Fprintf(w, "%s %s: %s.\n", r.Verdict, r.Name, r.Reason)
	default:
		term.Fprintf(w, "%s %s (%.1f s, %s)\n", r.Verdict, r.Name, r.Seconds, term.Count(r.Requests, "request"))
	}
	for _, line := range r.Lines() {
		term.Fprintf(w, "     %s\n", line)
	}
}

// PrintConformance writes the totals.
func PrintConformance(w io.Writer, r *conformance.Report) {
	good := fmt.Sprint(r.Passed, " passed")
	if r.RequestsOK > 0 {
		term.Fprintln(w, "The handler wrote no {output}, so its messages were not judged.")
		good = strings.TrimPrefix(fmt.Sprint(good, ", ", r.RequestsOK, " requests ok"), "0 passed, ")
	}
	term.Fprintf(w, "%s, %d failed, %d skipped in %.1f s\n", good, r.Failed, r.Skipped, r.Seconds)
}
