package importer_test

import (
	"encoding/json"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// An import into a temporary archive makes its plan from the beginning of a file. Whatever follows, the result must be that of an
// import that has surveyed the whole file first.
func TestOnePassGivesTheResultOfTwo(t *testing.T) {
	t.Parallel()
	const beginning = 4200 // packets
	var first []dgram
	for q := 1; q <= beginning; q++ {
		first = append(first, dataTo(lineA, moldcast.Stamp(q), q, 1))
	}
	const next = beginning + 1
	for name, c := range map[string]struct {
		rest        []dgram
		isReadTwice bool
	}{
		"a hole and a late packet":    {[]dgram{dataTo(lineA, 5000, next+5, 1), dataTo(lineA, 5001, next, 1)}, false},
		"a copy that differs":         {[]dgram{dataOf("S", lineA, 5000, 7, 1, "other")}, false},
		"a new session":               {[]dgram{dataOf("T", lineA, 5000, 1, 1, "m")}, false},
		"other traffic":               {[]dgram{{t0 + 5000, client, []byte("no feed")}}, false},
		"a second line begins late":   {[]dgram{dataTo(lineB, 5000, beginning, 1), dataTo(lineB, 5001, next, 1)}, true},
		"another channel begins late": {[]dgram{dataOf("T", netip.MustParseAddrPort("239.2.2.2:1234"), 5000, 1, 3, "m")}, true},
	} {
		file := captureFile(t, "x.pcap", slices.Concat(first, c.rest)...)
		once, twice, isDiscarded := archiveDir(t), archiveDir(t), false
		discard := func() error {
			isDiscarded = true
			return os.RemoveAll(once)
		}
		got, want := tryImport(t, once, config{Discard: discard}, file), tryImport(t, twice, config{}, file)
		if got, want := findingsOf(got), findingsOf(want); got != want {
			t.Errorf("%s: the report is\n%s, want\n%s", name, got, want)
		}
		if exportAs(t, once, "S", capfile.NDJSON) != exportAs(t, twice, "S", capfile.NDJSON) {
			t.Errorf("%s: the messages differ", name)
		}
		if isDiscarded != c.isReadTwice {
			t.Errorf("%s: the first pass is discarded: %v", name, isDiscarded)
		}
	}
}

// findingsOf returns a report without the sizes on disk and the time of the import.
func findingsOf(r *importer.Report) string {
	text, _ := json.Marshal([]any{r.Verdict, r.Files, r.Streams, r.Refused, r.Sessions, r.FaultList, r.Notes})
	return string(text)
}
