package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A reader that ignores the field named in a comment gives that day a better verdict or another cause.
var additions13 = []addition{
	// units
	{"verify units/2026-12-23", 1, `{"days": [
		{"channel": "units.1", "verdict": "complete"}, {"channel": "units.2", "absence": "not_recorded"}]}`},
	// lines
	{"verify lines/2026-12-23", 0, `{"days": [{"verdict": "intact", "unused_lines": ["239.255.2.3:26400"]}]}`},
	// file_began
	{"verify files/2026-12-22", 0, `{"days": [{"verdict": "intact", "blind": [{"cause": "no_file"}]}]}`},
	// running
	{"verify killed/2027-01-05", 1, `{"days": [{"verdict": "incomplete", "lost_outside": 7}]}`},
	// offset_ns
	{"verify ahead/2027-01-05", 1, `{"days": [{"verdict": "unverified", "clock_ahead_seconds": 20.000017356}]}`},
	// control_imports
	{"verify beats/2027-01-05", 1, `{"days": [{"verdict": "unverified", "clock_ahead_seconds": 19.999404976}]}`},
	// site
	{"verify filed/2027-01-05 third/2027-01-05", 1, `{"days": [
		{"verdict": "unverified", "blind": [{"from": "2027-01-05T13:36:50.555596972Z", "cause": "clock_offset"}]},
		{"verdict": "unverified", "blind": [{"from": "2027-01-05T13:36:50.525025274Z", "cause": "clock_offset"}]}]}`},
	// restarts and first_file
	{"verify stepped/2027-01-05", 1, `{"days": [{"verdict": "unverified", "blind": [{"cause": "down"},
		{"from": "2027-01-05T13:36:24.613473374Z", "to": "2027-01-05T13:36:30.547512166Z", "cause": "clock_set_back"}]}]}`},
	// Statement 1 calls these messages pruned, and the next one has their hash.
	{"verify pruned/DAY --strict", 0, `{"statements": {"last": 3, "messages": 20, "unstamped": 0}}`},
}

func TestGoldenArchive13KeepsItsAdditions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	want := golden13.Unpack(t, dir)["archive"]
	wantAdditions(t, dir, additions13)
	WantGolden(t, dir, 1, want)
	wantGoldenDatagrams(t, dir, want)
	wantGoldenDateHold(t, dir)
}

// wantGoldenDateHold imports further recordings. Only one of them has the held date, which is a day in Tokyo.
func wantGoldenDateHold(t *testing.T, dir string) {
	t.Helper()
	Run(t, dir, 0, "import", "case.pcap", "--channel", "case", "--tz", "UTC")
	Run(t, dir, 0, "prune", "--before", "2200-01-01", "--yes")
	var kept []string
	for _, file := range Glob(t, dir, "archive/recordings/*/*/*.sst") {
		kept = append(kept, filepath.Base(filepath.Dir(file)))
	}
	if got, want := strings.Join(kept, " "), "FIRST@1 TOKYO@1"; got != want {
		t.Errorf("prune has kept %q, want %q", got, want)
	}
}

func TestGoldenBackup13RestoresItsArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	want := golden13.Unpack(t, dir)["archive"]
	mustSucceed(t, os.RemoveAll(filepath.Join(dir, "archive")))
	Run(t, dir, 0, "restore", "archive", "--from", "backup")
	wantAdditions(t, dir, additions13)
	WantGolden(t, dir, 1, want)
	Run(t, dir, 0, "backup", "backup") // The mirror can be continued.
	wantGoldenDateHold(t, dir)
}

// The audit log has a prune of that segment. Only the later restore shows that it must exist.
func TestGoldenRestoreHasEndedAPrune(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	golden13.Unpack(t, dir)
	mustSucceed(t, os.RemoveAll(filepath.Join(dir, "archive/recordings/pruned")))
	wantAdditions(t, dir, []addition{{"verify pruned/DAY", 1, `{"verdict": "incomplete", "missing": 20}`}})
}

func TestGoldenRestoredNodeKnowsItsOwnClock(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	want := golden13.Unpack(t, dir)["restored"]
	mustSucceed(t, os.RemoveAll(filepath.Join(dir, "archive")))
	mustSucceed(t, os.Rename(filepath.Join(dir, "restored"), filepath.Join(dir, "archive")))
	wantAdditions(t, dir, []addition{
		{"verify own/2027-01-05 --strict", 0, `{"days": [{"messages": 60, "trusted_clocks": null}]}`},
	})
	WantGolden(t, dir, 0, want)
	if log := Run(t, dir, 0, "audit"); !strings.Contains(log, " new_id ") {
		t.Errorf("the new ID is not listed:\n%s", log)
	}
}

// These fields change no verdict of the golden archive itself. They show when it is the source of a repair.
func TestCopyOfAGoldenCopyNamesTheOriginalAndItsClocks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	golden13.Unpack(t, dir)
	Run(t, dir, 0, "repair", "third/2027-01-05", "--from", "archive", "--archive", "restored")
	const manifest = "recordings/third/DAY@1/manifest.jsonl"
	original := contentOf(t, filepath.Join(dir, "archive", manifest))
	copied := contentOf(t, filepath.Join(dir, "restored", manifest))
	for _, field := range []string{`"copy_of":"[^"]+"`, `"base":"\w+"`, `"site":"\w+","timed":\[.*?\]`} {
		want := regexp.MustCompile(field).Find(original)
		if want == nil || !bytes.Contains(copied, want) {
			t.Errorf("%s: the copy lacks %s:\n%s", field, want, copied)
		}
	}
}

func TestPruneEndsTheWaitOfGoldenLimits(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	golden13.Unpack(t, dir)
	Run(t, dir, 0, "prune", "--max-bytes", "100", "--yes")
	if log := Run(t, dir, 0, "audit"); !regexp.MustCompile(` limits .* max_bytes 100 B\n`).MatchString(log) {
		t.Errorf("the waiting limits are not in force:\n%s", log)
	}
}

// New limits would wait for a day, because these delete more than half of the archive.
func TestGoldenLimitsStayInForce(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	golden13.Unpack(t, dir)
	args, old := ImportArgs(t, dir, 1, 6000), time.Now().Add(-48*time.Hour)
	mustSucceed(t, os.Chtimes(args[1], old, old)) // The messages get the time of their file. So many of today would be a flood.
	Run(t, dir, 0, args...)
	node := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--max-bytes", "2MB")
	node.Event("ready")
	envtest.Eventually(t, "the capture has pruned the import", func() bool {
		return len(Glob(t, dir, "archive/recordings/default/*/*.sst")) == 0
	})
}
