package e2e

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// filesOfTable returns the contents of the files that a reader of the table finds. Like DuckDB, it searches hidden folders too.
func filesOfTable(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.IndexAny(entry.Name(), "._") == 0 {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(content)
		return err
	})
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	return files
}

// A date of several channels is exported while it grows. Each export is killed at random moments, and once finds the disk
// full. The folder always holds the table before that export, or the one after it.
func TestKilledPartitionLeavesTheOldTableOrTheNewOne(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const channels = 6
	const trade = "\x00\x2cP\x00\x01\x00\x00\x1f\x1a\xce\xd9\xf0\x00\x00\x00\x00\x00\x00\x00\x00\x00B\x00\x00\x00\x64AAPL    \x00\x01\x86\xa0\x00\x00\x00\x00\x00\x00\x00\x01"
	dir, rnd := t.TempDir(), envtest.Rand(1, 1)
	table := filepath.Join(dir, "table")
	exportTo := func(folder string) []string {
		return []string{"export", "2020-01-30", "--tz", "UTC", "--what", "trades", "--format", "parquet", "--partition", "-o", folder}
	}
	hits := 0
	const least = 10
	for round := 1; round <= 3 || hits < least && round < 20; round++ {
		if err := os.WriteFile(filepath.Join(dir, "20200130.itch"), []byte(strings.Repeat(trade, 1000*round)), 0o644); err != nil {
			t.Fatal(err)
		}
		for channel := range channels {
			Run(t, dir, 0, "import", "20200130.itch", "--session", "S", "--channel", fmt.Sprint("c", channel))
		}
		undisturbed, begun := t.TempDir(), time.Now()
		Run(t, dir, 0, exportTo(undisturbed)...)
		took := time.Since(begun)
		before, after := filesOfTable(t, table), filesOfTable(t, undisturbed)

		full := exec.Command("sh", append([]string{"-c", `ulimit -f 1 && exec moldtape "$@"`, "sh"}, exportTo(table)...)...)
		full.Dir = dir
		if out, _ := full.CombinedOutput(); full.ProcessState.ExitCode() != 1 || !maps.Equal(filesOfTable(t, table), before) {
			t.Fatalf("a failed write was not reported, or has changed the table: %s", out)
		}
		for range 15 {
			if killed(t, dir, time.Duration(rnd.Int64N(int64(took))), exportTo(table)...) {
				hits++
			} else { // The machine is faster now than during the measurement.
				took = took * 3 / 4
			}
			if got := filesOfTable(t, table); !maps.Equal(got, before) && !maps.Equal(got, after) {
				t.Fatalf("the table is neither the old nor the new one: %v", slices.Sorted(maps.Keys(got)))
			}
		}
		Run(t, dir, 0, exportTo(table)...)
		if len(after) != channels || !maps.Equal(filesOfTable(t, table), after) {
			t.Fatal("the repeated export differs from an undisturbed one")
		}
		if left := slices.Concat(Glob(t, dir, ".moldtape-*"), Glob(t, table, ".moldtape-unfinished*")); len(left) > 0 {
			t.Fatalf("temporary files are left: %v", left)
		}
	}
	if hits < least {
		t.Error("too few exports were killed")
	}
}
