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
	const heading = "lines\nLINE\tPACKETS\tFIRST\tLOST MESSAGES\tLAG MEDIAN\tLAG MAX\tLATENCY MEDIAN\tLATENCY MAX"
	printList(w, heading, lines.Lines, func(t term.Table, l report.LineSeries) {
		lag, maxLag := spreadTexts(l.Total.Lag)
		latency, maxLatency := spreadTexts(l.Total.Latency)
		t.Row(l.Line, term.Comma(l.Total.Packets), term.Comma(l.Total.First), term.Comma(l.Total.Lost), lag, maxLag, latency, maxLatency)
	})
	shown := lines
	shown.KeepLongest(mostSpans)
	for _, s := range shown.Late {
		from, to := s.From.In(zone.Location).Format(time.TimeOnly), s.To.In(zone.Location).Format(time.TimeOnly)
		median, most := spreadTexts(&s.Lag)
		term.Fprintf(w, "line %s is late from %s to %s: median %s, at most %s\n", s.Line, from, to, median, most)
	}
	if shown.OmittedLate > 0 {
		term.Fprintf(w, "… and %s in which a line is late\n", term.Count(shown.OmittedLate, "more period"))
	}
}

func spreadTexts(s *report.Spread) (median, most string) {
	if s == nil {
		return "-", "-"
	}
	return fmt.Sprint(term.Seconds(s.Median)), fmt.Sprint(term.Seconds(s.Max))
}
