package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// This file times the commands that process a whole trading day of generated ITCH. The yardstick is zstd on the same file,
// so that the goals hold on slow and on fast machines.

// These are the paths of the generated day, and of the archive into which it is imported.
const dayFile, dayArchive = "01052026.itch", "day"

// dayCheckpoints matches the saved order books, with which a later run would be faster than the first one.
const dayCheckpoints = dayArchive + "/recordings/*/*/*.books"

// A dayJob is a command of moldtape. figure is its title in the table, and limit the longest time that meets the goal, as a
// multiple of the time of zstd.
type dayJob struct {
	figure, command string
	limit           float64
}

// Files are written to /dev/null, also by zstd -d, so that the disk does not decide.
var (
	dayImport = dayJob{"`import`", "import " + dayFile + " --itch --session DAY", 1.7}
	dayJobs   = []dayJob{
		{"`verify`", "verify", 1.3},
		{"`export` as BinaryFILE", "export DAY -o /dev/null --format binaryfile", 1.5},
		{"`replay --speed max`, repacked", "replay DAY --interface lo --group 239.255.0.1:26400 --speed max --set packets=repack --linger 0s", 2.5},
		{"trades of one symbol", "export DAY -o /dev/null --format parquet --what trades --symbol BAA", 1.7},
		{"trades of all symbols", "export DAY -o /dev/null --format parquet --what trades", 4},
		{"first `book` at the close", "book DAY --symbol BAA", 5},
		{"quotes of all symbols", "export DAY -o /dev/null --format parquet --what quotes", 8},
	}
)

// day measures whether each job stays within its limit, and is 1.7 times as fast on two cores as on one. Other load only adds
// to a wall time, so each figure is the best of its runs.
func (s *benchmark) day() {
	writeDay(dayFile, s.dayLength)
	defer removeAll(dayFile+"*", dayArchive)
	s.notef("The trading day has %s in %s.", term.Count(s.dayLength, "message"), term.Bytes(uint64(diskBytes(dayFile))))
	s.timeDayJob(dayImport, []string{"zstd", "-3", "--single-thread", "-f", dayFile}, dayArchive)
	for _, job := range dayJobs {
		s.timeDayJob(job, []string{"zstd", "-d", "-f", dayFile + ".zst", "-o", os.DevNull}, dayCheckpoints)
	}
}

// timeDayJob runs zstd, the job on one core, and the job on two cores, in turns. Before each run of the job, it removes the
// files that match the pattern leftovers.
func (s *benchmark) timeDayJob(job dayJob, zstd []string, leftovers string) {
	var ofZstd, onOne, onTwo []float64
	argv := moldtape(dayArchive, strings.Fields(job.command)...)
	for range s.runs {
		ofZstd = append(ofZstd, wallTime(bothCores, zstd))
		removeAll(leftovers)
		onOne = append(onOne, wallTime(toolCore, argv))
		removeAll(leftovers)
		onTwo = append(onTwo, wallTime(bothCores, argv))
	}
	s.add(row{
		figure: "a trading day: " + job.figure, unit: " s", own: slices.Min(onTwo),
		tool: "`zstd " + zstd[1] + "`", other: slices.Min(ofZstd), lowerIsBetter: true, limit: job.limit,
	})
	s.add(row{figure: "its gain from one core to two", own: slices.Min(onOne) / slices.Min(onTwo), limit: 1.7})
}

// wallTime runs a command, and returns the seconds until its end.
func wallTime(cores string, argv []string) float64 {
	began := time.Now()
	start(cores, argv).wait()
	return time.Since(began).Seconds()
}

func removeAll(patterns ...string) {
	for _, pattern := range patterns {
		for _, path := range must(filepath.Glob(pattern)) {
			check(os.RemoveAll(path))
		}
	}
}
