package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// additions11 has a part of the JSON of each command. README.txt of the zip explains the values.
var additions11 = []struct {
	command string
	code    int
	want    string
}{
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
	t.Parallel()
	dir := t.TempDir()
	want := golden11.Unpack(t, dir)["archive"]
	indexed := time.Unix(0, 1798674783166802737) // With another time of the log, the stored index is not used.
	mustSucceed(t, os.Chtimes(filepath.Join(dir, "archive/audit.log"), indexed, indexed))
	wantAdditions(t, dir)
	WantGolden(t, dir, 1, want)
	wantGoldenDatagrams(t, dir, want)

	// This import only seals the journal. A new statement would judge the hours up to the current date.
	Run(t, dir, 0, "export", "sbe.5/9", "-o", "again.pcap")
	Run(t, dir, 0, "import", "again.pcap", "--feed", "b3-umdf", "--channel", "sbe")
	wantNoJournal(t, dir)
	wantAdditions(t, dir)
	WantGolden(t, dir, 1, want)
}

func wantAdditions(t *testing.T, dir string) {
	t.Helper()
	for _, a := range additions11 {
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

func TestGoldenStatement11ProvesItsTradingHours(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	golden11.Unpack(t, dir)
	Run(t, dir, 0, "evidence", "export", "2026-12-29", "--tz", "UTC", "-o", "proof")
	out := runShell(t, dir, "cd proof; sh check.sh ../key.pub ../tsa-root.pem 2026-12-30..2026-12-30 2026-12-29")
	for _, want := range []string{"sbe.5 on 2026-12-29: complete", "bulk on 2026-12-29: incomplete", "\nOK"} {
		if !strings.Contains(out, want) {
			t.Errorf("check.sh does not print %q:\n%s", want, out)
		}
	}
}
