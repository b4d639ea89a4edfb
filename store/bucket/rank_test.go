package bucket

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// uploadHeldDay uploads the 300 messages of Day1, and holds them.
func uploadHeldDay(url string) *node {
	n := newNode(url)
	n.uploadDays(Day1)
	Check(n.hold(Day1))
	return n
}

// wantOriginal checks that the name of Day1 means the recording of uploadHeldDay.
func wantOriginal(t *testing.T, url string) {
	t.Helper()
	v := Must(openURL(t, url, Options{}).LoadOne(Day1, store.FilesOnly))
	if hold := v.Protection(); !hold.IsHeld() || hold.Borrowed {
		t.Fatalf("%v lacks its own hold", Day1)
	}
	if got := ReadAll(t, v); got.Count() != 300 {
		t.Errorf("%v has the messages %v, want 1..300", Day1, got.Ranges())
	}
}

// Amazon S3 and versitygw give their times in whole seconds.
func TestABackDatedSealDoesNotWinATie(t *testing.T) {
	s := startBucket(t)
	uploadHeldDay(plainURL)
	forge(plainURL)
	modified := regexp.MustCompile(`<LastModified>[^<]*`)
	now := "<LastModified>" + time.Now().UTC().Format(time.RFC3339)
	s.Alter(func(_ s3test.Request, r *http.Response) {
		if body := Must(io.ReadAll(r.Body)); modified.Match(body) {
			setBody(r, modified.ReplaceAll(body, []byte(now)))
		} else {
			r.Body.Close()
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
	})
	wantOriginal(t, plainURL)
}

// A node uploads its audit log before its segments, and may be cut off in between.
func TestAnEarlierAuditLogReservesNoName(t *testing.T) {
	s := startBucket(t)
	late := uploadingNode(t, plainURL)
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Method == http.MethodPut && strings.HasSuffix(r.Path, ".sst") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	r := Must(late.Record(Day1))
	Must(r.Append(Packet(Day2, 1, 101)))
	Check(errors.Join(r.Close(), late.Seal(Ctx, nil)))
	WantError(t, Upload(Ctx, late, nil), store.ErrUnavailable)
	blocked := s.Objects(s3test.Plain, "archive.json")[0].Key
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Method == http.MethodPut && strings.Contains(r.Path, path.Dir(blocked)) {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	awaitNextSecond(t, s)
	uploadHeldDay(plainURL)
	awaitNextSecond(t, s)
	s.Intercept(nil)
	Check(Upload(Ctx, late, nil))
	wantOriginal(t, plainURL)
}

func TestARecordingKeepsItsNameWhenItsObjectsAreUploadedAgain(t *testing.T) {
	s := startBucket(t)
	n := uploadHeldDay(plainURL)
	lost := append(s.Objects(s3test.Plain, ".sst"), s.Objects(s3test.Plain, sealSuffix)...)
	awaitNextSecond(t, s)
	forge(plainURL)
	for _, o := range lost {
		s.Remove(s3test.Plain, o.Key)
	}
	awaitNextSecond(t, s)
	Check(n.upload(0, 0))
	wantOriginal(t, plainURL)
}

// The key of the added segment sorts before that of the logged one.
func TestAnAddedSegmentDoesNotHideTheLoggedOneWithItsNumber(t *testing.T) {
	s := startBucket(t)
	url := plainURL + "/p"
	uploadHeldDay(url)
	dir := path.Dir(objectsBelow(s, "p").with(".sst")[0])
	other := newNode(plainURL + "/q")
	Check(other.upload(1, 100))
	added := objectsBelow(s, "q")
	for _, key := range added.with("/000001-1-100.") {
		s.Put(s3test.Plain, dir+"/"+path.Base(key), added[key])
	}
	wantOriginal(t, url)
	if r := verified(t, url); !namesSegment(r, dir+"/000001-1-100.sst") {
		t.Errorf("no fault names the added segment: %v", r.Faults)
	}
}
