package cli

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// wantDayVerdict checks that all commands give one verdict for a CHANNEL/DATE. It returns the report.
func wantDayVerdict(t *testing.T, archive, name string, want store.Verdict) string {
	t.Helper()
	shown, _ := mustExit(t, 0, archive, "show", name)
	wantMatch(t, shown, fmt.Sprint("day's verdict +", want))
	_, compared, _ := runCLI(t, archive, "diff", name, "--with", copyOf(t, archive))
	wantMatch(t, compared, fmt.Sprintf("the verdict is %s here and %[1]s there", want))
	code := map[bool]int{false: 1}[want.Sound()]
	_, repaired := mustExit(t, code, archive, "repair", name)
	wantMatch(t, repaired, fmt.Sprint(name, " is ", want))
	report, _ := mustExit(t, code, archive, "verify", name, "--tz", "UTC")
	wantMatch(t, report, fmt.Sprintf(`(?m)^%s: .*\n\z`, want))
	return report
}

func TestACMEWeekMayBeRecordedOnlyAroundItsHours(t *testing.T) {
	t.Parallel()
	monday := time.Date(2026, 1, 26, 0, 0, 0, 0, time.UTC)
	archive := archiveDir(t)
	for day := range 3 {
		var packets []dgram
		for m := day*24*60 + 110; m < day*24*60+22*60+10; m++ { // from 01:50 to 22:10
			k := tick{at: monday.Add(time.Duration(m) * time.Minute), seq: m}
			if packet, _ := cmeTick(k); k.at.Format("Mon 15:04") != "Wed 22:05" {
				packets = append(packets, dgram{moldcast.StampOf(k.at), lineA, packet})
			}
		}
		mustExit(t, 0, archive, "import", captureFile(t, "day.pcap", packets...), "--channel", "c", "--feed", "cme-mdp3", "--set", "hours=Mon-Fri 02:00-22:00 UTC")
	}
	wantMatch(t, wantDayVerdict(t, archive, "c/2026-01-26", store.Complete), "109 messages not recorded before a late join.*220 messages not recorded during an orderly stop")
	wantDayVerdict(t, archive, "c/2026-01-27", store.Complete)
	wantMatch(t, wantDayVerdict(t, archive, "c/2026-01-28", store.Incomplete), "1 message lost outside the trading hours")
	mustExit(t, 0, archive, "verify", "2026-01-28", "--strict", "--tz", "UTC", "--from-time", "02:00", "--to-time", "22:00")
}

func groupOfUnit(unit int) netip.AddrPort {
	return netip.MustParseAddrPort(fmt.Sprintf("239.1.2.%d:26400", unit))
}

// dayOfUnits returns a file of a day in January. Each unit sends from 09:00 through its last hour, but at most until 17:00.
func dayOfUnits(t *testing.T, day int, lastHours ...int) string {
	var packets []dgram
	for step := range 8 * 6 {
		for i, lastHour := range lastHours {
			k := tick{time.Date(2026, 1, day, 9, step*10, 0, 0, fields.NewYork()), 1 + step*2, "AAPL", byte(1 + i)}
			if packet, _ := cboeTick(k); k.at.Hour() <= lastHour {
				packets = append(packets, dgram{moldcast.StampOf(k.at), groupOfUnit(1 + i), packet})
			}
		}
	}
	return captureFile(t, "day.pcap", packets...)
}

func TestEachUnitIsJudgedLikeAChannel(t *testing.T) {
	t.Parallel()
	config := fmt.Sprintf("channels: [{name: cboe, feed: cboe-pitch, hours: '%s', lines: ['%v', '%v', '%v']}]", stockHours, groupOfUnit(1), groupOfUnit(2), groupOfUnit(3))
	archive, file := archiveDir(t), tempFile(t, "node.yaml", []byte(config))
	check := func(day, code int, want string) {
		t.Helper()
		out, _ := mustExit(t, code, archive, "verify", "--strict", fmt.Sprint("2026-01-", day), "--tz", "America/New_York")
		wantMatch(t, out, want)
	}
	record := func(day, lastHourOfUnit3 int) {
		mustExit(t, 0, archive, "import", dayOfUnits(t, day, 24, 24, lastHourOfUnit3), "--config", file)
	}
	record(26, 0)
	check(26, 1, `(?s)never delivered: 239.1.2.3:26400\n.*\nintact: .*set the key units`)
	mustExit(t, 0, archive, "hours", "cboe/2026-01-26", "--units", "1-3", "--reason", "test")
	check(26, 1, `cboe.3 .* incomplete .*no recording`)
	mustExit(t, 0, archive, "hours", "cboe/2026-01-26", "--units", "1-2", "--reason", "test")
	check(26, 0, "\ncomplete")
	record(27, 24)
	check(27, 0, "cboe.3 .* complete")
	record(28, 10)
	check(28, 1, `cboe.3 .* unverified .*silent since 10:50:00`)
	record(29, 0)
	check(29, 1, `cboe.3 .* incomplete .*no recording`)

	mustExit(t, 0, archive, "evidence", "sign", "--key", tsatest.NewKey(t))
	first, _ := os.ReadFile(filepath.Join(archive, "evidence/000001.txt"))
	wantMatch(t, string(first), "# hours 2026-01-29 cboe.3 incomplete")
}

// Two lines need not be the copies A and B. Here each one has its own unit.
func TestAUnitThatVanishesWithItsLineIsNotForgotten(t *testing.T) {
	t.Parallel()
	config := fmt.Sprintf("channels: [{name: cboe, feed: cboe-pitch, hours: '%s', lines: ['%v', '%v']}]", stockHours, groupOfUnit(1), groupOfUnit(2))
	archive, file := archiveDir(t), tempFile(t, "node.yaml", []byte(config))
	for i, want := range []string{"complete", "complete", "incomplete", "intact: .*set the key units", "intact: .*set the key units"} {
		day := 26 + i
		lastHours := []int{24, 0}
		if day == 27 {
			lastHours[1] = 24
		}
		mustExit(t, 0, archive, "import", dayOfUnits(t, day, lastHours...), "--config", file)
		_, out, _ := runCLI(t, archive, "verify", fmt.Sprint("2026-01-", day), "--tz", "America/New_York")
		wantMatch(t, out, "\n"+want)
	}
}

func TestHeartbeatsOfAPeerCompleteADayEverywhere(t *testing.T) {
	t.Parallel()
	messages, now := minutely("S", 0, 1, 100), time.Now()
	archive, key := importWithHours(t, messages...), tsatest.NewKey(t)
	wantDayVerdict(t, archive, "c/"+tuesday, store.Intact)
	mustExit(t, 0, archive, "evidence", "sign", "--key", key)
	cached, err := os.ReadFile(filepath.Join(archive, "verdicts"))
	noError(t, err)

	peer := importWithHours(t, slices.Concat(messages, controlOf("S", 130*minute, 101, 0), controlOf("S", 131*minute, 101, 0))...)
	mustExit(t, 0, archive, "repair", tuesday, "--from", peer)
	noError(t, os.WriteFile(filepath.Join(archive, "verdicts"), cached, 0o644)) // A capture that heals itself stores no verdict.
	wantStates(t, archive, now, "not_verified")
	mustExit(t, 0, archive, "evidence", "sign", "--key", key)
	statement, _ := os.ReadFile(filepath.Join(archive, "evidence/000002.txt"))
	wantMatch(t, string(statement), "# hours 2016-09-13 c complete")
	wantStates(t, archive, now, "complete")
	wantDayVerdict(t, archive, "c/"+tuesday, store.Complete)
}

func TestInventedTimesProveNoHours(t *testing.T) {
	t.Parallel()
	archive, file := archiveDir(t), tempFile(t, "day.bin", []byte(strings.Repeat("\x00\x01m", 10_000)))
	noError(t, os.Chtimes(file, t0.Time(), t0.Time()))
	mustExit(t, 0, archive, "import", file, "--channel", "c", "--session", "S", "--rate", "1", "--set", testHours)
	wantDayVerdict(t, archive, "c/"+tuesday, store.Intact)
}

func TestASilentChannelWithoutHoursIsMissedUntilItIsEnded(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	importDay(t, archive, 12, 0, "--channel", "bare")
	importDay(t, archive, 13, 0, "--channel", "c", "--set", testHours)
	out, _ := mustExit(t, 1, archive, "verify", "--strict", tuesday, "--tz", "UTC")
	wantMatch(t, out, "moldtape hours bare/2016-09-13 --end .*\nintact: ")
	mustExit(t, 0, archive, "hours", "bare/"+tuesday, "--end", "--reason", "removed")
	mustExit(t, 0, archive, "verify", "--strict", tuesday, "--tz", "UTC")
}
