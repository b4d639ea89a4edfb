package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// books times "moldtape book" on a generated trading day, and adds the times to the table of results. It does so with and
// without checkpoints, which are saved order books that an import with books=true stores. Without them, the command must apply
// the day from its start, so only that time grows with the length of the day.
func (s *benchmark) books() {
	writeDay(dayFile, s.dayLength)
	defer removeAll(dayFile+"*", dayArchive)
	run := func(command string) float64 {
		return wallTime(bothCores, moldtape(dayArchive, strings.Fields(command+" --tz America/New_York")...))
	}
	s.notef("The day of the books has %s.", term.Count(s.dayLength, "message"))
	s.add(row{figure: "`import --set books=true`", unit: " s", own: run(dayImport.command + " --set books=true")})
	slowest := func(command string) {
		var times []float64
		for hour := 5; hour < 15; hour++ { // The generated day lasts from 04:00 to about 15:00.
			times = append(times, run(fmt.Sprintf("%s DAY --at %02d:00", command, hour)))
		}
		s.add(row{figure: "`" + command + "` after it, the slowest of ten moments", unit: " s", own: slices.Max(times)})
	}
	slowest("book --symbol BAA")
	slowest("show --symbol BAA")
	slowest("book")
	removeAll(dayCheckpoints)
	s.add(row{figure: "`book --symbol BAA` at 14:00 without checkpoints", unit: " s", own: run("book DAY --symbol BAA --at 14:00")})
}
