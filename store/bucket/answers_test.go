package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/s3"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

func setBody(r *http.Response, body []byte) {
	r.Body.Close()
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.ContentLength = int64(len(body))
	r.Header.Set("Content-Length", fmt.Sprint(len(body)))
}

func answering(status int, body string) func(*http.Response) {
	return func(r *http.Response) {
		r.StatusCode = status
		r.Header.Del("Content-Range")
		setBody(r, []byte(body))
	}
}

func refusing(status int, code string) func(*http.Response) {
	return answering(status, "<Error><Code>"+code+"</Code><Message>No.</Message></Error>")
}

// movedNode returns a node whose only segment is only in the bucket.
func movedNode(url string) *node {
	n := newNode(url)
	n.keepLocal = time.Nanosecond
	Check(n.upload(1, 101))
	return n
}

func TestNewVersionIDsAreNoDamage(t *testing.T) {
	envtest.LongOnly(t)
	const url = "s3://" + s3test.Locked
	old := startBucket(t)
	n := movedNode(url)
	copied := startBucket(t)
	for _, o := range old.Objects(s3test.Locked, "") {
		copied.Put(s3test.Locked, o.Key, old.Read(s3test.Locked, o.Key))
	}
	a := openURL(t, "/a", n.options())
	Equal(t, "messages", ReadAll(t, Must(a.LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{Between(1, 101)})
	Equal(t, "faults", Must(verify.Run(Ctx, a, nil, nil)).Faults, nil)
	Check(a.Hold(Day1, store.Hold{Reason: "case", By: "test"}))
	Check(Upload(Ctx, a, nil))
	object := s3.Object{Key: copied.Objects(s3test.Locked, ".sst")[0].Key}
	Equal(t, "lock", Must(Must(clientOf(a).bucket(url)).Stat(Ctx, object)).Locked, "legal hold")
}

// wantNoDamage accepts that the archive cannot be reached.
func wantNoDamage(t *testing.T, name string, o Options) {
	t.Helper()
	var report verify.Report
	a, err := Open(name, o)
	if err == nil {
		defer a.Close()
		_, err = Must(a.LoadOne(Day1, store.FilesOnly)).Cursor(1).Next()
	}
	if err == nil {
		report, err = verify.Run(Ctx, a, nil, nil)
	}
	if err != nil && !errors.Is(err, store.ErrNotArchive) { // A page in the place of a listing shows no object.
		WantError(t, err, store.ErrUnavailable)
	}
	Equal(t, "faults", report.Faults, nil)
}

func TestAnOddAnswerIsNeverDamage(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := movedNode(plainURL)
	for name, odd := range map[string]func(*http.Response){
		"no key":     refusing(404, "NoSuchKey"),
		"no version": refusing(404, "NoSuchVersion"),
		"no range":   refusing(416, "InvalidRange"),
		"bare 404":   answering(404, ""),
		"page":       answering(200, "<html><body>Please log in.</body></html>"),
		"empty":      answering(200, ""),
		"short":      func(r *http.Response) { setBody(r, Must(io.ReadAll(io.LimitReader(r.Body, 100)))) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, archive := range []string{"/a", plainURL} {
				// Each answer in turn is odd.
				s.Alter(nil)
				s.Requests()
				wantNoDamage(t, archive, n.options())
				for turn := range int64(len(s.Requests())) {
					var seen atomic.Int64
					s.Alter(func(_ s3test.Request, r *http.Response) {
						if seen.Add(1) == turn+1 {
							odd(r)
						}
					})
					wantNoDamage(t, archive, n.options())
				}
				s.Alter(func(request s3test.Request, r *http.Response) {
					if request.Is("GET", ".sst") {
						odd(r)
					}
				})
				wantNoDamage(t, archive, n.options())
			}
		})
	}
}

func TestAnErrorNamesAnAnswerThatIsNotOfS3(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	b := Must(s3.Open(plainURL, nil, s3.Protection{}, nil))
	s.Alter(func(request s3test.Request, r *http.Response) {
		if path.Base(request.Path) == "key" {
			clear(r.Header)
			answering(200, "<html>ok</html>")(r)
		}
	})
	o := s3.Object{Key: "key", Size: 1}
	_, putErr := b.Put(Ctx, o, strings.NewReader("x"), "")
	for _, err := range []error{putErr, b.Create(Ctx, o.Key, []byte("x"))} {
		Equal(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), "not that of an S3 store"), true)
	}
}

func TestEachWriteHasTheEncryption(t *testing.T) {
	s := startBucketInMemory(t)
	const header = "X-Amz-Server-Side-Encryption"
	for encryption, want := range map[string]string{"sse-s3": "AES256 ", "sse-kms": "aws:kms ", "sse-kms:arn:key/1": "aws:kms arn:key/1"} {
		s.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Method == "PUT" && r.Header.Get(header)+" "+r.Header.Get(header+"-Aws-Kms-Key-Id") != want {
				return s3test.Forbid
			}
			return s3test.Pass
		})
		n := newNode(plainURL)
		text := fmt.Sprint(n.upload(1, 101))
		Equal(t, text, strings.Contains(text, "set the key encryption"), true)
		o := n.options()
		o.Encryption = encryption
		Check(Upload(Ctx, openURL(t, "/a", o), nil))
		Check(prune(plainURL, o))
	}
}

func TestAnErrorNamesTheMissingFeature(t *testing.T) {
	s := startBucket(t)
	for feature, uses := range map[string]func(s3test.Request) bool{
		"conditional writes": func(r s3test.Request) bool { return r.Header.Get("If-None-Match") != "" },
		"ListObjectsV2":      func(r s3test.Request) bool { return r.Query.Has("list-type") },
	} {
		s.Alter(func(request s3test.Request, r *http.Response) {
			if uses(request) {
				refusing(501, "NotImplemented")(r)
			}
		})
		text := fmt.Sprint(newNode(plainURL).upload(1, 101))
		Equal(t, text, strings.Contains(text, feature), true)
	}
}

func TestANameSavesTheRequestsForOtherRecordings(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL)
	a := n.Writer()
	for i := range 40 {
		Fill(Must(a.Record(Named("itch", fmt.Sprint("DAY", i)))), 1, 11)
	}
	Check(errors.Join(a.Seal(Ctx, nil), a.Close(), n.upload(0, 0)))
	for _, name := range []string{"DAY1", "itch/DAY1@1"} {
		s.Requests()
		v := Must(openURL(t, plainURL, Options{Names: []string{name}}).LoadOne(Day1, store.FilesOnly))
		Equal(t, "messages", ReadAll(t, v).Ranges(), []moldcast.Range{Between(1, 11)})
		requests := len(s.Requests())
		Equal(t, fmt.Sprint(requests, " requests are few"), requests < 10, true)
	}

	dir := path.Dir(s.Objects(s3test.Plain, ".sst")[0].Key)
	for _, stray := range []string{dir + "/000009-1-2.sst", path.Dir(dir) + "/STRAY@1/000009-1-2.sst"} {
		s.Put(s3test.Plain, stray, []byte("stray"))
		alone := Must(openURL(t, plainURL, Options{Names: []string{"DAY1"}}).LoadOne(Day1, store.FilesOnly))
		amongAll := Must(openURL(t, plainURL, Options{}).LoadOne(Day1, store.FilesOnly))
		Equal(t, "verdict", alone.Info().Verdict, amongAll.Info().Verdict)
	}
}

func TestBundlesSaveRequestsAndAreNotTrusted(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := newNode(plainURL)
	for i := range 30 {
		a := n.Writer()
		Fill(Must(a.Record(Named("itch", fmt.Sprint("DAY", i)))), 1, 11)
		Check(errors.Join(a.Seal(Ctx, nil), a.Close(), n.upload(0, 0)))
	}
	requests := func() int {
		s.Requests()
		v := Must(openURL(t, plainURL, Options{Names: []string{"DAY1"}}).LoadOne(Day1, store.FilesOnly))
		Equal(t, "messages", ReadAll(t, v).Ranges(), []moldcast.Range{Between(1, 11)})
		Equal(t, "verdict", v.Info().Verdict, store.Intact)
		return len(s.Requests())
	}
	with := requests()
	for _, o := range s.Objects(s3test.Plain, ".bundle") {
		s.Put(s3test.Plain, o.Key, make([]byte, o.Size))
	}
	without := requests()
	t.Logf("%d requests with bundles, and %d with damaged ones", with, without)
	Equal(t, "bundles save requests", with < 20 && without > 30, true)
}

// The listing does not show such damage, so the cache and the bundles still fit.
func TestNoCacheHidesARottenLogFromACheck(t *testing.T) {
	s := startBucket(t)
	n := newNode(plainURL)
	for i := range Seq(8) {
		Check(n.upload(1+10*i, 11+10*i))
	}
	o := Options{CacheDir: t.TempDir(), CacheSize: 1 << 20}
	Equal(t, "break before the damage", hasBreak(openURL(t, plainURL, o)), false)
	s.Alter(func(q s3test.Request, r *http.Response) {
		if q.Is("GET", "audit-000000000000.log") {
			setBody(r, zeros(Must(io.ReadAll(r.Body))))
		}
	})
	o.Names = []string{"DAY1"}
	Equal(t, "break for a reader", hasBreak(openURL(t, plainURL, o)), false)
	o.ChecksLogs = true
	Equal(t, "break for a check", hasBreak(openURL(t, plainURL, o)), true)
}

func TestNoCacheHidesARottenSealFromACheck(t *testing.T) {
	s := startBucket(t)
	Check(newNode(plainURL).upload(1, 11))
	o := Options{CacheDir: t.TempDir(), CacheSize: 1 << 20, ChecksLogs: true}
	hasFault := func() bool { return len(Must(verify.Inspect(Ctx, openURL(t, plainURL, o), nil)).Faults) > 0 }
	Equal(t, "before the damage", hasFault(), false)
	s.Alter(func(q s3test.Request, r *http.Response) {
		if q.Is("GET", sealSuffix) {
			setBody(r, zeros(Must(io.ReadAll(r.Body))))
		}
	})
	Equal(t, "after it", hasFault(), true)
}
