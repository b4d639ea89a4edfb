package store

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

const plainURL = "s3://" + s3test.Plain

// upload starts a writer that adds the messages [first, next) of day1, uploads, and stops.
func (d *disk) upload(first, next seq) error {
	a := d.writer()
	if first < next {
		addSegment(a, day1, first, next)
	}
	return errors.Join(a.Upload(ctx, nil), a.Close())
}

func openURL(t *testing.T, url string, o Options) *Archive {
	a := must(Open(url, o))
	t.Cleanup(func() { a.Close() })
	return a
}

func wantInBucket(t *testing.T, url string, want moldcast.Range) {
	t.Helper()
	equal(t, "messages in the bucket", readAll(t, must(openURL(t, url, Options{}).View(day1))).Ranges(), []moldcast.Range{want})
}

func TestANodeUploadsAgainWhatTheBucketHasLost(t *testing.T) {
	testenv.LongOnly(t)
	server, d := startBucket(t), newDisk()
	d.opts.Bucket = plainURL
	check(errors.Join(d.upload(1, 101), d.upload(101, 201)))
	for _, suffix := range []string{"-1-101.sst", "-101-201.seal"} {
		server.Rewrite(s3test.Plain, server.Objects(s3test.Plain, suffix)[0].Key, func([]byte) []byte { return nil })
	}
	check(d.upload(0, 0))
	wantInBucket(t, plainURL, between(1, 201))
}

// Its segment has the number of another one, and would hide that.
func TestARestoredArchiveNeedsANewID(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	d := newDisk()
	d.opts.Bucket = plainURL
	check(d.upload(1, 101))
	backup := newDisk()
	must(vfs.Clone(d.opts.FS, backup.opts.FS, "/a", "/a"))
	backup.opts.Bucket = plainURL
	check(d.upload(101, 301))
	if err := backup.upload(101, 201); err == nil || !strings.Contains(err.Error(), identityFile) {
		t.Fatalf("got %v, want the advice to delete %s", err, identityFile)
	}
	check(errors.Join(backup.opts.FS.Remove("/a/"+identityFile), backup.upload(0, 0)))
	wantInBucket(t, plainURL, between(1, 301))
	wantInBucket(t, fmt.Sprintf("%s/%x", plainURL, must(must(Open("/a", backup.opts)).readIdentity()).ID), between(1, 201))
}

func TestUploadsContinueWithoutTheEarlierBucket(t *testing.T) {
	testenv.LongOnly(t)
	server, d := startBucket(t), newDisk()
	d.opts.Bucket, d.opts.KeepLocal = plainURL+"/old", time.Nanosecond
	check(d.upload(1, 101))
	server.Intercept(func(r s3test.Request) s3test.Fate {
		if strings.Contains(r.Path, "/old/") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	d.opts.Bucket = plainURL + "/new"
	check(d.upload(101, 201))
	wantInBucket(t, d.opts.Bucket, between(101, 201))
}

func TestUploadsContinueWithoutThePermissionForLegalHolds(t *testing.T) {
	testenv.LongOnly(t)
	server := startBucket(t)
	server.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Query.Has("object-lock") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	a := uploadingNode(t, plainURL)
	addSegment(a, day1, 1, 101)
	check(a.Hold(day1, "case 17", "me"))
	addSegment(a, day1, 101, 201)
	if a.Upload(ctx, nil) == nil {
		t.Error("the legal hold has failed without an error")
	}
	wantInBucket(t, plainURL, between(1, 201))
}

func TestAHoldOnTheBucketEndsOnlyThere(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	node := uploadingNode(t, plainURL)
	addSegment(node, day1, 1, 101)
	check(node.Upload(ctx, nil))
	check(openURL(t, plainURL, Options{}).Hold(day1, "case 17", "me"))
	check(errors.Join(node.Hold(day1, "case 18", "me"), node.Release(day1, "closed", "me"), node.Upload(ctx, nil)))
	equal(t, "held", must(openURL(t, plainURL, Options{}).Prune(ctx, Retention{}, true, "me")).Held, []Ref{day1})

	ahead := Options{Clock: func() time.Time { return time.Now().Add(time.Hour) }}
	check(openURL(t, plainURL, ahead).Release(day1, "closed", "me"))
	if openURL(t, plainURL, Options{}).Hold(day1, "case 19", "me") == nil {
		t.Error("a hold before the time of the last release has no effect, and no error")
	}
}

func TestAnInterruptionEndsARequestThatHangs(t *testing.T) {
	testenv.LongOnly(t)
	server := startBucket(t)
	interrupt, cancel := context.WithCancel(ctx)
	server.Intercept(func(r s3test.Request) s3test.Fate {
		cancel()
		return s3test.Stall
	})
	_, err := Open(plainURL, Options{Interrupt: interrupt})
	wantError(t, err, context.Canceled)
}

func TestAnAbsurdSizeInASealDoesNotStopVerify(t *testing.T) {
	testenv.LongOnly(t)
	server, d := startBucket(t), newDisk()
	d.opts.Bucket = plainURL
	check(d.upload(1, 101))
	server.Rewrite(s3test.Plain, server.Objects(s3test.Plain, ".sst")[0].Key, func([]byte) []byte { return nil })
	server.Rewrite(s3test.Plain, server.Objects(s3test.Plain, ".seal")[0].Key, func(seal []byte) []byte {
		return withChecksum(append(seal[:len(seal)-crcSize-1], `,"bytes_disk":9000000000000000000}`...))
	})
	equal(t, "missing", must(openURL(t, plainURL, Options{}).Verify(ctx, nil, nil)).Missing, 100)
}
