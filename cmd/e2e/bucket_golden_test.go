package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

const goldenURL = "s3://" + s3test.Plain + "/moved" // The objects were written under another prefix.

// onGoldenBucket returns a machine whose archive is the bucket of a golden zip, and the lists of expected.json.
func onGoldenBucket(t *testing.T, s *s3test.Server, z GoldenZip) (dir string, want map[string][]Golden) {
	t.Helper()
	dir = onBucket(t, s, goldenURL)
	want = z.Unpack(t, dir)
	objects := os.DirFS(filepath.Join(dir, "bucket"))
	err := fs.WalkDir(objects, ".", func(key string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(objects, key)
		s.Put(s3test.Plain, "moved/"+key, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir, want
}

func TestGoldenBucketKeepsItsMessagesAndVerdicts(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	dir, want := onGoldenBucket(t, s, golden10)
	WantGolden(t, dir, 0, want["bucket"])
	Run(t, dir, 0, "audit")
	Run(t, dir, 0, "diff", "mold/REPAIRED", "--with", "archive")
	signer := strings.Split(s.Objects(s3test.Plain, ".txt")[0].Key, "/")[1]
	Run(t, dir, 0, "evidence", "export", "260921.3", "--archive", goldenURL+"/"+signer, "-o", "proof")
}

func TestGoldenBucket13KeepsItsDatesOnHold(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	dir, want := onGoldenBucket(t, s, golden13)
	WantGolden(t, dir, 0, want["restored"]) // The parts of both IDs are one recording.
	Run(t, dir, 0, "verify", "own/2027-01-05", "--strict")

	// This log has the hold of the 29th, so only its copy remains. Only a date on hold can be released.
	s.Remove(s3test.Plain, "moved/d78be8b3e17826f24774d3b4ad9d6dc7/audit-000000000000.log")
	Run(t, dir, 0, "release", "2026-12-29", "--reason", "case closed")
	Run(t, dir, 0, "release", "2026-12-31", "--reason", "case closed")
	Run(t, dir, 1, "release", "2026-12-28", "--reason", "case closed")
}
