package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/retention"
)

// prune deletes all that may be deleted.
func prune(t *testing.T, dir string) retention.Report {
	t.Helper()
	return Decoded[retention.Report](t, Run(t, dir, 0, "prune", "--max-bytes", "0", "--yes", "--json"))
}

func TestBucketPruneDeletesVersionsAndKeepsLockedSegments(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, dir := onBucket(t, s, lockedURL), onBucket(t, s, lockedURL)
	importRanges(t, node, 1, 101)
	Run(t, node, 0, append(ImportArgs(t, node, 101, 201), "--set", "object_lock=7y")...)
	locked := s.Objects(s3test.Locked, ".sst")[1]
	info, err := s.Client.StatObject(t.Context(), s3test.Locked, locked.Key, minio.StatObjectOptions{})
	mode := info.Metadata.Get("X-Amz-Object-Lock-Mode")
	until, _ := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	if mode != string(minio.Compliance) || until.Before(locked.LastModified.AddDate(7, 0, -3)) {
		t.Fatalf("retention %v until %v (%v), want compliance for 7 years", mode, until, err)
	}

	r := prune(t, dir)
	if r.Removed != 1 || len(r.Locked) != 1 || r.Locked[0].FirstSeq != 101 || !strings.HasPrefix(r.Locked[0].Reason, "locked until") {
		t.Errorf("prune: %+v", r)
	}
	// A delete without a version ID would leave the old version and a delete marker.
	if left := s.Objects(s3test.Locked, ".sst"); len(left) != 1 || left[0].VersionID != locked.VersionID {
		t.Errorf("want only the locked version, got %+v", left)
	}
	if v := verdict(t, onBucket(t, s, lockedURL), 0).Recordings[0]; v.Messages != 100 || v.PrunedMessages != 100 {
		t.Errorf("%d messages and %d pruned ones, want 100 of each", v.Messages, v.PrunedMessages)
	}
	if log := Run(t, dir, 0, "audit", "--json"); strings.Count(log, `"first_seq"`) != 1 {
		t.Errorf("want one deletion in the audit log, got %s", log)
	}

	unprotected := onBucket(t, s, plainURL)
	wantFailure(t, unprotected, "object lock", append(ImportArgs(t, unprotected, 1, 11), "--set", "object_lock=7y")...)
}

func TestBucketHoldProtectsARecordingUntilItsRelease(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	for bucket, url := range map[string]string{s3test.Plain: plainURL, s3test.Locked: lockedURL} {
		importRanges(t, onBucket(t, s, url), 1, 101)
		Run(t, onBucket(t, s, url), 0, "hold", "E2E", "--reason", "case 17")
		dir := onBucket(t, s, url)
		if r := prune(t, dir); r.Removed != 0 || len(r.Held) != 1 {
			t.Errorf("%s: prune during the hold: %+v", url, r)
		}
		if bucket == s3test.Locked {
			o := s.Objects(bucket, ".sst")[0]
			if s.Client.RemoveObject(t.Context(), bucket, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}) == nil {
				t.Error("the server deleted a segment that is on hold")
			}
		}
		WantComplete(t, dir, 101)
		Run(t, dir, 0, "release", "E2E", "--reason", "case closed")
		if r := prune(t, dir); r.Removed != 1 || len(s.Objects(bucket, ".sst")) > 0 {
			t.Errorf("%s: prune after the release: %+v", url, r)
		}
		if log := Run(t, dir, 0, "audit"); !strings.Contains(log, "case 17") || !strings.Contains(log, "case closed") {
			t.Errorf("%s: the audit log lacks the hold or the release:\n%s", url, log)
		}
	}
}

func TestBucketPruneKeepsAnotherToolsLegalHold(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	dir := onBucket(t, s, lockedURL)
	importRanges(t, dir, 1, 101)
	hold := minio.PutObjectLegalHoldOptions{Status: new(minio.LegalHoldEnabled)}
	if err := s.Client.PutObjectLegalHold(t.Context(), s3test.Locked, s.Objects(s3test.Locked, ".sst")[0].Key, hold); err != nil {
		t.Fatal(err)
	}
	if r := prune(t, dir); r.Removed != 0 || len(r.Locked) != 1 || r.Locked[0].Reason != "legal hold" {
		t.Errorf("prune: %+v", r)
	}
	WantComplete(t, dir, 101)
}

// No capture runs, so the command itself has to upload the hold.
func TestBucketKeepsARecordingThatItsNodeHolds(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, key := machine(t, s), "bucket="+plainURL
	Run(t, node, 0, append(ImportArgs(t, node, 1, 101), "--set", key)...)
	Run(t, node, 0, "hold", "E2E", "--reason", "case 17", "--set", key)
	if r := prune(t, onBucket(t, s, plainURL)); r.Removed != 0 || len(r.Held) != 1 {
		t.Errorf("prune during the hold: %+v", r)
	}
}

func TestBucketHoldFailsUnlessItArrives(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, key := machine(t, s), "bucket="+plainURL
	Run(t, node, 0, append(ImportArgs(t, node, 1, 101), "--set", key)...)
	wantFailure(t, node, "not in its bucket", "hold", "E2E", "--reason", "case 16")
	Run(t, node, 0, "hold", "E2E", "--reason", "case 16", "--set", key)
	if r := prune(t, onBucket(t, s, plainURL)); r.Removed != 0 || len(r.Held) != 1 {
		t.Errorf("prune after the repeated hold: %+v", r)
	}
	Run(t, node, 0, "release", "E2E", "--reason", "case closed", "--set", key)

	log := filepath.Join(filepath.Dir(SegmentFiles(t, node)[0]), "../../../audit.log")
	if err := os.Rename(log, log+".1"); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, node, "audit.log does not continue", "hold", "E2E", "--reason", "case 17", "--set", key)
	Run(t, onBucket(t, s, plainURL), 0, "hold", "E2E", "--reason", "case 17")
	Run(t, node, 1, append(ImportArgs(t, node, 101, 201), "--set", key)...)
	// The audit log in the bucket lacks the second segment.
	if n := verdict(t, onBucket(t, s, plainURL), 1).Messages; n != 200 {
		t.Errorf("the bucket has %d messages, want 200: a lost audit log stops no import and no upload", n)
	}
	if r := prune(t, onBucket(t, s, plainURL)); r.Removed != 0 || len(r.Held) != 1 {
		t.Errorf("prune during the hold: %+v", r)
	}
}
