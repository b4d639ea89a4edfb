package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

const plainURL = "s3://" + s3test.Plain

// A node is a local archive that is opened for each step, as by a command.
type node struct {
	*Disk
	url       string
	keepLocal time.Duration
}

func newNode(url string) *node { return &node{Disk: NewDisk(), url: url} }

func (n *node) options() Options {
	return Options{Options: n.Options, URL: n.url, KeepLocal: n.keepLocal}
}

// upload starts a writer that adds the messages [first, next) of Day1, uploads, and stops.
func (n *node) upload(first, next Seq) error {
	a := Must(OpenWriter("/a", n.options()))
	if first < next {
		AddSegment(a, Day1, first, next)
	}
	return errors.Join(Upload(Ctx, a, nil), a.Close())
}

func openURL(t *testing.T, url string, o Options) *store.Archive {
	a := Must(Open(url, o))
	t.Cleanup(func() { a.Close() })
	return a
}

func wantInBucket(t *testing.T, url string, want moldcast.Range) {
	t.Helper()
	Equal(t, "messages in the bucket", ReadAll(t, Must(openURL(t, url, Options{}).LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{want})
}

func TestANodeUploadsAgainWhatTheBucketHasLost(t *testing.T) {
	server, d := startBucket(t), newNode(plainURL)
	Check(errors.Join(d.upload(1, 101), d.upload(101, 201)))
	for _, suffix := range []string{"-1-101.sst", "-101-201.seal"} {
		server.Remove(s3test.Plain, server.Objects(s3test.Plain, suffix)[0].Key)
	}
	Check(d.upload(0, 0))
	wantInBucket(t, plainURL, Between(1, 201))
}

// Its segment has the number of another one, and would hide that.
func TestARestoredArchiveTakesANewID(t *testing.T) {
	startBucket(t)
	d := newNode(plainURL)
	Check(d.upload(1, 101))
	backup := newNode(plainURL)
	Must(vfs.Clone(d.Options.FS, backup.Options.FS, "/a", "/a"))
	Check(d.upload(101, 301))
	Check(backup.upload(101, 201))
	wantInBucket(t, plainURL, Between(1, 301))
	wantInBucket(t, fmt.Sprintf("%s/%x", plainURL, Must(identity.Read(disk.Dir{FS: backup.MemFS, Root: "/a"})).ID), Between(1, 201))
}

func TestUploadsContinueWithoutTheEarlierBucket(t *testing.T) {
	server, d := startBucket(t), newNode(plainURL+"/old")
	d.keepLocal = time.Nanosecond
	Check(d.upload(1, 101))
	server.Intercept(func(r s3test.Request) s3test.Fate {
		if strings.Contains(r.Path, "/old/") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	d.url = plainURL + "/new"
	Check(d.upload(101, 201))
	wantInBucket(t, d.url, Between(101, 201))
}

func TestUploadsContinueWithoutThePermissionForLegalHolds(t *testing.T) {
	server := startBucket(t)
	server.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Query.Has("object-lock") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	a := uploadingNode(t, plainURL)
	AddSegment(a, Day1, 1, 101)
	Check(a.Hold(Day1, store.Hold{Reason: "case 17", By: "me"}))
	AddSegment(a, Day1, 101, 201)
	if Upload(Ctx, a, nil) == nil {
		t.Error("the legal hold has failed without an error")
	}
	wantInBucket(t, plainURL, Between(1, 201))
}

func TestAHoldOnTheBucketEndsOnlyThere(t *testing.T) {
	startBucket(t)
	node := uploadingNode(t, plainURL)
	AddSegment(node, Day1, 1, 101)
	Check(Upload(Ctx, node, nil))
	Check(openURL(t, plainURL, Options{}).Hold(Day1, store.Hold{Reason: "case 17", By: "me"}))
	Check(errors.Join(node.Hold(Day1, store.Hold{Reason: "case 18", By: "me"}), Release(node, Day1), Upload(Ctx, node, nil)))
	Equal(t, "held", Must(retention.Prune(Ctx, openURL(t, plainURL, Options{}), retention.Rules{}, true, "me")).Held, []string{Day1.String()})

	ahead := Options{Clock: func() time.Time { return time.Now().Add(time.Hour) }}
	Check(Release(openURL(t, plainURL, ahead), Day1))
	if openURL(t, plainURL, Options{}).Hold(Day1, store.Hold{Reason: "case 17", By: "me"}) == nil {
		t.Error("a hold before the time of the last release has no effect, and no error")
	}
}

func TestAnInterruptionEndsARequestThatHangs(t *testing.T) {
	server := startBucket(t)
	interrupt, cancel := context.WithCancel(Ctx)
	server.Intercept(func(r s3test.Request) s3test.Fate {
		cancel()
		return s3test.Stall
	})
	_, err := Open(plainURL, Options{Interrupt: interrupt})
	WantError(t, err, context.Canceled)
}

func TestAnAbsurdSizeInASealDoesNotStopVerify(t *testing.T) {
	server, d := startBucket(t), newNode(plainURL)
	Check(d.upload(1, 101))
	server.Remove(s3test.Plain, server.Objects(s3test.Plain, ".sst")[0].Key)
	server.Rewrite(s3test.Plain, server.Objects(s3test.Plain, ".seal")[0].Key, func(seal []byte) []byte {
		return history.WithChecksum(append(seal[:bytes.LastIndex(seal, []byte(`,"crc"`))], `,"bytes_disk":9000000000000000000}`...))
	})
	Equal(t, "missing", Must(verify.Run(Ctx, openURL(t, plainURL, Options{}), nil, nil)).Missing, 100)
}

func TestTheUploaderOfALargeArchiveLoadsOnlyWhatHasWork(t *testing.T) {
	envtest.LongOnly(t)
	server, dir := startBucketInMemory(t), t.TempDir()
	plant := Plant{Channels: 201, Days: 1, Segments: 1}
	plant.Write(dir)
	pass := func(keepLocal time.Duration) (loaded int) {
		a := Must(Open(dir, Options{URL: plainURL, KeepLocal: keepLocal}))
		defer a.Close()
		Check(Upload(Ctx, a, nil))
		Equal(t, "objects", len(server.Objects(s3test.Plain, ".sst")), plant.Channels)
		return len(a.Resident().Views())
	}
	Equal(t, "loaded for the first upload", pass(0), plant.Channels)
	Equal(t, "loaded without work", pass(0), 0)
	server.Remove(s3test.Plain, server.Objects(s3test.Plain, ".sst")[7].Key)
	Equal(t, "loaded after a loss", pass(0), 1)
	pass(time.Hour)
	Equal(t, "local copies", Must(filepath.Glob(dir+"/recordings/*/*/*.sst")), nil)
	Equal(t, "loaded after their removal", pass(time.Hour), 0)
}
