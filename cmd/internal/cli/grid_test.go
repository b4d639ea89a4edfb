package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// gridOf returns the states from Tuesday to the next Monday, by CHANNEL/DATE.
func gridOf(t *testing.T, archive string, now time.Time) map[string]verify.State {
	t.Helper()
	a, err := store.Open(archive, store.Options{})
	noError(t, err)
	defer a.Close()
	cells, err := verify.Grid(a, now, "2016-09-19")
	noError(t, err)
	states := map[string]verify.State{}
	for _, c := range cells {
		states[c.Channel+"/"+c.Date] = c.State
	}
	return states
}

func judgeDates(t *testing.T, archive string, now time.Time, dates ...string) []*verify.Day {
	t.Helper()
	a, err := store.Open(archive, store.Options{})
	noError(t, err)
	defer a.Close()
	r, err := verify.Judge(t.Context(), a, verify.Request{Names: dates, Now: now})
	noError(t, err)
	return r.Days
}

func wantStates(t *testing.T, archive string, now time.Time, fromTuesday ...verify.State) {
	t.Helper()
	states := gridOf(t, archive, now)
	for i, want := range fromTuesday {
		if name := fmt.Sprint("c/2016-09-", 13+i); states[name] != want {
			t.Errorf("%s is %q, want %q", name, states[name], want)
		}
	}
}

func TestGridKeepsADayWhileItsSessionGoesOn(t *testing.T) {
	t.Parallel()
	week, now := minutely("S", 0, 1, 1700), time.Now()
	archive := importWithHours(t, week[:200]...)
	wantStates(t, archive, now, "not_verified", "not_recorded", "not_recorded", "not_recorded", "closed")

	during := (t0 + 60*minute).Time()
	judgeDates(t, archive, during, tuesday)
	wantStates(t, archive, during, "running", "running")
	mustExit(t, 0, archive, "verify", tuesday, "--tz", "UTC", "--from-time", "22:00", "--to-time", "22:10")
	wantStates(t, archive, now, "not_verified")

	mustExit(t, 1, archive, "verify", tuesday, "2016-09-14", "--tz", "Asia/Tokyo")
	wantStates(t, archive, now, "complete", "incomplete")
	mustExit(t, 0, archive, "import", captureFile(t, "rest.pcap", slices.Concat(week[190:1500], week[1502:])...), "--channel", "c")
	wantStates(t, archive, now, "complete", "not_verified")
	mustExit(t, 0, archive, "repair", "2016-09-14", "--from", importWithHours(t, week...))
	wantStates(t, archive, now, "complete", "complete")

	noError(t, os.Truncate(filepath.Join(archive, "verdicts"), 100))
	wantStates(t, archive, now, "not_verified", "not_verified")
}

// After any change, a cell has the verdict that a new check gives, or none.
func TestGridNeverShowsAnOldVerdict(t *testing.T) {
	t.Parallel()
	rnd, now := envtest.Rand(83, 1), time.Now().UTC()
	for range envtest.Size(8, 2) {
		archive := archiveDir(t)
		flags := map[string][]string{"c": {"--channel", "c", "--set", testHours}, "bare": {"--channel", "bare"}}
		importDay(t, archive, 13, 0, flags["c"]...)
		for range 10 {
			day, channel := 13+rnd.IntN(2), []string{"c", "c", "bare"}[rnd.IntN(3)]
			ds := minutely(fmt.Sprint([]string{"D", "D", "E"}[rnd.IntN(3)], day), moldcast.Stamp(day-13)*24*60*minute, 1, 180)
			recording, date := fmt.Sprint(channel, "/D", day), fmt.Sprint(channel, "/2016-09-", day)
			segment := filepath.Join(archive, "recordings", recording+"@1", "000001.sst")
			change := rnd.IntN(7)
			switch change {
			case 0:
				runCLI(t, archive, "prune", recording, "--reason", "test")
			case 1:
				runCLI(t, archive, "hours", date, "--hours", "Mon-Fri 20:00-23:00 UTC", "--reason", "test")
			case 2:
				_ = os.Remove(segment) // It may not exist.
			default:
				runCLI(t, archive, append([]string{"import", captureFile(t, "day.pcap", slices.Delete(ds, 100, 100+40*rnd.IntN(3))...)}, flags[channel]...)...)
			}
			before := gridOf(t, archive, now)
			days := judgeDates(t, archive, now, tuesday, "2016-09-14")
			after := gridOf(t, archive, now)
			for _, d := range days {
				name, want := d.Channel+"/"+d.Date, cmp.Or(verify.State(d.Verdict), verify.State(d.Absence))
				if after[name] != want || !slices.Contains([]verify.State{want, verify.NotVerified, verify.State(d.Absence)}, before[name]) {
					t.Fatalf("after change %d of %s, %s is %q; the grid had %q, and now has %q", change, date, name, want, before[name], after[name])
				}
			}
		}
	}
}
