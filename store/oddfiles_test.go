package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/snapshot"
	"github.com/moldtape/moldtape/store/verify"
)

func sparse(size int64) func(string) error {
	return func(name string) error { return errors.Join(os.WriteFile(name, nil, 0o644), os.Truncate(name, size)) }
}

var oddFiles = map[string]func(name string) error{
	"FIFO":    func(name string) error { return unix.Mkfifo(name, 0o644) },
	"device":  func(name string) error { return os.Symlink("/dev/zero", name) },
	"endless": func(name string) error { return os.Symlink("/proc/self/pagemap", name) },
	"loop":    func(name string) error { return os.Symlink(name, name) },
	"sparse":  sparse(1 << 40),
}

// The test hangs if a job does.
func TestNoOddFileHangsAJobOrPassesForTheRightOne(t *testing.T) {
	envtest.LongOnly(t)
	o := store.Options{MinFree: 1, Batch: true}
	signing := evidence.SignOptions{Key: Must(evidence.ReadKey(tsatest.NewKey(t)))}
	original := t.TempDir()
	a := Must(store.OpenWriter(original, o))
	AddSegment(a, Day1, 1, 101)
	Must(snapshot.Put(a.Loaded(Day1), 5, strings.NewReader("state"), "test"))
	Check(cache.Put(a.Loaded(Day1), cache.File{Seq: 5, Label: "a"}, []byte("books")))
	Must(evidence.Sign(Ctx, a, signing))
	Fill(Must(a.Record(Day1)), 101, 201)
	Check(a.Close())

	Check(fs.WalkDir(os.DirFS(original), ".", func(name string, _ fs.DirEntry, err error) error {
		for kind, create := range oddFiles {
			dir := filepath.Join(t.TempDir(), "archive")
			Check(os.CopyFS(dir, os.DirFS(original)))
			Check(os.RemoveAll(filepath.Join(dir, name)))
			Check(create(filepath.Join(dir, name)))
			isNeeded := !strings.HasPrefix(name, "locks") && !strings.HasSuffix(name, ".books")
			if passesVerify(dir) && isNeeded {
				t.Errorf("%s as %s: verify finds nothing", name, kind)
			}
			if a, err := store.OpenWriter(dir, o); err == nil {
				_ = a.Seal(Ctx, nil)
				_, _ = evidence.Sign(Ctx, a, signing)
				_, _ = retention.Prune(Ctx, a, retention.Rules{}, false, "test")
				a.Close()
			}
		}
		return err
	}))
}

func passesVerify(dir string) bool {
	a, err := store.Open(dir, store.Options{})
	if err != nil {
		return false
	}
	defer a.Close()
	report, err := verify.Run(Ctx, a, nil, nil)
	for _, f := range cache.List(a.Loaded(Day1)) {
		_, _ = cache.Read(a.Loaded(Day1), f)
	}
	return err == nil && report.Verdict.Sound()
}

func TestAFileThatIsNoLogTakesLittleMemory(t *testing.T) {
	for kind, create := range map[string]func(string) error{
		"sparse":   sparse(200 << 20),
		"newlines": func(name string) error { return os.WriteFile(name, bytes.Repeat([]byte{'\n'}, 2<<20), 0o644) },
	} {
		d := formattest.RealDir(t)
		Check(create(d.Path("log")))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := history.ManifestBreaks(d, "log")
		_ = history.Append(d, "log", history.Entry{})
		runtime.ReadMemStats(&after)
		Equal(t, kind+": the error names the file", strings.Contains(fmt.Sprint(err), d.Path("log")), true)
		Equal(t, kind+": less than 64 MB", after.TotalAlloc-before.TotalAlloc < 64<<20, true)
	}
}
