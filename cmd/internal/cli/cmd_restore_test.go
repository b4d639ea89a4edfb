package cli

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// Two histories share the beginning of a day, and each has a random later part of it.
func TestARestoreHasEachMessageOfTwoHistoriesOnce(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	_, restarted := restartedDay()
	days := [][]dgram{minutely("S", 0, 1, 180), restarted, slices.Concat(minutely("S", 0, 1, 60), minutely("T", 60*minute, 1, 120))}
	for seed := range envtest.Size(90, 6) {
		random, day := envtest.Rand(96, uint64(seed)), days[seed%len(days)]
		shared := 10 + 10*random.IntN(4)
		old := importWithHours(t, day[:shared]...)
		restored, want := archiveDir(t), map[string]bool{}
		args, what := []string{"restore", restored}, fmt.Sprint("day ", seed%len(days), " up to ", shared)
		for range 2 {
			first := shared + 20*random.IntN(4)
			next := min(first+20+20*random.IntN(9), len(day))
			what += fmt.Sprint(", ", first, "..", next)
			history := copyOf(t, old)
			runCLI(t, history, "import", captureFile(t, "part.pcap", day[first:next]...), "--channel", "c")
			for _, line := range linesOfDay(t, history) {
				want[line] = true
			}
			args = append(args, "--from", history)
		}
		code, _, stderr := runCLI(t, old, args...)
		if got := linesOfDay(t, restored); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
			t.Errorf("%s: the day has %d messages, want %d\n%s", what, len(got), len(want), stderr)
		}
		if verified, out, _ := runCLI(t, restored, inUTC("verify 2016-09-13")...); code > verified {
			t.Errorf("%s: the restore has failed, but not the date\n%s%s", what, stderr, out)
		}
	}
}

// linesOfDay returns the sorted messages with their times.
func linesOfDay(t *testing.T, archive string) []string {
	_, out, _ := runCLI(t, archive, inUTC("cat 2016-09-13")...)
	return slices.Sorted(slices.Values(regexp.MustCompile(`\d+ 2016-.*`).FindAllString(out, -1)))
}

func TestARestoreAddsTheDaysOfAPlantFromAnotherHistory(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	pcap, config := plantFiles(t, 1)
	newest, restored := importWithHours(t, minutely("S", 0, 1, 9)...), archiveDir(t)
	other := copyOf(t, newest)
	mustExit(t, 0, other, "import", pcap, "--config", config)
	mustExit(t, 0, newest, "hold", "c/S", "--reason", "case")
	mustExit(t, 0, newest, "restore", restored, "--from", other, "--from", newest)
	want, _ := mustExit(t, 0, other, inUTC("cat "+plantDay+" --config "+config)...)
	if got, _ := mustExit(t, 0, restored, inUTC("cat "+plantDay+" --config "+config)...); got != want {
		t.Errorf("the day has %d bytes; want %d", len(got), len(want))
	}
}

func TestARestoreAddsTheUnnumberedPacketsOfAnotherHistory(t *testing.T) {
	t.Parallel()
	var day []dgram
	for i := range uint32(40) {
		at := time.Duration(i) * time.Second
		day = append(day, cboeOf(lineA, at, 3, i+1, fmt.Sprint("text ", i)), cboeOf(lineA, at+1000, 3, 0, fmt.Sprint("map ", i)))
	}
	for _, feed := range []string{"cboe-pitch", "raw"} {
		newest, restored := archiveDir(t), archiveDir(t)
		mustExit(t, 0, newest, "import", captureFile(t, "first.pcap", day[:40]...), "--feed", feed)
		other := copyOf(t, newest)
		mustExit(t, 0, other, "import", captureFile(t, "second.pcap", day[40:]...), "--feed", feed)
		mustExit(t, 0, newest, "hold", "latest", "--reason", "case")
		mustExit(t, 0, newest, "restore", restored, "--from", other, "--from", newest)
		export := inUTC("export 2016-09-13 --format pcap -o -")
		want, _ := mustExit(t, 0, other, export...)
		if got, _ := mustExit(t, 0, restored, export...); got != want {
			t.Errorf("%s: the day has %d bytes; want %d", feed, len(got), len(want))
		}
	}
}

func TestARestoreFromARunningNodeRecommendsARepair(t *testing.T) {
	t.Parallel()
	_, stderr := mustExit(t, exitUsage, archiveDir(t), "restore", archiveDir(t), "--from", "tcp://tape2:26403")
	wantMatch(t, stderr, "`moldtape repair DATE --from tcp://tape2:26403 --archive ")
}
