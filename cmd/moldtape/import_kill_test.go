package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// importArgs writes the messages [first, next) to a file in dir, and returns the arguments
// that import it.
func importArgs(t *testing.T, dir string, first, next moldcast.Seq) []string {
	t.Helper()
	file := filepath.Join(dir, fmt.Sprintf("%d-%d.bin", first, next))
	if err := os.WriteFile(file, appendMessages(nil, big, first, next), 0o644); err != nil {
		t.Fatal(err)
	}
	return []string{"import", file, "--session", "E2E", "--first-seq", fmt.Sprint(first)}
}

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
	t.Parallel()
	n := moldcast.Seq(testenv.Size(30_000, 6000))
	rng := testenv.Rand(1, 1)
	files := t.TempDir()
	a, b := importArgs(t, files, 1, n*2/3), importArgs(t, files, n/3, n+1)

	whole := t.TempDir()
	begun := time.Now()
	run(t, whole, 0, a...)
	took := time.Since(begun)
	run(t, whole, 0, b...)
	root := run(t, whole, 0, "verify", "--root")
	if !bytes.Equal(exported(t, whole, "E2E"), bigFile(n+1)) {
		t.Fatal("two overlapping files were not merged")
	}

	hits := 0
	const least = 3 // Some imports must be killed, even if the machine was slower when took was measured.
	for round := 0; round < testenv.Size(5, 2) || hits < least && round < 20; round++ {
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
			run(t, dir, 0, args...)
		}
		if got := run(t, dir, 0, "verify", "--root"); got != root {
			t.Errorf("root after kills:\n%swant\n%s", got, root)
		}
		if !bytes.Equal(exported(t, dir, "E2E"), bigFile(n+1)) {
			t.Error("the export differs from what was imported")
		}
	}
	t.Logf("%d imports were killed, within %v", hits, took.Round(time.Millisecond))
	if hits < least {
		t.Error("too few imports were killed")
	}
}
