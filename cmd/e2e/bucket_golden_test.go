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

func TestGoldenBucketKeepsItsMessagesAndVerdicts(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const url = "s3://" + s3test.Plain + "/moved" // It was written under another prefix.
	s := s3test.Start(t)
	dir := onBucket(t, s, url)
	want := golden10.Unpack(t, dir)["bucket"]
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
	WantGolden(t, dir, 0, want)
	Run(t, dir, 0, "audit")
	Run(t, dir, 0, "diff", "mold/REPAIRED", "--with", "archive")
	signer := strings.Split(s.Objects(s3test.Plain, ".txt")[0].Key, "/")[1]
	Run(t, dir, 0, "evidence", "export", "260921.3", "--archive", url+"/"+signer, "-o", "proof")
}
