package bucket

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

func TestBucketKeepsTheEvidenceOfALostNode(t *testing.T) {
	testenv.LongOnly(t)
	t.Parallel()
	s, authority := s3test.Start(t), tsatest.New(t)
	node := onBucket(t, s, lockedURL)
	sign := []string{"evidence", "sign", "--key", tsatest.NewKey(t), "--tsa", authority.URL, "--set", "object_lock=1d"}
	wantFailure(t, node, "only a node signs", sign...)
	importRanges(t, node, 1, 1001)
	authority.SetDown(true)
	e2e.Run(t, node, 1, sign...)
	authority.SetDown(false)
	importRanges(t, node, 1001, 2001)
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Is("PUT", "000002.txt") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	e2e.Run(t, node, 1, sign...)
	s.Intercept(nil)
	s.Requests()
	e2e.Run(t, node, 0, sign...)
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
	e2e.Run(t, dir, 0, "evidence", "export", "E2E", "-o", "out")
	if files := e2e.Glob(t, dir, "out/00000*"); len(files) != 12 {
		t.Errorf("the folder has %v", files)
	}

	// The times of two nodes differ, so each chain belongs to one of them.
	id := filepath.Base(filepath.Dir(s.Objects(s3test.Locked, "archive.json")[0].Key))
	importRanges(t, onBucket(t, s, lockedURL), 1, 2001)
	if r := verdict(t, dir, 0); r.Statements != nil || len(r.Notes) != 1 || !strings.Contains(r.Notes[0].Problem, id) {
		t.Errorf("verify of two nodes has checked %+v, with the notes %v", r.Statements, r.Notes)
	}
	wantFailure(t, dir, "several nodes", "evidence", "export", "E2E", "-o", "two")
	e2e.Run(t, dir, 0, "evidence", "export", "E2E", "-o", "one", "--archive", lockedURL+"/"+id)
}
