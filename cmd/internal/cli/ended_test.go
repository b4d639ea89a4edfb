package cli

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func oneSession(t *testing.T, archive string) store.Info {
	t.Helper()
	code, out, errs := runCLI(t, archive, "sessions", "--json")
	var list []store.Info
	if err := json.Unmarshal([]byte(out), &list); code != 0 || err != nil || len(list) != 1 {
		t.Fatalf("exit %d, %v, %s %s", code, err, out, errs)
	}
	return list[0]
}

// A session in several files has ended if any of them holds End of Session, in any order
// of the files. An export and a new import keep that state.
func TestImportKeepsTheEndOfSessionFromAnyFile(t *testing.T) {
	t.Parallel()
	a := captureFile(t, "a.pcap", dataTo(lineA, 1, 1, 3), dataTo(lineA, 2, 4, 3))
	b := captureFile(t, "b.pcap", dataTo(lineA, 3, 7, 3), control(lineA, 4, 10, moldcast.EndCount), control(lineA, 5, 10, moldcast.EndCount))
	for _, runs := range [][][]string{{{a, b}}, {{b, a}}, {{a}, {b}}, {{b}, {a}}, {{a, b}, {a}, {b}}} {
		ar := archiveDir(t)
		for _, files := range runs {
			importJSON(t, ar, 0, files...)
		}
		if s := oneSession(t, ar); s.State != store.Ended || s.Messages != 9 || s.Holes != 0 {
			t.Errorf("%v: %+v", runs, s)
		}
		out := filepath.Join(t.TempDir(), "x.pcap")
		if code, _, errs := runCLI(t, ar, "export", "S", "-o", out); code != 0 {
			t.Fatal(errs)
		}
		again := archiveDir(t)
		importJSON(t, again, 0, out)
		if s := oneSession(t, again); s.State != store.Ended || s.Messages != 9 {
			t.Errorf("%v exported: %+v", runs, s)
		}
	}
}

// A tail that was lost before the End of Session is a hole of the export.
func TestExportReportsALostTailAsAHole(t *testing.T) {
	t.Parallel()
	ar := archiveDir(t)
	importJSON(t, ar, 0, captureFile(t, "a.pcap", dataTo(lineA, 1, 1, 3), control(lineA, 4, 10, moldcast.EndCount)))
	out := filepath.Join(t.TempDir(), "x.raw")
	if code, _, errs := runCLI(t, ar, "export", "S", "-o", out); code != 1 || !strings.Contains(errs, "hole 4..9") {
		t.Errorf("exit %d, %s", code, errs)
	}
	if code, _, errs := runCLI(t, ar, "export", "S", "-o", out, "--allow-holes"); code != 0 {
		t.Errorf("exit %d, %s", code, errs)
	}
}
