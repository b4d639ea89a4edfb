package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

// countWrites counts the requests that change a bucket. The one with the number stallAt is
// executed, and gets no answer.
func countWrites(s *s3test.Server, stallAt int64) *atomic.Int64 {
	writes := new(atomic.Int64)
	s.Intercept(func(r s3test.Request) s3test.Fate {
		isWrite := r.Method == http.MethodPut || r.Method == http.MethodDelete
		if isWrite && writes.Add(1) == stallAt {
			return s3test.StallAnswer
		}
		return s3test.Pass
	})
	return writes
}

// killAfterEachWrite runs a command on a new archive for each of its writes, and kills it
// right after that write. The functions get a machine that uses this archive.
func killAfterEachWrite(t *testing.T, s *s3test.Server, prepare func(dir, url string), check func(dir string), args ...string) {
	newArchive := func(n int64) (dir string) {
		url := fmt.Sprint(plainURL, n)
		prepare(onBucket(t, s, url), url)
		return onBucket(t, s, url, "TMPDIR="+t.TempDir()) // A killed repair leaves its files there.
	}
	dir := newArchive(0)
	writes := countWrites(s, 0)
	Run(t, dir, 0, args...)
	total := writes.Load()
	if total == 0 {
		t.Fatal("the command has written nothing")
	}
	for n := int64(1); n <= total; n++ {
		dir := newArchive(n)
		countWrites(s, n)
		p := Start(t, dir, args...)
		// The audit log is uploaded in pieces, so a run may need fewer writes than the first one.
		envtest.Eventually(t, "the write stalls", func() bool { return s.Stalled() > 0 || p.HasExited() })
		if s.Stalled() > 0 {
			p.Signal(syscall.SIGKILL)
			p.Exit(-1)
			t.Logf("killed after write %d of %d", n, total)
		} else {
			p.Exit(0)
		}
		s.Intercept(nil)
		check(dir)
	}
}

func TestRepairOfABucketSurvivesAKill(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	peer := t.TempDir()
	importRanges(t, peer, 1, 301)
	args := []string{"repair", "E2E", "--from", filepath.Join(peer, "archive")}
	prepare := func(dir, _ string) { importRanges(t, dir, 1, 101, 201, 301) }
	check := func(dir string) {
		if !bytes.Equal(Exported(t, dir, "E2E", "--from-seq", "201"), BinaryFile(201, 301)) {
			t.Error("the messages after the hole have changed")
		}
		Run(t, dir, 0, args...)
		Recordings(t, dir, "default", 1)
		WantComplete(t, dir, 301)
	}
	killAfterEachWrite(t, s3test.Start(t), prepare, check, args...)
}

func TestPruneOfABucketSurvivesAKill(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	args := []string{"prune", "--keep", "0s", "--yes"}
	prepare := func(dir, _ string) { importRanges(t, dir, 1, 101, 101, 201) }
	check := func(dir string) {
		verdict(t, dir, 0) // A deletion is never a loss.
		Run(t, dir, 0, "audit")
		Run(t, dir, 0, args...)
		if r := verdict(t, dir, 0); r.Messages != 0 {
			t.Errorf("%d messages are left after the second prune", r.Messages)
		}
	}
	killAfterEachWrite(t, s3test.Start(t), prepare, check, args...)
}
