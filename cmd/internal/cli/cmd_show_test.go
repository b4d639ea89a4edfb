package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/inspect"
)

func TestCommandOfABurstSendsIt(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	file := captureFile(t, "f.pcap", dataTo(lineA, 0, 1, 9), dataTo(lineA, 2e9, 10, 1), dataTo(lineA, 2e9+50e3, 11, 2), dataTo(lineA, 4e9, 13, 1))
	mustExit(t, 0, archive, "import", file, "--channel=-c")
	out, _ := mustExit(t, 0, archive, "show", "S", "--bursts", "--json")
	var r inspect.Bursts
	noError(t, json.Unmarshal([]byte(out), &r))
	for _, b := range r.Bursts[:2] {
		var out, errs strings.Builder
		args := append([]string{"replay", "--linger", "0s", "--set", "ttl=0"}, strings.Fields(b.Replay)[2:]...)
		if Main(args, strings.NewReader(""), &out, &errs) != 0 {
			t.Fatal(b.Replay, &errs)
		}
		wantMatch(t, out.String(), fmt.Sprintf(`"packets":%d,"messages":%d,`, b.Packets, b.Messages))
	}
}

// withOffset imports ITCH messages that have arrived at a time, and 100 s later.
func withOffset(t *testing.T, arrival time.Time, offset time.Duration) string {
	var ds []dgram
	for i := range 2 {
		at := arrival.Add(time.Duration(i) * 100 * time.Second)
		sent := at.Add(-offset).In(fields.NewYork())
		msg := []byte(itchOf('A', 1, "AAA"))
		fields.PutITCHTime(msg, sent.Sub(fields.ITCHMidnight(sent)))
		ds = append(ds, moldOf(time.Duration(moldcast.StampOf(at)-t0), i+1, string(msg)))
	}
	return importOf(t, ds...)
}

func TestShowStatesTheClockOffset(t *testing.T) {
	t.Parallel()
	midnight := time.Date(2026, 7, 13, 0, 0, 0, 0, fields.NewYork())
	for offset, want := range map[time.Duration]string{137 * time.Second: "2m17s ahead of", -time.Hour: "1h0m0s behind", 0: "equal to"} {
		out, _ := mustExit(t, 0, withOffset(t, midnight.Add(-time.Second), offset), "show", "S")
		wantMatch(t, out, "clock offset +arrival times are "+want+" the venue's clock")
	}
}

func TestEachEmptySelectionNamesTheClockOffset(t *testing.T) {
	t.Parallel()
	archive := withOffset(t, time.Date(2026, 7, 13, 14, 0, 0, 0, time.UTC), 37*time.Second)
	const byVenue = "the venue's clock unless you add --clock arrival"
	const byArrivalOfBooks = "arrival time unless you use --clock venue"
	check := func(command, clock string) {
		_, _, errs := runCLI(t, archive, strings.Fields(command+" S --tz UTC")...)
		if !strings.Contains(errs, "selects by "+clock+", and arrival times are 37s ahead") {
			t.Errorf("%s: %s", command, errs)
		}
	}
	for _, times := range []string{" --to-time 13:00", " --from-time 15:00", " --from-time 14:00:10 --to-time 14:00:20"} {
		for _, command := range []string{"cat", "export -o -", "verify", "replay --group 239.255.0.1:26400 --interface lo"} {
			check(command+times, byArrival)
		}
		check("export -o - --what trades"+times, byVenue)
		check("export -o - --what trades --clock arrival"+times, byArrivalOfBooks)
	}
	check("cat --type P --from-time 14:00", byArrival)
	check("book --at 13:00", byVenue)
	check("book --at 13:00 --clock arrival", byArrivalOfBooks)
}

func TestBurstsOfAPeriod(t *testing.T) {
	t.Parallel()
	archive := importOf(t, dataTo(lineA, 0, 1, 9), dataTo(lineA, 2e9, 10, 1), dataTo(lineA, 2e9+50e3, 11, 2), dataTo(lineA, 4e9, 13, 5))
	from := (t0 + 1e9).Time().Format(time.RFC3339Nano)
	out, _ := mustExit(t, 0, archive, "show", "S", "--bursts", "--json", "--from-time", from, "--to-seq", "12")
	var r inspect.Bursts
	noError(t, json.Unmarshal([]byte(out), &r))
	if len(r.Bursts) != 3 || r.Bursts[2].FirstSeq != 10 || r.Bursts[2].LastSeq != 12 || len(r.Notes) > 0 {
		t.Errorf("want the messages 10..12 for each window: %s", out)
	}
}

// A day of Cboe has a recording for each unit, and the user does not know which has the symbol.
func TestMomentSkipsTheRecordingsWithoutTheSymbolOrTheTime(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	for channel, d := range map[string]dgram{
		"a": moldOf(0, 1, itchOf('A', 1, "AAA")), "b": moldOf(0, 1, itchOf('A', 1, "BBB")), "later": moldOf(time.Minute, 1, itchOf('A', 1, "BBB")),
	} {
		mustExit(t, 0, archive, "import", captureFile(t, channel+".pcap", d), "--channel", channel)
	}
	show := []string{"show", "a/S", "b/S", "later/S", "--at", t0.Time().Format(time.RFC3339Nano), "--symbol"}
	out, errs := mustExit(t, 0, archive, append(show, "BBB")...)
	wantMatch(t, out, `(?s)^recording +b/S\n.*add_order.*symbol=BBB`)
	wantMatch(t, errs, `\Amoldtape: left out later: later/S: the time is outside the recording; its messages arrived from`)
	mustExit(t, 1, archive, append(show, "CCC")...)
	for _, wrong := range []string{"--symbol AAA", "--around 1s", "--from-seq 1", "--at 09:30 --bursts", "--at 09:30 --around 0s"} {
		mustExit(t, 2, archive, append([]string{"show", "a/S"}, strings.Fields(wrong)...)...)
	}
}

func TestANameWithSeveralRecordingsGivesOneTable(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	pcap, config := plantFiles(t, 1)
	archive := archiveDir(t)
	mustExit(t, 0, archive, "import", pcap, "--config", config)
	const frame = 4 // the titles, an empty line, the advice and the verdict
	for name, rows := range map[string]int{plantDay: 6, "nyse/" + plantDay: 2, pcap: 26} {
		out, _ := mustExit(t, 0, archive, "show", name, "--config", config)
		if n := strings.Count(out, "\n"); n != rows+frame {
			t.Errorf("%s has %d lines:\n%s", name, n, out)
		}
		_, advice, _ := strings.Cut(out, "one recording: moldtape ")
		advice, _, _ = strings.Cut(advice, "\n")
		details, _ := mustExit(t, 0, archive, strings.Fields(advice)...)
		wantMatch(t, details, `\Arecording +\S+\n`)

		list, _ := mustExit(t, 0, archive, "show", name, "--config", config, "--json")
		if n := strings.Count(list, `"segment_list"`); n != rows {
			t.Errorf("%s has the details of %d recordings in JSON", name, n)
		}
	}
}

func TestTheTableOfShowHasEachProblem(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	importDay(t, archive, 12, 0, "--channel", "absent", "--set", testHours)
	importDay(t, archive, 13, 0, "--channel", "good", "--set", testHours)
	importDay(t, archive, 13, 3, "--channel", "lossy", "--set", testHours)
	out, _ := mustExit(t, 0, archive, inUTC("show "+tuesday)...)
	wantMatch(t, out, `(?m)^good/D13 +stopped +complete .* -$`)
	wantMatch(t, out, `(?m)^lossy/D13 +stopped +incomplete .*101\.\.103`)
	wantMatch(t, out, `(?m)^absent/2016-09-13 .*no recording`)
	wantMatch(t, out, `moldtape show lossy/D13 .*\nincomplete: .*1 complete\n\z`)
}

func TestShowExplainsADayWithoutAnyRecording(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	importDay(t, archive, 12, 0, "--channel", "absent", "--set", testHours)
	importDay(t, archive, 14, 0, "--channel", "absent", "--set", testHours)
	out, _ := mustExit(t, 1, archive, inUTC("show "+tuesday)...)
	wantMatch(t, out, `(?m)^absent/2016-09-13 +- +incomplete .*no recording`)

	_, advice, _ := strings.Cut(out, "one channel: moldtape ")
	advice, _, _ = strings.Cut(advice, "\n")
	details, _ := mustExit(t, 1, archive, strings.Fields(advice)...)
	wantMatch(t, details, `(?m)^incomplete: `)
}
