package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

func copyOf(t *testing.T, archive string) string {
	t.Helper()
	dir := archiveDir(t)
	noError(t, os.CopyFS(dir, os.DirFS(archive)))
	return dir
}

// wantVerdict checks that verify, sessions and show agree. It returns the output of verify.
func wantVerdict(t *testing.T, archive, name string, want store.Verdict) string {
	t.Helper()
	code, strictCode := 1, 1
	if want.Sound() {
		code = 0
	}
	if want == store.Complete {
		strictCode = 0
	}
	out, _ := mustExit(t, code, archive, "verify", name)
	wantMatch(t, out, fmt.Sprintf(`(?m)^%s: .*\n\z`, want))
	field := fmt.Sprintf(`"verdict":%q`, want)
	report, _ := mustExit(t, strictCode, archive, "verify", name, "--strict", "--json")
	wantMatch(t, report, `^\{`+field)
	_, shown, _ := runCLI(t, archive, "show", name, "--json")
	wantMatch(t, shown, field)
	_, listed, _ := runCLI(t, archive, "sessions")
	wantMatch(t, listed, fmt.Sprintf(`(?m)^\S*%s +\S+ +%s `, name, want))
	return out
}

func wantMatch(t *testing.T, output, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(output) {
		t.Errorf("no match for %s in:\n%.3000s", pattern, output)
	}
}

// cutLines removes the lines of a log from the first one that contains a text.
func cutLines(t *testing.T, file, text string) {
	t.Helper()
	content, err := os.ReadFile(file)
	noError(t, err)
	lines := slices.Collect(strings.Lines(string(content)))
	first := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, text) })
	noError(t, os.WriteFile(file, []byte(strings.Join(lines[:first], "")), 0o644))
}

func TestDeletedFilesAreNamedUntilTheyAreRestored(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	unsealed := flippable(t)
	sealed := copyOf(t, unsealed)
	mustExit(t, 0, sealed, "repair", "FLIP")
	held := copyOf(t, sealed)
	mustExit(t, 0, held, "hold", "FLIP", "--reason", "case 2")
	for _, c := range []struct {
		archive, deleted string
		cutManifestAt    string
		fault            string
		repaired         store.Verdict
	}{
		{unsealed, "journal/000003", "", "journal/000003: the journal was deleted", store.Complete},
		{unsealed, flipDir, "", "000001.sst", store.Complete},
		{sealed, flipDir, "", "the recording was deleted", store.Complete},
		{sealed, "recordings", "", "the recording was deleted", store.Complete},
		{sealed, flipDir + "000003.sst", `"number":3`, "000003.sst", store.Complete},
		{sealed, flipDir + "manifest.jsonl", "", "000002.sst: the file is not in the manifest", store.Complete},
		{held, flipDir, "", "the recording is on hold and was deleted", store.Complete},
		{sealed, "audit.log", "", "audit.log: the file is missing", store.Incomplete},
	} {
		t.Run(c.deleted, func(t *testing.T) {
			t.Parallel()
			archive := copyOf(t, c.archive)
			noError(t, os.RemoveAll(filepath.Join(archive, c.deleted)))
			if c.cutManifestAt != "" {
				cutLines(t, filepath.Join(archive, flipDir, "manifest.jsonl"), c.cutManifestAt)
			}
			wantMatch(t, wantVerdict(t, archive, "FLIP", store.Incomplete), "(?m)^fault: .*"+c.fault)
			mustExit(t, 1, archive, "verify")
			runCLI(t, archive, "repair", "FLIP", "--from", c.archive)
			wantVerdict(t, archive, "FLIP", c.repaired)
			if !slices.Equal(exported(t, archive, "FLIP"), exported(t, sealed, "FLIP")) {
				t.Error("the messages differ after the repair")
			}
		})
	}
}

func TestAcceptedFaultIsAuditedAndNeverComplete(t *testing.T) {
	t.Parallel()
	archive := flippable(t)
	noError(t, os.Remove(filepath.Join(archive, "audit.log")))
	mustExit(t, 1, archive, "audit")
	mustExit(t, 1, archive, "repair", "FLIP")
	mustExit(t, 2, archive, "repair", "FLIP", "--accept")
	mustExit(t, 0, archive, "repair", "FLIP", "--accept", "--reason", "ticket 7")
	wantMatch(t, wantVerdict(t, archive, "FLIP", store.Intact), "accepted: ")
	_, log, _ := runCLI(t, archive, "audit")
	wantMatch(t, log, " accepted .*ticket 7")
}

// wholeSession returns the packets of a session of 100 messages, one in each millisecond.
func wholeSession(name, tag string) (ds []dgram) {
	for q := 1; q <= 100; q++ {
		ds = append(ds, dataOf(name, lineA, moldcast.Stamp(q)*1e6, q, 1, tag))
	}
	session, _ := moldcast.ParseSession(name)
	return append(ds, dgram{t0 + 101e6, lineA, moldcast.AppendHeader(nil, session, 101, moldcast.EndCount)})
}

func importOf(t *testing.T, ds ...dgram) string {
	t.Helper()
	archive := archiveDir(t)
	mustExit(t, 0, archive, "import", captureFile(t, "day.pcap", ds...), "--channel", "c")
	return archive
}

func TestSegmentOfAnotherRecordingIsRefusedAndReplaced(t *testing.T) {
	t.Parallel()
	backup := importOf(t, slices.Concat(wholeSession("A", "a"), wholeSession("B", "b"))...)
	archive := copyOf(t, backup)
	foreign, err := os.ReadFile(filepath.Join(archive, "recordings/c/B@1/000001.sst"))
	noError(t, err)
	noError(t, os.WriteFile(filepath.Join(archive, "recordings/c/A@1/000001.sst"), foreign, 0o644))
	if out, _ := mustExit(t, 1, archive, "export", "A", "-o", "-", "--format", "ndjson"); out != "" {
		t.Errorf("the export has messages: %.200s", out)
	}
	wantVerdict(t, archive, "A", store.Incomplete)
	mustExit(t, 1, archive, "repair", "A")
	mustExit(t, 1, archive, "repair", "A", "--accept", "--reason", "a hole cannot be accepted")
	wantVerdict(t, archive, "A", store.Incomplete)
	mustExit(t, 0, archive, "repair", "A", "--from", backup)
	wantVerdict(t, archive, "A", store.Complete)
	if !slices.Equal(exported(t, archive, "A"), exported(t, backup, "A")) {
		t.Error("the messages differ from those of the backup")
	}
}

// contentsOf returns the hash of each file of an archive by its name.
func contentsOf(t *testing.T, archive string) map[string][sha256.Size]byte {
	t.Helper()
	contents := map[string][sha256.Size]byte{}
	noError(t, filepath.WalkDir(archive, func(name string, _ fs.DirEntry, err error) error {
		content, _ := os.ReadFile(name) // A directory has none.
		contents[name] = sha256.Sum256(content)
		return err
	}))
	return contents
}

func TestOnlyAVerificationStoresDamage(t *testing.T) {
	t.Parallel()
	good := flippable(t)
	archive := flipped(t, good, flipDir+"000001.sst", func([]byte) int { return 8 * 100 })
	before := contentsOf(t, archive)
	for _, reader := range [][]string{{"export", "FLIP", "-o", "-", "--format", "ndjson"}, {"cat", "FLIP"}} {
		_, stderr := mustExit(t, 1, archive, reader...)
		wantMatch(t, stderr, "moldtape verify")
	}
	mustExit(t, 0, archive, "show", "FLIP")
	other := flipped(t, good, flipDir+"000001.sst", func(b []byte) int { return 8 * (len(b) - 1) })
	mustExit(t, 1, other, "repair", "FLIP", "--from", archive)
	if !maps.Equal(contentsOf(t, archive), before) {
		t.Error("a reader has changed the archive")
	}

	mustExit(t, 1, archive, "verify")
	listed, _ := mustExit(t, 0, archive, "sessions")
	wantMatch(t, listed, `FLIP +ended +incomplete .* [1-9]\d* +\S+ KiB`)
	mustExit(t, 0, archive, "repair", "FLIP", "--from", good)
	wantVerdict(t, archive, "FLIP", store.Complete)
}

// joined returns an archive whose messages 41..60 came from a file of their own, without a proof.
func joined(t *testing.T, middle []dgram) string {
	t.Helper()
	day := wholeSession("S", "m")
	archive := importOf(t, slices.Concat(day[:40], day[60:])...)
	mustExit(t, 0, archive, "hold", "S", "--reason", "case 3")
	for i := range middle {
		middle[i].at += moldcast.Stamp(time.Minute)
	}
	mustExit(t, 0, archive, "import", captureFile(t, "made-up.pcap", middle...), "--channel", "c")
	wantVerdict(t, archive, "S", store.Unverified)
	return archive
}

func TestImportIntoARecordingIsAuditedAndShown(t *testing.T) {
	t.Parallel()
	archive := joined(t, wholeSession("S", "x")[40:60])
	log, _ := mustExit(t, 0, archive, "audit")
	wantMatch(t, log, ` import +c/S +\S+@\S+ .*made-up\.pcap`)
	shown, _ := mustExit(t, 0, archive, "show", "S")
	wantMatch(t, shown, `(?m)^.*\S+@\S+.*made-up\.pcap|^.*made-up\.pcap.*\S+@\S+`)
}

func TestDiscontinuityEndsOnlyWithAProofOrAnAcceptance(t *testing.T) {
	t.Parallel()
	whole := importOf(t, wholeSession("S", "m")...)
	archive := joined(t, wholeSession("S", "m")[40:60])
	mustExit(t, 1, archive, "repair", "S", "--from", copyOf(t, archive)) // A backup has the same discontinuity.
	wantVerdict(t, archive, "S", store.Unverified)
	mustExit(t, 0, archive, "repair", "S", "--from", whole)
	wantVerdict(t, archive, "S", store.Complete)

	archive = joined(t, wholeSession("S", "x")[40:60])
	mustExit(t, 1, archive, "repair", "S", "--from", whole)
	wantVerdict(t, archive, "S", store.Unverified)
	mustExit(t, 0, archive, "repair", "S", "--accept", "--reason", "the venue confirms it")
	wantVerdict(t, archive, "S", store.Intact)
}

func TestEmptySelectionIsNeverComplete(t *testing.T) {
	t.Parallel()
	archive := archiveDir(t)
	a, err := store.OpenWriter(archive, store.Options{})
	noError(t, err)
	noError(t, a.Close())
	mustExit(t, 1, archive, "verify", "--strict")
	mustExit(t, 1, archive, "verify", "--strict", "--from-time", "09:30", "--to-time", "16:00")
	mustExit(t, 1, importOf(t, wholeSession("S", "m")...), "verify", "--strict", "--from-time", "2030-01-01T09:30:00Z", "--to-time", "2030-01-01T16:00:00Z")
}

// periodVerdict returns the verdict on a period of a recording.
func periodVerdict(t *testing.T, archive, name string, from, to time.Time) store.Verdict {
	t.Helper()
	_, out, errs := runCLI(t, archive, "verify", name, "--json", "--from-time", from.Format(time.RFC3339Nano), "--to-time", to.Format(time.RFC3339Nano))
	var report struct{ Verdict store.Verdict }
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatal(err, errs)
	}
	return report.Verdict
}

func TestPeriodIsCompleteOnlyIfPacketsEncloseIt(t *testing.T) {
	t.Parallel()
	const ms = moldcast.Stamp(time.Millisecond)
	day := wholeSession("S", "m")
	heartbeats := []dgram{control(lineA, 900*ms, 101, 0), control(lineA, 1900*ms, 101, 0)}
	archive := importOf(t, slices.Concat(day[10:40], day[42:100], heartbeats)...)
	for _, c := range []struct {
		from, to moldcast.Stamp
		want     store.Verdict
	}{
		{12, 39, store.Complete},
		{44, 99, store.Complete},
		{44, 1800, store.Complete},
		{1000, 1800, store.Complete},
		{5, 39, store.Intact},
		{44, 2000, store.Intact},
		{3000, 4000, store.Intact},
		{12, 41, store.Incomplete},
		{41, 42, store.Incomplete},
		{42, 99, store.Incomplete},
		{12, 99, store.Incomplete},
	} {
		if got := periodVerdict(t, archive, "S", (t0 + c.from*ms).Time(), (t0 + c.to*ms).Time()); got != c.want {
			t.Errorf("%d..%d ms is %s, want %s", c.from, c.to, got, c.want)
		}
	}
}

func TestTimeOfDayNeverMeansAnotherDayOfALongRecording(t *testing.T) {
	t.Parallel()
	var week []dgram // One message per hour, from 2016-09-13 20:50 UTC. That of 12:50 on the 15th is lost.
	for q := 1; q <= 100; q++ {
		if q != 41 {
			week = append(week, dataTo(lineA, moldcast.Stamp(time.Duration(q-1)*time.Hour), q, 1))
		}
	}
	archive := importOf(t, week...)
	const day15 = moldcast.Stamp(30 * time.Hour) // Another channel begins on that day, and is complete.
	var whole []dgram
	for q := 1; q <= 20; q++ {
		whole = append(whole, dataOf("T", lineB, day15+moldcast.Stamp(time.Duration(q)*time.Hour), q, 1, "m"))
	}
	other := captureFile(t, "other.pcap", whole...)
	mustExit(t, 0, archive, "import", other, "--channel", "other")
	for _, c := range []struct {
		name, from, to string
		code           int
		period         string
	}{
		{"c/2016-09-14", "09:30", "16:00", 0, "2016-09-14 09:30:00 UTC to 2016-09-14 16:00"},
		{"c/2016-09-15", "09:30", "16:00", 1, "2016-09-15 09:30:00 UTC to 2016-09-15 16:00"},
		{"c/2016-09-14", "17:00", "16:00", 1, "2016-09-14 17:00:00 UTC to 2016-09-15 16:00"},
		{"c/2016-09-15", "17:00", "16:00", 0, "2016-09-15 17:00:00 UTC to 2016-09-16 16:00"},
		{"S", "2016-09-16 09:30", "16:00", 0, "2016-09-16 09:30:00 UTC to 2016-09-16 16:00"},
		{"S", "09:30", "16:00", 2, ""},
		{"other/2016-09-15", "09:30", "16:00", 0, ""},
		{"2016-09-15", "09:30", "16:00", 1, ""},
		{"c/yesterday", "09:30", "16:00", 1, `(?s)2016-09-17 09:30:00 UTC to 2016-09-17 16:00.*\ncomplete`}, // That day is years old.
	} {
		out, _ := mustExit(t, c.code, archive, "verify", c.name, "--strict", "--tz", "UTC", "--from-time", c.from, "--to-time", c.to)
		wantMatch(t, out, c.period)
	}
}

func TestPeriodIsNotCompleteByChance(t *testing.T) {
	t.Parallel()
	const hour, day = moldcast.Stamp(time.Hour), moldcast.Stamp(24 * time.Hour)
	// everyMinute begins at 20:50 UTC of the given day, and the period is from 21:30 to 23:00.
	everyMinute := func(session string, start moldcast.Stamp, first, last int) (ds []dgram) {
		for q := first; q <= last; q++ {
			ds = append(ds, dataOf(session, lineA, start+moldcast.Stamp(q-1)*hour/60, q, 1, "m"))
		}
		return ds
	}
	period := []string{"--from-time", "21:30", "--to-time", "23:00"}
	nextDay := everyMinute("T", day, 1, 180)
	for name, c := range map[string]struct {
		packets []dgram
		args    []string
		want    store.Verdict
	}{
		"two whole days":               {slices.Concat(everyMinute("S", 0, 1, 180), nextDay), period, store.Complete},
		"one day has lost the period":  {slices.Concat(everyMinute("S", 0, 1, 9), []dgram{control(lineA, 3*hour, 181, moldcast.EndCount)}, nextDay), period, store.Incomplete},
		"one day stops before it":      {slices.Concat(everyMinute("S", 0, 1, 9), nextDay), period, store.Intact},
		"the last time is wrong":       {append(everyMinute("S", 0, 1, 60), dataTo(lineA, 9*hour, 61, 1)), period, store.Intact},
		"the first time is wrong":      {slices.Concat([]dgram{dataTo(lineA, -2*hour, 59, 1)}, everyMinute("S", 0, 60, 180)), period, store.Intact},
		"it begins after the end":      {wholeSession("S", "m"), []string{"--from-time", "2020-01-01"}, store.Intact},
		"it ends before the beginning": {wholeSession("S", "m"), []string{"--to-time", "2010-01-01"}, store.Intact},
		"it begins within the session": {wholeSession("S", "m"), []string{"--from-time", "20:50:31.05"}, store.Complete},
	} {
		_, out, errs := runCLI(t, importOf(t, c.packets...), append([]string{"verify", "--tz", "UTC"}, c.args...)...)
		t.Run(name, func(t *testing.T) { wantMatch(t, out+errs, fmt.Sprintf(`(?m)^%s: .*\n\z`, c.want)) })
	}
}

func TestEndBelowRepeatedHeartbeatsLeavesADoubt(t *testing.T) {
	t.Parallel()
	const second = moldcast.Stamp(time.Second)
	for _, end := range []int{1, 101} {
		packets := wholeSession("S", "m")[:100]
		for i := range moldcast.Stamp(20) {
			packets = append(packets, control(lineA, (i+1)*second, 121, 0))
		}
		for i := range moldcast.Stamp(3) {
			packets = append(packets, control(lineA, (i+30)*second, end, moldcast.EndCount))
		}
		mustExit(t, 1, importOf(t, packets...), "verify")
	}
}

func TestSourceCannotProveADiscontinuityWithASideThatItHasSupplied(t *testing.T) {
	t.Parallel()
	first, second := wholeSession("S", "a"), wholeSession("S", "b")
	for i := range second {
		second[i].at += moldcast.Stamp(time.Minute)
	}
	archive := importOf(t, first[:20]...)
	for _, part := range [][]dgram{first[20:40], second[45:]} {
		mustExit(t, 0, archive, "import", captureFile(t, "part.pcap", part...), "--channel", "c")
	}
	mustExit(t, 1, archive, "repair", "S", "--from", importOf(t, second[40:]...))
	wantVerdict(t, archive, "S", store.Unverified)
	noError(t, os.Remove(filepath.Join(archive, "recordings/c/S@1/000002.sst")))
	mustExit(t, 1, archive, "repair", "S", "--from", importOf(t, second[20:]...))
	wantVerdict(t, archive, "S", store.Unverified)
}

func TestCorpusIsIntactAndEachPeriodInsideIsComplete(t *testing.T) {
	t.Parallel()
	corpus := envtest.Corpus(t)
	files, err := filepath.Glob(filepath.Join(corpus, "../feeds/real/*.pcap.zst"))
	noError(t, err)
	random := envtest.Rand(32, 1)
	for _, file := range append(files, corpus+"/nasdaq-totalview-2016/nasdaq.pcap", corpus+"/../feeds/iex-2026/deep.pcap.zst") {
		archive := archiveDir(t)
		out, _ := mustExit(t, 0, archive, "import", file)
		wantMatch(t, out, `(?m)^intact: .*\n\z`)
		mustExit(t, 1, archive, "verify", "--strict")
		a, err := store.Open(archive, store.Options{})
		noError(t, err)
		loaded, err := a.Load(store.Query{})
		infos := loaded.Infos()
		noError(t, err)
		noError(t, a.Close())
		for _, info := range infos {
			first, length := *info.FirstTime, int64(info.LastTime.Sub(*info.FirstTime))
			for i := range envtest.Size(20, 3) {
				from := random.Int64N(length)
				to := from + 1 + random.Int64N(length-from)
				if i == 0 {
					from, to = 1, length
				}
				got := periodVerdict(t, archive, info.Ref().String(), first.Add(time.Duration(from)), first.Add(time.Duration(to)))
				if got != store.Complete {
					t.Errorf("%s: %v is %s from %v to %v", file, info.Ref(), got, time.Duration(from), time.Duration(to))
				}
			}
		}
	}
}

func TestReadersFollowTheVerdictOnTheirRange(t *testing.T) {
	t.Parallel()
	unverified := joined(t, wholeSession("S", "x")[40:60])
	mustExit(t, 0, unverified, "import", captureFile(t, "whole.pcap", wholeSession("T", "m")...), "--channel", "c")
	accepted := copyOf(t, unverified)
	mustExit(t, 0, accepted, "repair", "S", "--accept", "--reason", "the venue confirms it")
	cutOff := flippable(t)
	mustExit(t, 0, cutOff, "repair", "FLIP") // It seals the journal.
	noError(t, os.Remove(filepath.Join(cutOff, flipDir, "000003.sst")))
	cutLines(t, filepath.Join(cutOff, flipDir, "manifest.jsonl"), `"number":3`)
	dropped := withDroppedTail(t)
	for _, c := range []struct {
		archive, args string
		code          int
		stderr        string
	}{
		{unverified, "S --strict", 1, "--strict: c/S is unverified: .*possible restart"},
		{unverified, "S --strict --from-seq 40 --to-seq 50", 1, "unverified"},
		{unverified, "S --strict --loop 2 --as-session RUN", 1, "unverified"},
		{unverified, "T S --strict", 1, "c/S is unverified"},
		{unverified, "S --strict --to-seq 20", 0, `\A\z`},
		{unverified, "T --strict", 0, `\A\z`},
		{unverified, "S", 0, "in doubt: possible restart"},
		{accepted, "S --strict", 0, ""},
		{dropped, "S --strict", 1, "incomplete: .*loss of unknown size"},
		{dropped, "S --strict --to-seq 20", 0, `\A\z`},
		{cutOff, "FLIP --strict", 1, "1 damaged range"},
	} {
		args := strings.Fields("replay --group 127.0.0.1:9 --interface lo --speed max --linger 0s --json " + c.args)
		_, stderr := mustExit(t, c.code, c.archive, args...)
		wantMatch(t, stderr, c.stderr)
	}
	for _, archive := range []string{unverified, dropped} {
		for _, reader := range []string{"cat S", "export S -o -"} {
			for flag, code := range map[string]int{"": 1, " --allow-holes": 0} {
				_, stderr := mustExit(t, code, archive, strings.Fields(reader+flag)...)
				wantMatch(t, stderr, "in doubt: ")
			}
		}
	}
}

// withDroppedTail returns an archive whose host has dropped packets after message 50.
func withDroppedTail(t *testing.T) string {
	t.Helper()
	archive := importOf(t, wholeSession("S", "m")[:50]...)
	a, err := store.OpenWriter(archive, store.Options{})
	noError(t, err)
	ref, err := a.Find("S")
	noError(t, err)
	r, err := a.Record(ref)
	noError(t, err)
	r.AddDoubt(moldcast.Doubt{Reason: moldcast.Dropped})
	noError(t, r.Close())
	noError(t, a.Close())
	return archive
}
