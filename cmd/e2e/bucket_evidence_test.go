package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

func TestBucketKeepsTheEvidenceOfALostNode(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s, authority := s3test.Start(t), tsatest.New(t)
	node := onBucket(t, s, lockedURL)
	sign := []string{"evidence", "sign", "--key", tsatest.NewKey(t), "--tsa", authority.URL, "--set", "object_lock=1d"}
	wantFailure(t, node, "only a node signs", sign...)
	importRanges(t, node, 1, 1001)
	authority.SetDown(true)
	Run(t, node, 1, sign...)
	authority.SetDown(false)
	importRanges(t, node, 1001, 2001)
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Is("PUT", "000002.txt") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	Run(t, node, 1, sign...)
	s.Intercept(nil)
	s.Requests()
	Run(t, node, 0, sign...)
	for _, r := range s.Requests() {
		if r.Method == "PUT" && strings.Contains(r.Path, "/evidence/") && r.Header.Get("X-Amz-Object-Lock-Mode") != "COMPLIANCE" {
			t.Errorf("%s is not locked", r.Path)
		}
	}
	if err := os.RemoveAll(node); err != nil {
		t.Fatal(err)
	}

	dir := onBucket(t, s, lockedURL)
	if r := verdict(t, dir, 0); r.Statements == nil || r.Statements.Last != 3 || r.Statements.Messages != 2000 {
		t.Errorf("verify has checked %+v", r.Statements)
	}
	Run(t, dir, 0, "evidence", "export", "E2E", "-o", "out")
	if files := Glob(t, dir, "out/00000*"); len(files) != 12 {
		t.Errorf("the folder has %v", files)
	}

	// The times of two nodes differ, so each chain belongs to one of them.
	id := filepath.Base(filepath.Dir(s.Objects(s3test.Locked, "archive.json")[0].Key))
	importRanges(t, onBucket(t, s, lockedURL), 1, 2001)
	if r := verdict(t, dir, 0); r.Statements != nil || len(r.Notes) != 1 || !strings.Contains(r.Notes[0].Problem, id) {
		t.Errorf("verify of two nodes has checked %+v, with the notes %v", r.Statements, r.Notes)
	}
	wantFailure(t, dir, "several nodes", "evidence", "export", "E2E", "-o", "two")
	Run(t, dir, 0, "evidence", "export", "E2E", "-o", "one", "--archive", lockedURL+"/"+id)
}

func TestStatementsFollowThePrunesAndTheLossesOfABucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, reader := onBucket(t, s, plainURL), onBucket(t, s, plainURL)
	sign := []string{"evidence", "sign", "--key", tsatest.NewKey(t)}
	importRanges(t, node, 1, 1001)
	cutOff := time.Now().Format(time.RFC3339Nano)
	importRanges(t, node, 1001, 2001)
	Run(t, node, 0, sign...)
	Run(t, reader, 0, "prune", "--before", cutOff)
	Run(t, reader, 1, "evidence", "export", "E2E", "-o", "early")
	Run(t, node, 0, sign...)

	// While the bucket cannot be reached, the pruned messages do not return.
	s.Intercept(func(s3test.Request) s3test.Fate { return s3test.Forbid })
	if out := Run(t, node, 1, sign...); strings.Contains(out, "E2E: complete") {
		t.Errorf("the statement says: %s", out)
	}
	s.Intercept(nil)
	Run(t, node, 0, sign...)
	Run(t, reader, 0, "evidence", "export", "E2E", "-o", "out")
	if files := Glob(t, reader, "out/*/*/*.bin"); len(files) != 1 {
		t.Errorf("the folder has %v", files)
	}

	for _, suffix := range []string{".txt", ".txt.sig", ".audit"} {
		for _, o := range s.Objects(s3test.Plain, suffix) {
			s.Remove(s3test.Plain, o.Key)
		}
	}
	if r := verdict(t, reader, 0); len(r.Notes) != 1 || !strings.Contains(r.Notes[0].Problem, "the audit log names this statement") {
		t.Errorf("verify has the notes %v", r.Notes)
	}
}

func TestMessagesThatAreNotSealedHaveNotVanishedFromABucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, reader := onBucket(t, s, plainURL), onBucket(t, s, plainURL)
	importRanges(t, node, 1, 1001)
	StartRecorder(t, node, "--channel", "live").Store(1, 101)
	// Without its socket, the capture gets no request for a seal. That is like messages that arrive after the seal.
	err := filepath.WalkDir(node, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type() == fs.ModeSocket {
			return os.Remove(path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	key := tsatest.NewKey(t)
	envtest.Eventually(t, "a statement with the live messages", func() bool {
		return strings.Contains(Run(t, node, 0, "evidence", "sign", "--key", key), "100 messages left for a later statement")
	})
	if r := verdict(t, reader, 0); r.Statements == nil {
		t.Error("the bucket has no statement")
	}
	Run(t, reader, 0, "evidence", "export", "default/E2E", "-o", "out")
}
