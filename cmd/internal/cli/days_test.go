package cli

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/verify"
)

// The packets of these tests begin on Tuesday, 2016-09-13, at 20:50:31 UTC. The hours begin after minute 39.
const (
	tuesday   = "2016-09-13"
	testHours = "hours=Mon-Fri 21:30-23:00 UTC"
	minute    = moldcast.Stamp(time.Minute)
	second    = moldcast.Stamp(time.Second)
)

// minutely returns the messages from first to last of a session whose message 1 has the time start.
func minutely(session string, start moldcast.Stamp, first, last int) (ds []dgram) {
	for q := first; q <= last; q++ {
		ds = append(ds, dataOf(session, lineA, start+moldcast.Stamp(q-1)*minute, q, 1, "m"))
	}
	return ds
}

func controlOf(name string, at moldcast.Stamp, next moldcast.Seq, count uint16) []dgram {
	session, _ := moldcast.ParseSession(name)
	return []dgram{{t0 + at, lineA, moldcast.AppendHeader(nil, session, next, count)}}
}

func importWithHours(t *testing.T, ds ...dgram) string {
	t.Helper()
	archive := archiveDir(t)
	mustExit(t, 0, archive, "import", captureFile(t, "day.pcap", ds...), "--channel", "c", "--set", testHours)
	return archive
}

func TestDateJudgesTheStoredHours(t *testing.T) {
	t.Parallel()
	old, beat := minutely("S", 0, 1, 60), controlOf("S", 59*minute+second, 61, 0)
	next := func(first int) []dgram { return minutely("T", 59*minute+3*second, first, 120) }
	early := slices.Concat(minutely("S", 0, 1, 9), controlOf("S", 39*minute, 10, 0), controlOf("S", 39*minute+second, 10, 0), controlOf("S", 50*minute, 10, 0))
	for name, c := range map[string]struct {
		packets [][]dgram
		want    store.Verdict
		text    string
	}{
		"one recording":                   {[][]dgram{minutely("S", 0, 1, 180)}, store.Complete, `90 +0 +-\n`},
		"a hole before the hours":         {[][]dgram{minutely("S", 0, 1, 9), controlOf("S", 8*minute, 12, 0), minutely("S", 0, 12, 180)}, store.Incomplete, "2 messages lost outside"},
		"a hole within them":              {[][]dgram{old, minutely("S", 0, 63, 180)}, store.Incomplete, `(?s)hole: c/S 61..62 \S+ from \S+ 21:49:31\S+ to \S+ 21:52:31`},
		"it stops within them":            {[][]dgram{old}, store.Intact, "no packet after"},
		"heartbeats enclose a silent day": {[][]dgram{old[:9], controlOf("S", 38*minute, 10, 0), controlOf("S", 39*minute-second, 10, 0), controlOf("S", 130*minute, 10, 0), controlOf("S", 131*minute, 10, 0)}, store.Incomplete, "no recording within"},
		"it stops before them":            {[][]dgram{old[:9]}, store.Incomplete, "no recording within"},

		"a heartbeat confirms a change":   {[][]dgram{old, beat, next(1)}, store.Complete, ""},
		"an end confirms it":              {[][]dgram{old, controlOf("S", 59*minute+second, 61, moldcast.EndCount), next(1)}, store.Complete, ""},
		"the old one keeps its heartbeat": {[][]dgram{old, beat, next(1)[:30], controlOf("S", 89*minute, 61, 0), next(1)[30:]}, store.Complete, ""},
		"only heartbeats precede it":      {[][]dgram{early, minutely("T", 50*minute+second, 1, 120)}, store.Complete, ""},
		"nothing confirms it":             {[][]dgram{old, next(1)}, store.Intact, "no heartbeat or end confirms"},
		"the heartbeat is older":          {[][]dgram{old[:59], controlOf("S", 59*minute-second, 60, 0), old[59:], next(1)}, store.Intact, ""},
		"the heartbeat shows a loss":      {[][]dgram{old, controlOf("S", 59*minute+second, 63, 0), next(1)}, store.Incomplete, "61..62"},
		"the line may have been cut":      {[][]dgram{old, beat, minutely("T", 59*minute+20*second, 1, 120)}, store.Intact, ""},
		"a pause follows an end":          {[][]dgram{old, controlOf("S", 59*minute+second, 61, moldcast.EndCount), minutely("T", 59*minute+15*second, 1, 120)}, store.Complete, ""},
		"a session fits after an end":     {[][]dgram{old, controlOf("S", 59*minute+second, 61, moldcast.EndCount), minutely("T", 59*minute+50*second, 1, 120)}, store.Intact, "a whole session may have passed"},
		"a long silence follows":          {[][]dgram{old, beat, minutely("T", 70*minute, 1, 120)}, store.Intact, ""},
		"the next one is joined late":     {[][]dgram{old, beat, minutely("T", 58*minute+3*second, 2, 120)}, store.Intact, ""},
		"the next one stops":              {[][]dgram{old, beat, next(1)[:9]}, store.Intact, "no packet after"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, out, errs := runCLI(t, importWithHours(t, slices.Concat(c.packets...)...), "verify", tuesday, "--tz", "UTC")
			wantMatch(t, out+errs, fmt.Sprintf(`(?ms)\AReport for Tuesday 2016-09-13, with times in UTC.*^c +21:30:00 to 23:00:00 +%s .*^%[1]s: [^\n]*\n\z`, c.want))
			wantMatch(t, out, c.text)
		})
	}
}

func TestOnlyATradingDayNeedsARecording(t *testing.T) {
	t.Parallel()
	archive := importWithHours(t, minutely("S", 0, 1, 180)...)
	config := tempFile(t, "node.yaml", []byte("defaults: {hours: Mon-Fri 22:00-22:30 UTC, holidays: [2016-09-14]}\nchannels: [{name: c}, {name: mute}]\n"))
	for _, c := range []struct {
		args []string
		code int
		text string
	}{
		{[]string{tuesday, "c/" + tuesday}, 0, "\ncomplete: 90 messages"},
		{[]string{"2016-09-14"}, 1, "\nincomplete: .*no recording within the trading hours: c\n"},
		{[]string{"yesterday"}, 1, "\nincomplete: .*no recording within"},
		{[]string{"c/2016-09-17"}, 0, "\nintact: .*no trading: c\n"},
		{[]string{"2016-09-14", "--set", "holidays=2016-09-14"}, 1, "the stored hours of c/2016-09-14 apply"},
		{[]string{"2200-01-01"}, 1, "\nintact: .*has not begun"},
		{[]string{tuesday, "--from-time", "21:00", "--to-time", "21:10"}, 0, "c +21:00:00 to 21:10:00 +complete +10 "},
		{[]string{tuesday, "--config", config}, 0, "c +21:30:00 to 23:00:00 +complete +90 "},
		{[]string{"yesterday", "--config", config}, 1, "\nmute .* incomplete "},
		{[]string{"c/" + tuesday, "--config", config, "--set", "hours=Tue 22:00-22:05 UTC"}, 0, "\ncomplete: 90 messages"},
		{[]string{"2016-09-14", "--config", config}, 1, "no recording within the trading hours: c\n"},
		{[]string{tuesday, "--json"}, 0, `"days":\[\{"date":"2016-09-13","channel":"c","hours":"Mon-Fri 21:30-23:00 UTC","from":"2016-09-13T21:30:00Z"`},
	} {
		out, _ := mustExit(t, c.code, archive, append([]string{"verify", "--strict", "--tz", "UTC"}, c.args...)...)
		wantMatch(t, out, c.text)
	}
}

func TestStatementsJudgeTheHoursForTheAuditor(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	day := minutely("S", 0, 1, 180)
	archive, key := importWithHours(t, day[:60]...), filepath.Join(t.TempDir(), "key")
	noError(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).Run())
	check := func(code int, wanted ...string) string {
		folder := filepath.Join(t.TempDir(), "folder")
		mustExit(t, code, archive, "evidence", "export", tuesday, "--tz", "UTC", "-o", folder)
		script := exec.Command("sh", append([]string{"check.sh", key + ".pub", "none", "2016-01-01"}, wanted...)...)
		script.Dir = folder
		script.Env = append(os.Environ(), "TZ=UTC")
		out, err := script.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	mustExit(t, 0, archive, "evidence", "sign", "--key", key)
	mustExit(t, 0, archive, "import", captureFile(t, "rest.pcap", day[50:]...), "--channel", "c")
	wantMatch(t, check(1, tuesday), "Verdicts: 1 intact for the trading hours; 1 intact for whole recordings")
	mustExit(t, 0, archive, "evidence", "sign", "--key", key)
	for _, wanted := range []string{tuesday, "c/S"} {
		wantMatch(t, check(0, wanted), `(?s)trading hours of c on 2016-09-13: complete; 2016-09-13T21:30:00Z to 2016-09-13T23:00:00Z, c/S@1 41\.\.130 .*`+
			"Verdicts: 1 complete for the trading hours; 1 intact for whole recordings")
	}
}

// The hours of Wednesday begin on Tuesday, and the session changes before midnight.
func TestADateSelectsItsOvernightHoursInEachCommand(t *testing.T) {
	t.Parallel()
	const wednesday = "2016-09-14"
	packets := slices.Concat(minutely("EVE", 0, 1, 100), minutely("DAY", 200*minute, 1, 100))
	archive := archiveDir(t)
	mustExit(t, 0, archive, "import", captureFile(t, "day.pcap", packets...), "--channel", "c", "--set", "hours=Sun-Fri 21:00-02:00 UTC")
	for _, args := range [][]string{{"verify"}, {"show"}, {"repair"}, {"export", "-o", t.TempDir()}, {"hold", "--reason", "case"}} {
		out, errs := mustExit(t, 0, archive, append(args, wednesday, "--tz", "UTC")...)
		wantMatch(t, out+errs, "(?s)c/EVE.*c/DAY|c/DAY.*c/EVE")
	}
}

func TestRepairFetchesALaterPartOnlyFromTheSameDay(t *testing.T) {
	t.Parallel()
	for start, want := range map[moldcast.Stamp]string{0: "c/S 6..180 filled", 7 * 24 * 60 * minute: "no hole to fill"} {
		ours, theirs := importWithHours(t, minutely("S", 0, 1, 5)...), importWithHours(t, minutely("S", start, 1, 180)...)
		out, _ := mustExit(t, 0, ours, "repair", "c/S", "--from", theirs)
		wantMatch(t, out, want)
	}
}

// importDay imports the evening of a day in September 2016. It lacks so many messages from 22:30 on.
func importDay(t *testing.T, archive string, day, lost int, flags ...string) {
	t.Helper()
	ds := minutely(fmt.Sprint("D", day), moldcast.Stamp(day-13)*24*60*minute, 1, 180)
	mustExit(t, 0, archive, append([]string{"import", captureFile(t, "day.pcap", slices.Delete(ds, 100, 100+lost)...)}, flags...)...)
}

func TestNewHoursNeverChangeAnEarlierReport(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	rnd := envtest.Rand(80, 1)
	for range envtest.Size(8, 2) {
		archive, reports := archiveDir(t), map[int]string{}
		for day := 9; day < 21; day += 1 + rnd.IntN(2) {
			text := fmt.Sprintf("defaults: {hours: %s %s UTC, holidays: [2016-09-%02d]}\nchannels: [{name: c, lines: ['%v']}, {name: d%d, lines: ['%v']}]\n",
				[]string{"Sun-Thu", "Mon-Fri"}[rnd.IntN(2)], []string{"21:30-22:00", "21:00-23:00"}[rnd.IntN(2)], day-2+rnd.IntN(5), lineA, day/4, lineB)
			config := tempFile(t, "node.yaml", []byte(text))
			importDay(t, archive, day, rnd.IntN(2), "--config", config)
			importDay(t, archive, day, 0, "--config", config, "--channel", fmt.Sprint("d", day/4))
			for earlier := 9; earlier <= day; earlier++ {
				_, out, _ := runCLI(t, archive, "verify", fmt.Sprintf("2016-09-%02d", earlier), "--tz", "UTC", "--json", "--config", config)
				report := regexp.MustCompile(`"days":.*`).FindString(out)
				if old := cmp.Or(reports[earlier], report); report != old || report == "" {
					t.Fatalf("day %d has changed the report of day %d:\n%s\n%s", day, earlier, old, report)
				}
				reports[earlier] = report
			}
			if strings.Contains(reports[day], "not_recorded") {
				t.Errorf("a removed channel is still required: %s", reports[day])
			}
		}
	}
}

func TestAnImportGivesItsHoursOnlyToItsNewDays(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	for _, day := range []int{12, 14} { // Each file ends at 22:30.
		importDay(t, archive, day, 80, "--channel", "c", "--set", testHours)
	}
	for _, day := range []int{12, 13, 15} {
		importDay(t, archive, day, 80, "--channel", "c", "--set", "hours=Mon-Thu 21:30-22:00 UTC")
	}
	for day, code := range map[int]int{12: 1, 13: 0, 14: 1, 15: 0, 16: 0} {
		mustExit(t, code, archive, "verify", "--strict", fmt.Sprint("2016-09-", day))
	}
}

func TestAHoleInTheUsualHoursFailsAHoliday(t *testing.T) {
	t.Parallel()
	for _, holiday := range []string{tuesday, tuesday + " 22:00"} {
		for lost := range 2 {
			archive := archiveDir(t)
			importDay(t, archive, 13, lost, "--set", testHours, "--set", "holidays="+holiday)
			mustExit(t, lost, archive, "verify", "--strict", tuesday)
		}
	}
}

func TestACorrectionIsNamedEverywhere(t *testing.T) {
	t.Parallel()
	archive, key := importWithHours(t, minutely("S", 0, 1, 60)...), tsatest.NewKey(t)
	mustExit(t, 1, archive, "verify", "--strict", tuesday)
	mustExit(t, 0, archive, "evidence", "sign", "--key", key)
	for code := range 2 {
		mustExit(t, code, archive, "hours", tuesday, "--holidays", tuesday, "--reason", "a day of mourning")
		mustExit(t, 0, archive, "evidence", "sign", "--key", key)
	}
	report, _ := mustExit(t, 0, archive, "verify", "--strict", tuesday)
	log, _ := mustExit(t, 0, archive, "audit")
	next, _ := os.ReadFile(filepath.Join(archive, "evidence/000002.txt"))
	later, _ := os.ReadFile(filepath.Join(archive, "evidence/000003.txt"))
	for _, text := range []string{report, log, string(next)} {
		wantMatch(t, text, "corrected.*2016-09-13.*a day of mourning")
	}
	wantMatch(t, string(next), "# hours 2016-09-13 c intact, 2016-09-13T00:00:00Z to 2016-09-13T00:00:00Z\n")
	if strings.Contains(string(later), "mourning") {
		t.Errorf("the correction is repeated:\n%s", later)
	}
	mustExit(t, 1, archive, "verify", "2016-09-14")
	importDay(t, archive, 14, 0, "--channel", "new", "--set", testHours)
	mustExit(t, 0, archive, "hours", "c/2016-09-14", "--end", "--reason", "renamed")
	mustExit(t, 0, archive, "verify", "--strict", "2016-09-14")
}

func TestAListedChannelIsMissedWhateverIsImportedLater(t *testing.T) {
	t.Parallel()
	text := fmt.Sprintf("defaults: {hours: Mon-Fri 21:30-23:00 UTC}\nchannels:\n- {name: c, lines: ['%v']}\n", lineA)
	one, two := tempFile(t, "one.yaml", []byte(text)), tempFile(t, "two.yaml", fmt.Appendf(nil, "%s- {name: mute, lines: ['%v']}\n", text, lineB))
	archive := archiveDir(t)
	importDay(t, archive, 12, 0, "--config", two)
	importDay(t, archive, 14, 0, "--config", two)
	importDay(t, archive, 13, 0, "--config", one)
	importDay(t, archive, 15, 0, "--config", one)
	for day, code := range map[int]int{12: 1, 14: 1, 15: 0} {
		mustExit(t, code, archive, "verify", "--strict", fmt.Sprint("2016-09-", day))
		period := []string{"verify", "--strict", fmt.Sprint("2016-09-", day), "--tz", "UTC", "--from-time", "21:00", "--to-time"}
		mustExit(t, code, archive, append(period, "22:00")...)
		mustExit(t, 0, archive, append(period, "21:20")...) // This one ends before the open.
	}
}

func TestALateJoinFailsAHolidayWithTrading(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	mustExit(t, 0, archive, "import", captureFile(t, "day.pcap", minutely("S", 0, 100, 180)...), "--set", testHours, "--set", "holidays="+tuesday)
	mustExit(t, 1, archive, "verify", "--strict", tuesday)
}

// Version 1.1 has stored the hours of an import without their dates.
func TestAnUpgradeHidesNoLossOfAnImportedDay(t *testing.T) {
	t.Parallel()
	for _, closes := range [][]string{{"22:00", "23:00"}, {"23:00", "22:00"}} {
		archive := archiveDir(t)
		importDay(t, archive, 13, 1, "--channel", "c")
		importDay(t, archive, 14, 0, "--channel", "c")
		mustExit(t, 0, archive, "import", captureFile(t, "short.pcap", minutely("SHORT", 48*60*minute, 1, 100)...), "--channel", "c")
		a, err := store.Open(archive, store.Options{})
		noError(t, err)
		for _, close := range closes {
			noError(t, a.Audit(store.AuditEntry{Event: "hours", Channel: "c", Calendar: fmt.Appendf(nil, `{"hours":"Mon-Fri 21:30-%s UTC"}`, close)}))
		}
		noError(t, a.Close())
		mustExit(t, 1, archive, "verify", tuesday)
		mustExit(t, 1, archive, "verify", "--strict", "2016-09-15")
		mustExit(t, 0, archive, "verify", "--strict", "2016-09-14")
	}
}

func TestTheAuditorIsWarnedOnlyOfMessagesThatThePeriodLacks(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const wednesday, ofNextDay = "2016-09-14", 24*60 + 100
	key := filepath.Join(t.TempDir(), "key")
	noError(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).Run())
	week := minutely("S", 0, 1, 2*24*60)
	without := func(q int) []dgram {
		return slices.Concat(week[:q-1], controlOf("S", moldcast.Stamp(q-1)*minute, moldcast.Seq(q+1), 0), week[q:])
	}
	stayLive := func(a *store.Archive) {
		ref, _ := store.ParseRef("c/S")
		w, err := a.Record(ref)
		noError(t, err)
		_, next := w.View().Bounds()
		at := t0 + moldcast.Stamp(next-1)*minute
		_, err = w.Append(moldcast.Piece{First: next, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("m")), 1), Time: at, Arrival: at})
		noError(t, err)
		noError(t, a.Flush(t.Context()))
	}
	heal := func(a *store.Archive) {
		ref, _ := store.ParseRef("c/MIXED")
		w, err := a.Record(ref)
		noError(t, err)
		w.MarkRedundant()
		noError(t, w.Close())
		noError(t, a.Seal(t.Context(), nil))
	}
	for name, c := range map[string]struct {
		files   [][]dgram
		noHours bool
		change  func(*store.Archive)
		warns   map[string]bool // by the auditor's argument
	}{
		"live":                     {[][]dgram{week[:180]}, false, stayLive, map[string]bool{tuesday: false, "c/S": false}},
		"live without hours":       {[][]dgram{week[:180]}, true, stayLive, map[string]bool{tuesday: true, "c/S": true}},
		"live on the next day":     {[][]dgram{week[:ofNextDay]}, true, stayLive, map[string]bool{tuesday: false, wednesday: true}},
		"a hole after the close":   {[][]dgram{without(ofNextDay - 200)[:ofNextDay-190]}, false, nil, map[string]bool{tuesday: false, "c/S": true}},
		"a later hole":             {[][]dgram{without(ofNextDay)}, false, nil, map[string]bool{tuesday: false, wednesday: true, "c/S": true}},
		"an earlier hole":          {[][]dgram{without(100)}, false, nil, map[string]bool{tuesday: true, wednesday: false}},
		"a later one, no hours":    {[][]dgram{without(ofNextDay)}, true, nil, map[string]bool{tuesday: true, wednesday: true, "c/S": true}},
		"an earlier one, no hours": {[][]dgram{without(100)}, true, nil, map[string]bool{tuesday: true, wednesday: true}},
		"a healed reset":           {[][]dgram{slices.Delete(minutely("MIXED", 0, 1, 180), 60, 70), week[:180]}, false, heal, map[string]bool{tuesday: false, "c/S": false}},
	} {
		archive, folder := archiveDir(t), filepath.Join(t.TempDir(), "folder")
		for _, packets := range c.files {
			args := []string{"import", captureFile(t, "day.pcap", packets...), "--channel", "c"}
			if !c.noHours {
				args = append(args, "--set", testHours)
			}
			mustExit(t, 0, archive, args...)
		}
		a, err := store.OpenWriter(archive, store.Options{MinFree: 1})
		noError(t, err)
		if c.change != nil {
			c.change(a)
		}
		mustExit(t, 0, archive, "evidence", "sign", "--key", key)
		mustExit(t, 0, archive, "evidence", "export", tuesday, "--tz", "UTC", "-o", folder)
		noError(t, a.Close())
		for wanted, warns := range c.warns {
			script := exec.Command("sh", "check.sh", key+".pub", "none", "2016-01-01", wanted)
			script.Dir = folder
			script.Env = append(os.Environ(), "TZ=UTC")
			out, err := script.CombinedOutput()
			isExcused := regexp.MustCompile("the others lie outside|other recordings replace it").Match(out)
			if err != nil || strings.Contains(string(out), "NOT IN THIS FOLDER") != warns || isExcused == warns {
				t.Errorf("%s, %s: want a warning: %v; got %v:\n%s", name, wanted, warns, err, out)
			}
		}
	}
}

func TestASignedDayIsExportedAlthoughItsSessionHasGrown(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	noError(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).Run())
	week := minutely("S", 0, 1, 2*24*60)
	for signed, codes := range map[int]map[string]int{
		180: {tuesday: 0, "2016-09-14": 1, tuesday + " 2016-09-14": 1, "c/S": 1},
		100: {tuesday: 1}, // within the hours
	} {
		archive := archiveDir(t)
		mustExit(t, 0, archive, "import", captureFile(t, "a.pcap", week[:signed]...), "--channel", "c", "--set", testHours)
		mustExit(t, 0, archive, "evidence", "sign", "--key", key)
		mustExit(t, 0, archive, "import", captureFile(t, "b.pcap", week...), "--channel", "c", "--set", testHours)
		for names, code := range codes {
			mustExit(t, code, archive, append([]string{"evidence", "export", "--tz", "UTC", "-o", t.TempDir()}, strings.Fields(names)...)...)
		}
	}
}

func TestTheReportClaimsOnlyWhatIsKnownOfAnOutage(t *testing.T) {
	known := store.Outage{From: t0.Time(), To: (t0 + minute).Time()}
	open := known
	open.IsOpen = true
	for want, day := range map[string]*verify.Day{
		"^a lossless interruption from":                  {Verdict: store.Complete, Outages: store.Outages{known}},
		"^the capture was down from":                     {Verdict: store.Incomplete, Outages: store.Outages{known}},
		"^the capture was down or received nothing from": {Verdict: store.Unverified, Outages: store.Outages{open}},
	} {
		day.Date = tuesday
		wantMatch(t, explain.WhatHappened(day, time.UTC), want)
	}
}

func TestAnImportBringsTheHolidaysJustBeforeItsDay(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	importDay(t, archive, 14, 0, "--channel", "c", "--set", testHours)
	importDay(t, archive, 19, 0, "--channel", "c", "--set", testHours, "--set", "holidays=2016-09-16")
	mustExit(t, 1, archive, "verify", "2016-09-15")
	out, _ := mustExit(t, 0, archive, "verify", "--strict", "2016-09-16")
	wantMatch(t, out, "corrected: .*the next import lists this holiday")

	importDay(t, archive, 20, 0, "--channel", "c", "--set", testHours, "--set", "holidays=2016-09-19")
	out, _ = mustExit(t, 0, archive, "verify", "--strict", "2016-09-19")
	wantMatch(t, out, "\ncomplete: 90 messages")
}
