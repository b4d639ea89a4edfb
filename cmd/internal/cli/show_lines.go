package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store/report"
)

// printLines prints the totals of each line, and when a line was late. It prints nothing without measurements.
func printLines(w io.Writer, zone term.Zone, lines report.Lines) {
	const mostSpans = 5
	printList(w, "lines\nLINE\tPACKETS\tFIRST\tLOST MESSAGES\tLAG, MAX\tLATENCY, MAX", lines.Lines, func(t term.Table, l report.LineSeries) {
		t.Row(l.Line, term.Comma(l.Total.Packets), term.Comma(l.Total.First), term.Comma(l.Total.Lost), lagText(l.Total.Lag), lagText(l.Total.Latency))
	})
	lines.KeepLongest(mostSpans)
	printList(w, "late lines", lines.Late, func(t term.Table, s report.LateSpan) {
		from, to := s.From.In(zone.Location).Format(time.TimeOnly), s.To.In(zone.Location).Format(time.TimeOnly)
		t.Row(fmt.Sprintf("line %s is late from %s to %s: median %v, at most %v", s.Line, from, to, term.Seconds(s.Lag.Median), term.Seconds(s.Lag.Max)))
	})
	if lines.OmittedLate > 0 {
		term.Fprintf(w, "… and %s\n", term.Count(lines.OmittedLate, "more period"))
	}
}
