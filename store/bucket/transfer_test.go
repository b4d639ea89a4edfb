package bucket

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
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
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

var firstSegment = Day1.File(disk.SegmentName(1))

func zeros(content []byte) []byte { return make([]byte, len(content)) }

func flipped(content []byte) []byte {
	content[500] ^= 1
	return content
}

func (n *node) hasLocalCopy() bool {
	return !disk.Dir{FS: n.MemFS, Root: "/a"}.Missing(firstSegment)
}

// deleters are the ways in which the local copy of an uploaded segment is deleted.
var deleters = map[string]func(*node) error{
	"keep_local": func(n *node) error {
		n.keepLocal = time.Nanosecond
		return n.upload(0, 0)
	},
	"prune":                        func(n *node) error { return prune("/a", n.options()) },
	"prune without the key bucket": func(n *node) error { return prune("/a", Options{Options: n.Options}) },
}

func prune(name string, o Options) error {
	a := Must(Open(name, o))
	_, err := retention.Prune(Ctx, a, retention.Rules{}, false, "test")
	return errors.Join(err, a.Close())
}

// segmentOf returns the newest version of the one segment below a prefix.
func segmentOf(s *s3test.Server, bucket, prefix string) s3test.Object {
	objects := s.Objects(bucket, ".sst")
	return objects[slices.IndexFunc(objects, func(o s3test.Object) bool { return strings.HasPrefix(o.Key, prefix+"/") })]
}

// Whatever has happened to the object, the bucket has every message when the local copy is gone.
func TestALocalCopyIsDeletedOnlyIfTheBucketHasAllOfIt(t *testing.T) {
	s := startBucket(t)
	const plain = s3test.Plain
	harms := map[string]func(*node, string){
		"zeros with the same size and tag": func(_ *node, key string) { s.Corrupt(plain, key, zeros) },
		"one flipped bit":                  func(_ *node, key string) { s.Corrupt(plain, key, flipped) },
		"cut":                              func(_ *node, key string) { s.Corrupt(plain, key, func(b []byte) []byte { return b[:1000] }) },
		"zeros without the tag":            func(_ *node, key string) { s.Rewrite(plain, key, zeros) },
		"deleted":                          func(_ *node, key string) { s.Remove(plain, key) },
		"zeros after an interrupted prune": func(_ *node, key string) {
			s.Rewrite(plain, key, zeros)
			s.Put(plain, sibling(key, removedSuffix), []byte("note"))
		},
		"intact without the tag, and the local copy is damaged": func(n *node, key string) {
			s.Rewrite(plain, key, slices.Clone)
			n.Flip(firstSegment, 8*500)
		},
	}
	cases := 0
	for harmName, harm := range harms {
		for deleterName, deleteLocalCopy := range deleters {
			cases++
			prefix := fmt.Sprint(cases)
			t.Run(harmName+", "+deleterName, func(t *testing.T) {
				n := newNode(plainURL + "/" + prefix)
				Check(n.upload(1, 3001))
				harm(n, segmentOf(s, plain, prefix).Key)
				Check(deleteLocalCopy(n))
				Equal(t, "the local copy exists", n.hasLocalCopy(), false)
				wantInBucket(t, n.url, Between(1, 3001))
			})
		}
	}
}

func TestALocalCopyStaysIfTheBucketCannotReplaceIt(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	harms := map[string]func(*node, s3test.Object){
		"the version that readers use is damaged": func(_ *node, o s3test.Object) {
			s.Corrupt(s3test.Locked, o.Key, zeros)
			s.RemoveVersion(s3test.Locked, o)
		},
		"both copies are damaged": func(n *node, o s3test.Object) {
			s.Corrupt(s3test.Locked, o.Key, flipped)
			s.RemoveVersion(s3test.Locked, o)
			n.Flip(firstSegment, 8*20_000)
		},
		"the seal is that of another segment": func(_ *node, o s3test.Object) {
			other := sealObject{Recording: Day2.String(), Number: 1}
			seals := s.Objects(s3test.Locked, sibling(o.Key, sealSuffix))
			s.Put(s3test.Locked, seals[0].Key, history.WithChecksum(Must(json.Marshal(other))))
			s.RemoveVersion(s3test.Locked, seals[0])
		},
		"the object may not be read": func(_ *node, o s3test.Object) {
			s.Intercept(func(r s3test.Request) s3test.Fate {
				if r.Is(http.MethodGet, o.Key) {
					return s3test.Forbid
				}
				return s3test.Pass
			})
		},
	}
	cases := 0
	for harmName, harm := range harms {
		for deleterName, deleteLocalCopy := range deleters {
			cases++
			prefix := fmt.Sprint(cases)
			t.Run(harmName+", "+deleterName, func(t *testing.T) {
				n := newNode("s3://" + s3test.Locked + "/" + prefix)
				var log strings.Builder
				n.Options.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
				Check(n.upload(1, 3001))
				harm(n, segmentOf(s, s3test.Locked, prefix))
				for range 3 {
					err := deleteLocalCopy(n)
					Equal(t, "the local copy exists", n.hasLocalCopy(), true)
					Equal(t, "the file is named", strings.Contains(fmt.Sprint(err, log.String()), firstSegment), true)
				}
				versions := slices.DeleteFunc(s.Objects(s3test.Locked, ".sst"), func(o s3test.Object) bool { return !strings.HasPrefix(o.Key, prefix+"/") })
				Equal(t, "versions", len(versions), 1)
			})
		}
	}
}

// A read costs the whole segment, so a retry must not repeat it.
func TestAnObjectThatDiffersIsNotReadAtEachRetry(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	n := newNode("s3://" + s3test.Locked + "/1")
	Check(n.upload(1, 3001))
	o := segmentOf(s, s3test.Locked, "1")
	s.Corrupt(s3test.Locked, o.Key, zeros)
	s.RemoveVersion(s3test.Locked, o)
	n.keepLocal = time.Nanosecond
	a := openURL(t, "/a", n.options())
	WantError(t, Upload(Ctx, a, nil), errDiffers)
	s.Requests()
	WantError(t, Upload(Ctx, a, nil), errDiffers)
	Equal(t, "it is read again", slices.ContainsFunc(s.Requests(), func(r s3test.Request) bool { return r.Is(http.MethodGet, ".sst") }), false)

	versions := s.Objects(s3test.Locked, ".sst")
	s.RemoveVersion(s3test.Locked, versions[len(versions)-1])
	Check(Upload(Ctx, a, nil))
	Equal(t, "the local copy exists after the damaged version was deleted", n.hasLocalCopy(), false)
	wantInBucket(t, n.url, Between(1, 3001))
}

// The note of a prune concerns the segment of the original, which has the same key.
func TestAPrunedSegmentOfAnotherArchiveCostsNoMessage(t *testing.T) {
	startBucket(t)
	original, clone := newNode(plainURL), newNode(plainURL)
	Check(original.upload(0, 0))
	Must(vfs.Clone(original.MemFS, clone.MemFS, "/a", "/a"))
	Check(errors.Join(original.upload(1, 101), prune(plainURL, Options{})))
	clone.keepLocal = time.Nanosecond
	Check(clone.upload(1, 101))
	wantInBucket(t, plainURL, Between(1, 101))
	Equal(t, "on the node", ReadAll(t, Must(openURL(t, "/a", clone.options()).LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{Between(1, 101)})
}

// Without the audit logs, only the objects show that the disk has gone back in time.
func TestAnotherSegmentUnderOurKeyIsKept(t *testing.T) {
	s := startBucket(t)
	original, clone := newNode(plainURL), newNode(plainURL)
	Check(original.upload(0, 0))
	Must(vfs.Clone(original.MemFS, clone.MemFS, "/a", "/a"))
	Check(original.upload(1, 101))
	for _, o := range slices.Concat(s.Objects(s3test.Plain, ".seal"), s.Objects(s3test.Plain, ".log")) {
		s.Remove(s3test.Plain, o.Key)
	}
	key := s.Objects(s3test.Plain, ".sst")[0].Key
	before := s.Read(s3test.Plain, key)
	clone.keepLocal = time.Nanosecond
	Check(clone.upload(1, 101))
	Equal(t, "unchanged", slices.Equal(s.Read(s3test.Plain, key), before), true)
	Equal(t, "objects", len(s.Objects(s3test.Plain, ".sst")), 2)
}

func TestOneUnreadableObjectStopsNothingElse(t *testing.T) {
	envtest.LongOnly(t)
	s := startBucket(t)
	for i, c := range []struct {
		method, suffix string
		fate           s3test.Fate
	}{
		{http.MethodGet, "-1-101.sst", s3test.Cut},
		{http.MethodGet, "-1-101.sst", s3test.Forbid},
		{http.MethodGet, "-1-101.seal", s3test.Cut},
		{http.MethodGet, "-1-101.seal", s3test.Forbid},
	} {
		s.Intercept(nil)
		n := newNode(fmt.Sprint(plainURL, "/", i))
		Check(n.upload(1, 101))
		s.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Is(c.method, c.suffix) {
				return c.fate
			}
			return s3test.Pass
		})
		n.keepLocal = time.Nanosecond
		a := n.Writer()
		AddSegment(a, Day2, 1, 51)
		Check(a.Close())
		a = openURL(t, "/a", n.options())
		err := Upload(Ctx, a, nil)
		Equal(t, fmt.Sprint(c, ": has an error"), err != nil, true)
		Equal(t, fmt.Sprint(c, ": has a local copy"), n.hasLocalCopy(), true)
		Equal(t, fmt.Sprintf("%v: state of the later segment after %v", c, err), InMemory(a, Day2).Segments()[0].State, store.Moved)
	}
}

func TestReadersUseAnObjectThatWasUploadedAgainAfterAVerify(t *testing.T) {
	s := startBucket(t)
	n := newNode(plainURL + "/p")
	n.uploadDays(Day1)
	s.Corrupt(s3test.Plain, segmentOf(s, s3test.Plain, "p").Key, flipped)
	early := openURL(t, n.url, Options{CacheDir: t.TempDir(), CacheSize: 1 << 24})
	Equal(t, "a reader meets the damage", ReadAll(t, InMemory(early, Day1)).Count() < 300, true)
	verifier := openURL(t, n.url, Options{})
	Equal(t, "verify", Must(verify.Run(Ctx, verifier, nil, nil)).Verdict, store.Incomplete)
	late := openURL(t, n.url, Options{})
	Equal(t, "the stored verdict", InMemory(late, Day1).Info().Verdict, store.Incomplete)
	readers := map[string]*store.Archive{"early": early, "late": late, "verifier": verifier}
	for _, a := range readers {
		Check(a.Backend().(*backend).refreshNow())
	}

	awaitNextSecond(t, s)
	Check(deleters["keep_local"](n))
	readers["new"] = openURL(t, n.url, Options{})
	for name, a := range readers {
		for range 2 { // The stored findings must not return.
			Check(a.Backend().(*backend).refreshNow())
			Equal(t, name+": messages", ReadAll(t, InMemory(a, Day1)).Ranges(), []moldcast.Range{Between(1, 301)})
			Equal(t, name+": verdict", InMemory(a, Day1).Info().Verdict, store.Complete)
		}
	}
}
