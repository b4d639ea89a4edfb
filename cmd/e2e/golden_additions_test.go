package e2e

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// An addition has a part of the JSON of a command. README.txt of the zip explains the values.
type addition struct {
	command string
	code    int
	want    string
}

var additions11 = []addition{
	{"cat sbe.5/9 --from-seq 160", 0, `{"name": "Harvest", "apples": 1160}`},
	{"verify 2026-12-29", 1, `{"deleted": ["mold/WRONG"], "statements": {"messages": 786, "unstamped": 0}, "days": [
		{"channel": "acme.3", "verdict": "complete", "from": "2026-12-29T14:30:00Z", "to": "2026-12-29T14:31:00Z"},
		{"channel": "bulk", "verdict": "incomplete", "missing": 2},
		{"channel": "sbe.5", "verdict": "complete", "messages": 120}]}`},
	{"verify sbe.5/2026-12-30", 0, `{"days": [{"absence": "closed"}]}`},
	{"show acme.3/2026-12-29", 0, `{"timestamps": [{"source": "metamako", "offset_ns": -37e9, "inexact_packets": 1}]}`},
	{"show bulk/TUE001", 0, `{"timestamps": [{"source": "file", "offset_ns": -37e9}],
		"feed": {"name": "bulk", "row": "count=14:1 header=15 order=big sequence=6:8 session=0:6"}}`},
	{"show live/OUTAGE", 0, `{"senders": ["192.0.2.1", "192.0.2.2", "192.0.2.3"],
		"timestamps": [{"source": "metamako", "offset_ns": -37e9, "inexact_packets": 2}],
		"outages": [{"from": "2026-12-30T23:52:48.459405545Z", "to": "2026-12-30T23:52:51.552703478Z"}],
		"line_quality": {"late": [{"line": "B", "lag": {"median_seconds": 0.002}}],
			"lines": [{"total": {"first": 100, "lost": 0}}, {"total": {"packets": 98, "lost": 4}}]}}`},
	{"show killed.3/8", 0, `{"senders": ["192.0.2.1", "192.0.2.2", "192.0.2.3"],
		"timestamps": [{"source": "metamako", "offset_ns": -37e9, "inexact_packets": 1}],
		"line_quality": {"late": [{"line": "B"}],
			"lines": [{"total": {"first": 50}}, {"total": {"lost": 2, "latency": {"median_seconds": 0.00204}}}]}}`},
}

func TestGoldenArchive11KeepsItsAdditions(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	want := golden11.Unpack(t, dir)["archive"]
	indexed := time.Unix(0, 1798674783166802737) // With another time of the log, the stored index is not used.
	mustSucceed(t, os.Chtimes(filepath.Join(dir, "archive/audit.log"), indexed, indexed))
	wantAdditions(t, dir, additions11)
	WantGolden(t, dir, 1, want)
	wantGoldenDatagrams(t, dir, want)

	// This import only seals the journal. A new statement would judge the hours up to the current date.
	Run(t, dir, 0, "export", "sbe.5/9", "-o", "again.pcap")
	Run(t, dir, 0, "import", "again.pcap", "--feed", "b3-umdf", "--channel", "sbe")
	wantNoJournal(t, dir)
	wantAdditions(t, dir, additions11)
	WantGolden(t, dir, 1, want)
}

// additions12 needs the date of the capture.
func additions12(date string) []addition {
	return []addition{
		{"cat cmeloop --from-seq 15", 0, `{"packet_seq": 5, "apples": 1005}`},
		{"cat killed --from-seq 15", 0, `{"name": "Harvest", "apples": 1005}`},
		{"show acme.3/7", 0, `{"hole_list": [{"first_seq": 21, "last_seq": 22}]}`},
		{"verify week/2026-12-21 week/2026-12-22 week/2026-12-23 week/2026-12-24", 0, `{"days": [
			{"verdict": "complete", "to": "2026-12-21T14:31:00Z", "messages": 12},
			{"verdict": "complete", "to": "2026-12-22T14:32:00Z", "messages": 24},
			{"verdict": "complete", "to": "2026-12-23T14:31:00Z", "messages": 12},
			{"absence": "closed"}], "statements": {"last": 3, "unstamped": 0}}`},
		// Only the evidence of the peer makes these two complete.
		{"verify tail/" + date, 0, `{"days": [{"verdict": "complete", "messages": 46}]}`},
		{"verify reset/" + date, 0, `{"days": [{"verdict": "complete", "messages": 90, "recordings": ["reset.3/8@2", "reset.3/8@3"]}]}`},
		// This fails unless the hours of the channels week and removed have ended.
		{"verify " + date, 0, `{"redundant": ["reset.3/8"]}`},
	}
}

func wantGolden12(t *testing.T, dir string, want map[string][]Golden) {
	t.Helper()
	wantAdditions(t, dir, additions12(path.Base(want["day"][0].Recording)))
	for _, g := range slices.Concat(want["redundant"], want["day"]) {
		var got Golden
		got.hash(t, Run(t, dir, 0, "export", g.Recording, "--allow-holes", "--format", "ndjson", "-o", "-"))
		if got.Messages != g.Messages {
			t.Errorf("%s has other messages than its venue has sent", g.Recording)
		}
	}
}

func TestGoldenArchive12KeepsItsAdditions(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	want := golden12.Unpack(t, dir)
	wantGolden12(t, dir, want)
	WantGolden(t, dir, 1, want["archive"])
	wantGoldenDatagrams(t, dir, want["archive"])
}

func TestGoldenBackup12RestoresItsArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	want := golden12.Unpack(t, dir)
	Run(t, dir, 0, "backup", "backup") // The mirror can be continued.

	dir = t.TempDir()
	golden12.Unpack(t, dir)
	mustSucceed(t, os.RemoveAll(filepath.Join(dir, "archive")))
	Run(t, dir, 0, "backup", "archive", "--archive", "backup")
	wantGolden12(t, dir, want)
	WantGolden(t, dir, 1, want["archive"])
}

// Only a large archive uses the cached descriptions. It must not trust those of version 1.2.
func TestGoldenArchive12KeepsItsAdditionsWhenItGrows(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	want := golden12.Unpack(t, dir)
	Run(t, dir, 0, "import", "many.pcap", "--filter", "239.255.0.4:26400", "--channel", "many")
	wantNoJournal(t, dir)
	wantGolden12(t, dir, want)
}

func wantAdditions(t *testing.T, dir string, additions []addition) {
	t.Helper()
	for _, a := range additions {
		got := Run(t, dir, a.code, strings.Fields(a.command+" --json --tz UTC")...)
		if !includesJSON(Decoded[any](t, got), Decoded[any](t, a.want)) {
			t.Errorf("%s:\ngot  %s\nwant %s", a.command, got, a.want)
		}
	}
}

// includesJSON reports whether got equals want, apart from further members of its objects.
func includesJSON(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		object, _ := got.(map[string]any)
		for name, member := range want {
			if !includesJSON(object[name], member) {
				return false
			}
		}
		return true
	case []any:
		list, _ := got.([]any)
		return slices.EqualFunc(list, want, includesJSON)
	}
	return got == want
}

func TestGoldenStatementsProveTheirTradingHours(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	signedOn := regexp.MustCompile(`# signed (.{10})`)
	for _, c := range []struct {
		zip  GoldenZip
		date string
		want []string
	}{
		{golden11, "2026-12-29", []string{"sbe.5 on 2026-12-29: complete", "bulk on 2026-12-29: incomplete", "\nOK"}},
		{golden12, "2026-12-23", []string{"week on 2026-12-23: complete", "an early close", "\nOK"}},
		{golden13, "2027-01-05", []string{"ahead on 2027-01-05: unverified", "killed on 2027-01-05: incomplete", "\nOK"}},
	} {
		dir := t.TempDir()
		c.zip.Unpack(t, dir)
		Run(t, dir, 0, "evidence", "export", c.date, "--tz", "UTC", "-o", "proof")
		signed := signedOn.FindAllStringSubmatch(runShell(t, dir, "cat archive/evidence/*.txt"), -1)
		days := signed[0][1] + ".." + signed[len(signed)-1][1]
		out := runShell(t, dir, "cd proof; TZ=UTC sh check.sh ../key.pub ../tsa-root.pem "+days+" "+c.date)
		for _, want := range c.want {
			if !strings.Contains(out, want) {
				t.Errorf("%s: check.sh does not print %q:\n%s", c.zip.name, want, out)
			}
		}
	}
}
