package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

const (
	oneDay   = 24 * 60 * minute
	theWeek  = "2016-09-13..2016-09-16"
	thursday = "2016-09-15"
)

// tradingDay returns a session that covers testHours, so many days after tuesday. It lacks the messages of lost.
func tradingDay(session string, days moldcast.Stamp, lost ...int) []dgram {
	ds := minutely(session, days*oneDay, 1, 140)
	for _, q := range slices.Backward(lost) {
		ds = slices.Delete(ds, q-1, q)
	}
	return append(ds, controlOf(session, days*oneDay+140*minute, 141, moldcast.EndCount)...)
}

// weekArchive has a whole Tuesday, a Wednesday that lacks a message, no Thursday, and a whole Friday.
func weekArchive(t *testing.T) string {
	t.Helper()
	return importWithHours(t, slices.Concat(tradingDay("TUE", 0), tradingDay("WED", 1, 70), tradingDay("FRI", 3))...)
}

// wantRows checks that the lines which begin with a date match the patterns.
func wantRows(t *testing.T, out string, patterns ...string) {
	t.Helper()
	rows := regexp.MustCompile(`(?m)^2016-\d\d-\d\d +[A-Z]\w\w +(.*)`).FindAllStringSubmatch(out, -1)
	matches := func(row []string, pattern string) bool { return regexp.MustCompile("^" + pattern).MatchString(row[1]) }
	if !slices.EqualFunc(rows, patterns, matches) {
		t.Errorf("want the rows %q:\n%s", patterns, out)
	}
}

func TestARangeHasOneRowForEachDate(t *testing.T) {
	t.Parallel()
	ar := weekArchive(t)
	verdicts := []string{"complete", `incomplete +1 +\d+ +1 `, "incomplete .*no recording", "complete"}
	for _, name := range []string{theWeek, "c/" + theWeek, "2016/09/13..2016-9-16"} {
		out, _ := mustExit(t, 1, ar, "verify", name)
		wantRows(t, out, verdicts...)
	}
	if out, _ := mustExit(t, 1, ar, "verify", "2016-09"); strings.Count(out, "\n2016-09-") != 30 {
		t.Errorf("want a row for each date of the month:\n%s", out)
	}
	for name, want := range map[string]string{
		"2016-09-16..2016-09-13": "want the earlier date first", "09/10/2016": "write 2016-09-10 or 2016-10-09", "2016-09-01..2016-09-31": "no such date",
		"2016-09-01..15": "or a range such as",
	} {
		if _, errs := mustExit(t, 1, ar, "verify", name); !strings.Contains(errs, want) {
			t.Errorf("%s: %s", name, errs)
		}
	}

	whole := importWithHours(t, slices.Concat(tradingDay("TUE", 0), tradingDay("WED", 1), tradingDay("THU", 2))...)
	for _, names := range [][]string{{theWeek}, {"c/" + theWeek, "c/" + theWeek}} {
		out, _ := mustExit(t, 1, ar, append([]string{"diff", "--with", whole}, names...)...)
		wantRows(t, out, `same +1 +140 +0 +0 +0 `, `\S+ +1 +139 +0 +0 +1 `, `\S+ +1 +0 +0 +0 +140 `, `\S+ +1 +0 +0 +140 +0 `)
	}

	out, _ := mustExit(t, 0, ar, "diff", theWeek, "--with", weekArchive(t))
	wantRows(t, out, "same", "same", "-.* incomplete +incomplete", "same")

	out, errs := mustExit(t, 0, ar, "repair", theWeek, "--from", whole)
	wantRows(t, out+errs, "complete", "complete", "complete", "complete")
}

func TestAnExportOfARangeLacksNoTradingDay(t *testing.T) {
	t.Parallel()
	ar := importWithHours(t, slices.Concat(tradingDay("TUE", 0), tradingDay("WED", 1))...)
	dir := t.TempDir()
	file := filepath.Join(dir, "x.pcap")
	if _, errs := mustExit(t, 1, ar, "export", tuesday+".."+thursday, "-o", file); !strings.Contains(errs, thursday) {
		t.Errorf("want the absent date: %s", errs)
	}
	if _, err := os.Stat(file); err == nil {
		t.Error("the refused export has left a file")
	}
	out, errs := mustExit(t, 0, ar, "export", tuesday+"..2016-09-14", "-o", file)
	wantRows(t, out+errs, "1 +140", "1 +140")
	if n := len(readPackets(t, file)); n != 282 {
		t.Errorf("%d packets", n)
	}
	mustExit(t, 0, ar, "evidence", "sign", "--key", tsatest.NewKey(t))
	out, errs = mustExit(t, 0, ar, "evidence", "export", tuesday+"..2016-09-14", "-o", filepath.Join(dir, "pack"))
	wantRows(t, out+errs, "complete", "complete")
}

func TestPruneOfARangeDeletesAllOrNothing(t *testing.T) {
	t.Parallel()
	ar := weekArchive(t)
	const firstTwo = tuesday + "..2016-09-14"
	wantSessions := func(want string) {
		t.Helper()
		out, _ := mustExit(t, 0, ar, "sessions")
		if got := regexp.MustCompile(`(?m)^c/(\w+) +(?:ended|stopped)`).FindAllString(out, -1); len(got) != len(strings.Fields(want)) {
			t.Errorf("want %s:\n%s", want, out)
		}
	}
	if _, errs := mustExit(t, 2, ar, "prune", firstTwo, "--reason", "old"); !strings.Contains(errs, "--yes") {
		t.Error(errs)
	}
	out, _ := mustExit(t, 0, ar, "prune", firstTwo, "--reason", "old", "--dry-run")
	wantRows(t, out, "c/TUE +140 ", "c/WED +139 ")
	out, _ = mustExit(t, 0, ar, "hold", "2016-09-14.."+thursday, "--reason", "case 17")
	wantRows(t, out, `1 +"case 17"`, `0 +"case 17"`)
	mustExit(t, 1, ar, "prune", firstTwo, "--reason", "old", "--yes")
	wantSessions("TUE WED FRI")
	mustExit(t, 0, ar, "hold", "2016-09-16", "--reason", "case 18")
	mustExit(t, 1, ar, "release", "2016-09", "--reason", "closed") // It does not say which case is closed.
	out, _ = mustExit(t, 0, ar, "release", theWeek, "--reason", "case 17")
	wantRows(t, out, "1 +- +-", `1 +- +"case 17"`, `0 +- +"case 17"`, `1 +"case 18" +-`)
	mustExit(t, 0, ar, "prune", firstTwo, "--reason", "old", "--yes")
	wantSessions("FRI")

	// One recording of two days cannot be deleted in part.
	long := importWithHours(t, minutely("S", 0, 1, 26*60)...)
	if _, errs := mustExit(t, 1, long, "prune", "2016-09-01.."+tuesday, "--reason", "old", "--yes"); !strings.Contains(errs, "a part of another day") {
		t.Error(errs)
	}
}

func TestDiffComparesTwoFiles(t *testing.T) {
	t.Parallel()
	whole := captureFile(t, "a.pcap", dataTo(lineA, 1, 1, 5), dataTo(lineA, 2, 6, 5))
	for want, other := range map[string][]dgram{
		"same":  {dataTo(lineA, 7, 1, 10)},
		"6..10": {dataTo(lineA, 1, 1, 5), dataOf("S", lineA, 2, 6, 5, "changed")},
		"4..5":  {dataTo(lineA, 1, 1, 3), dataTo(lineA, 2, 6, 5)},
	} {
		code, out, errs := runCLI(t, archiveDir(t), "diff", whole, captureFile(t, "b.pcap", other...))
		if (code == 0) != (want == "same") || !strings.Contains(out, want) || !strings.Contains(out, "b.pcap") {
			t.Errorf("want %s: %d %s%s", want, code, out, errs)
		}
	}
}

func TestWithoutHoursAnEmptyWeekdayFailsItsRange(t *testing.T) {
	t.Parallel()
	ar, file := archiveDir(t), filepath.Join(t.TempDir(), "x.pcap")
	mustExit(t, 0, ar, "import", captureFile(t, "x.pcap", slices.Concat(tradingDay("WED", 1), tradingDay("FRI", 3), tradingDay("MON", 6))...))
	const lacksThursday, hasWeekend = "2016-09-14..2016-09-16", "2016-09-16..2016-09-19"
	for _, args := range [][]string{{"verify", lacksThursday}, {"export", lacksThursday, "-o", file}} {
		if _, errs := mustExit(t, 1, ar, args...); !strings.Contains(errs, "no recording: "+thursday+";") {
			t.Error(errs)
		}
	}
	mustExit(t, 0, ar, "export", hasWeekend, "-o", file)
	if out, _ := mustExit(t, 0, ar, "verify", hasWeekend); !strings.Contains(out, "\nintact: ") { // The venue may trade on Saturdays.
		t.Error(out)
	}
}
