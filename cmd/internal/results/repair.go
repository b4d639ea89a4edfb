package results

import (
	"fmt"
	"io"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

// PrintRepair writes the findings, and the totals as the last line.
func PrintRepair(w io.Writer, r *repair.Report) {
	for _, f := range r.Acknowledged {
		term.Fprintln(w, "acknowledged:", f)
	}
	for _, d := range r.Proved {
		term.Fprintln(w, "proved harmless:", d.Describe())
	}
	for _, text := range r.Accepted {
		term.Fprintln(w, "accepted:", text)
	}
	for _, f := range r.Faults {
		term.Fprintln(w, "fault:", f)
	}
	for _, d := range r.Doubts {
		term.Fprintln(w, "doubt:", d.Describe())
	}
	for _, s := range r.Segments {
		term.Fprintf(w, "%s restored from %s\n", s.File, s.Source)
	}
	for _, s := range r.Snapshots {
		term.Fprintf(w, "%s snapshot at %d restored from %s\n", r.Session, s.Seq, s.Source)
	}
	for _, f := range r.Filled {
		term.Fprintf(w, "%s %d..%d filled from %s\n", r.Session, f.FirstSeq, f.LastSeq, f.Source)
	}
	for _, h := range r.Remaining {
		term.Fprintf(w, "%s %d..%d missing (%s)\n", r.Session, h.Range.First, h.Range.Next-1, h.Reason)
	}
	if r.Messages > 0 && r.Compared > 0 {
		term.Fprintf(w, "The source was checked first: it matches %s.\n", term.Count(r.Compared, "stored message"))
	}
	totals := fmt.Sprintf("%s filled, %s left", term.Count(r.Messages, "message"), term.Count(len(r.Remaining), "hole"))
	if r.Holes == 0 && r.Messages == 0 {
		totals = "no hole to fill"
	}
	if r.NeverRecorded > 0 {
		totals += fmt.Sprintf("; joined late, never recorded: 1..%d", r.NeverRecorded)
	}
	term.Fprintf(w, "%s: %s; it is %s\n", r.Session, totals, r.Verdict)
}
