package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store/report"
)

func TestShowNamesTheLongestPeriodsOfALateLine(t *testing.T) {
	total := report.LineStep{Packets: 5000, First: 20, Lost: 3, Lag: &report.Spread{Median: 2e-6, Max: 0.0052}, Latency: &report.Spread{Median: -36.999983, Max: -36}}
	lines := report.Lines{Lines: []report.LineSeries{{Line: "A", Group: "239.1.1.1:1", State: "missed messages", Total: total}, {Line: "B", Group: "239.1.1.2:1", State: "silent"}}}
	for i, seconds := range []time.Duration{3, 1, 2, 2, 2, 2} {
		from := time.Date(2026, 12, 23, 9, 30+i, 2, 0, time.UTC)
		lines.Late = append(lines.Late, report.LateSpan{Line: "A", From: from, To: from.Add(seconds * time.Second), Lag: report.Spread{Median: 0.005, Max: 0.0052}})
	}
	var out strings.Builder
	printLines(&out, term.Zone{Location: time.UTC}, "lines", lines)
	const want = `
lines
LINE  PACKETS  FASTEST  LINE LOSS  MEDIAN LAG, MAX  MEDIAN LATENCY, MAX  GROUP        STATE
A     5,000    20       3          2µs, 5.2ms       -36.999983s, -36s    239.1.1.1:1  line loss
B     0        -        0          -                -                    239.1.1.2:1  silent

late lines
line A is late from 09:30:02 to 09:30:05: median 5ms, at most 5.2ms
line A is late from 09:32:02 to 09:32:04: median 5ms, at most 5.2ms
line A is late from 09:33:02 to 09:33:04: median 5ms, at most 5.2ms
line A is late from 09:34:02 to 09:34:04: median 5ms, at most 5.2ms
line A is late from 09:35:02 to 09:35:04: median 5ms, at most 5.2ms
… and 1 more period
`
	if out.String() != want {
		t.Error(out.String())
	}
}
