package e2e

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// killed runs the binary and kills it after the given time. It reports whether the process
// was still running.
func killed(t *testing.T, dir string, after time.Duration, args ...string) bool {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command(self, args...)
	c.Args[0] = "moldtape"
	c.Dir = dir
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	timer := time.AfterFunc(after, func() { _ = c.Process.Kill() })
	defer timer.Stop()
	err = c.Wait()
	if code := c.ProcessState.ExitCode(); code > 0 {
		t.Fatalf("exit %d: %v", code, err)
	}
	return err != nil
}

// Imports into one archive are killed repeatedly at random moments. A final import
// completes, and the archive equals that of an undisturbed import.
func TestKilledImportResumes(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	n := moldcast.Seq(envtest.Size(30_000, 6000))
	rng := envtest.Rand(1, 1)
	files := t.TempDir()
	a, b := ImportArgs(t, files, 1, n*2/3), ImportArgs(t, files, n/3, n+1)

	whole := t.TempDir()
	begun := time.Now()
	Run(t, whole, 0, a...)
	took := time.Since(begun)
	Run(t, whole, 0, b...)
	root := Run(t, whole, 0, "verify", "--hash")
	if !bytes.Equal(Exported(t, whole, "E2E"), BigFile(n+1)) {
		t.Fatal("two overlapping files were not merged")
	}

	hits := 0
	const least = 3 // Some imports must be killed, even if the machine was slower when took was measured.
	for round := 0; round < envtest.Size(5, 2) || hits < least && round < 20; round++ {
		dir := t.TempDir()
		order := [][]string{a, b}
		if round%2 == 1 {
			order[0], order[1] = order[1], order[0]
		}
		for _, args := range order {
			for range 4 {
				if killed(t, dir, time.Duration(rng.Int64N(int64(took))), args...) {
					hits++
				} else { // The machine is faster now than during the measurement.
					took = took * 3 / 4
				}
			}
			Run(t, dir, 0, args...)
		}
		if got := Run(t, dir, 0, "verify", "--hash"); got != root {
			t.Errorf("root after kills:\n%swant\n%s", got, root)
		}
		if !bytes.Equal(Exported(t, dir, "E2E"), BigFile(n+1)) {
			t.Error("the export differs from what was imported")
		}
		var shown struct {
			ImportList []store.Fill `json:"import_list"`
		}
		if err := json.Unmarshal([]byte(Run(t, dir, 0, "show", "E2E", "--json")), &shown); err != nil {
			t.Fatal(err)
		}
		for _, i := range shown.ImportList {
			if stoppedEarly := i.LastSeq < n/3-1; stoppedEarly && !i.Unfinished {
				t.Errorf("a killed import looks finished: %+v", i)
			}
		}
	}
	t.Logf("%d imports were killed, within %v", hits, took.Round(time.Millisecond))
	if hits < least {
		t.Error("too few imports were killed")
	}
}
