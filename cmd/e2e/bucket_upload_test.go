package e2e

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

// wantCarefulWrites checks that the server can verify each upload, and that no seal can be replaced.
func wantCarefulWrites(t *testing.T, requests []s3test.Request) {
	t.Helper()
	for _, r := range requests {
		if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
			t.Errorf("PUT %s %v has no Content-MD5", r.Path, r.Query)
		}
		if r.Is(http.MethodPut, ".seal") && r.Header.Get("If-None-Match") != "*" {
			t.Errorf("PUT %s has no If-None-Match", r.Path)
		}
	}
}

func TestBucketUploadResumesAfterAKill(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for name, c := range map[string]struct {
		next         moldcast.Seq // A message has 1,000 bytes, and a part has 16 MiB.
		suffix, part string       // of the request during which the process is killed
		fate         s3test.Fate
	}{
		"within the segment": {1001, ".sst", "", s3test.Stall},
		"within a part":      {20_001, ".sst", "2", s3test.Stall},
		"before the seal":    {1001, ".seal", "", s3test.Stall},
		"after the seal":     {1001, ".seal", "", s3test.StallAnswer},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := s3test.Start(t)
			s.Intercept(func(r s3test.Request) s3test.Fate {
				if r.Is(http.MethodPut, c.suffix) && r.Query.Get("partNumber") == c.part {
					return c.fate
				}
				return s3test.Pass
			})
			node, reader := onBucket(t, s, plainURL), onBucket(t, s, plainURL)
			args := ImportArgs(t, node, 1, c.next)
			p := Start(t, node, args...)
			envtest.Eventually(t, "the upload stalls", func() bool { return s.Stalled() > 0 })
			p.Signal(syscall.SIGKILL)
			p.Exit(-1)
			s.Intercept(nil)
			if n := s.Unfinished(s3test.Plain); (n > 0) != (c.part != "") {
				t.Fatalf("the kill left %d multipart uploads", n)
			}
			if list := Run(t, reader, 0, "sessions"); strings.Contains(list, "E2E") != (c.fate == s3test.StallAnswer) {
				t.Errorf("only a seal makes a segment visible, but the sessions are:\n%s", list)
			}

			Run(t, node, 0, args...)
			if !bytes.Equal(Exported(t, reader, "E2E"), BigFile(c.next)) {
				t.Error("the export differs from what was imported")
			}
			Run(t, reader, 0, "verify")
			if segments, left := len(s.Objects(s3test.Plain, ".sst")), s.Unfinished(s3test.Plain); segments != 1 || left != 0 {
				t.Errorf("%d segments and %d multipart uploads, want 1 and 0", segments, left)
			}
			wantCarefulWrites(t, s.Requests())
		})
	}
}

func TestBucketGetsNothingFromASecondImport(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node := onBucket(t, s, plainURL)
	importRanges(t, node, 1, 1001)
	WantComplete(t, onBucket(t, s, plainURL), 1001)
	s.Requests()
	importRanges(t, node, 1, 1001)
	for _, r := range s.Requests() {
		if r.Is(http.MethodPut, ".sst") || r.Is(http.MethodPut, ".seal") {
			t.Errorf("the second import wrote %s", r.Path)
		}
	}
}

// backlog returns the field "upload" of /status.
func backlog(c *Recorder) map[string]any {
	c.T.Helper()
	return Status(c.T, c.HTTP)["upload"].(map[string]any)
}

// storeSegments stores [first, next) in steps that each fill a segment of the smallest size.
func storeSegments(c *Recorder, first, next moldcast.Seq) {
	c.T.Helper()
	for q := first; q < next; q += 1000 {
		c.Store(q, q+1000)
		envtest.Eventually(c.T, "a segment is sealed", func() bool {
			list := Decoded[[]store.Info](c.T, Run(c.T, c.Dir, 0, "sessions", "--all", "--json"))
			return len(list) == 1 && list[0].Segments > int(q/1000)
		})
	}
}

func TestBucketOutageDelaysNoCapture(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	s.Intercept(func(s3test.Request) s3test.Fate { return s3test.Cut })
	// The test sends no heartbeats. With the default interval, 3 s of silence would degrade the node.
	args := []string{"--segment-size", "16KiB", "--set", "bucket=" + plainURL, "--set", "keep_local=1ms", "--set", "heartbeat_interval=1m"}
	c := StartRecorder(t, machine(t, s), args...)
	storeSegments(c, 1, 3001)
	envtest.Eventually(t, "the status has the backlog and its cause", func() bool {
		b := backlog(c)
		return Number(t, b, "segments") >= 3 && Number(t, b, "bytes") > 0 && b["error"] != nil
	})
	if table := Run(t, c.Dir, 0, "status", c.HTTP); !strings.Contains(table, plainURL) {
		t.Errorf("status does not show the backlog:\n%s", table)
	}
	if r := prune(t, c.Dir); r.Removed > 0 || r.NotUploaded < 3 {
		t.Errorf("prune must keep what is not uploaded: %+v", r)
	}

	s.Intercept(nil)
	envtest.Eventually(t, "the backlog is uploaded", func() bool {
		b := backlog(c)
		return Number(t, b, "segments") == 0 && b["error"] == nil
	})

	// A server that never answers delays neither the capture nor its stop.
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Method == http.MethodPut {
			return s3test.Stall
		}
		return s3test.Pass
	})
	storeSegments(c, 3001, 5001)
	envtest.Eventually(t, "an upload stalls", func() bool { return s.Stalled() > 0 })
	c.Signal(syscall.SIGTERM)
	c.Exit(0)

	s.Intercept(nil)
	c = StartRecorder(t, c.Dir, args...)
	c.Store(5001, 5101)
	c.Signal(syscall.SIGINT)
	c.Exit(0)
	WantComplete(t, onBucket(t, s, plainURL), 5101)
}

func TestBucketReplacesLocalCopies(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, reader := machine(t, s), onBucket(t, s, plainURL)
	c := StartRecorder(t, node, "--segment-size", "16KiB", "--retransmit-listen", "127.0.0.1:0", "--until-end",
		"--set", "bucket="+plainURL, "--set", "keep_local=1ms")
	storeSegments(c, 1, 3001)
	envtest.Eventually(t, "the local copies are removed", func() bool { return len(SegmentFiles(t, node)) == 0 })
	CheckAnswers(t, c.Ready["retransmit"].(string), 100, 3001)
	c.Ended(3001, c.Line)
	c.Exit(0)
	WantComplete(t, node, 3001)

	if r := prune(t, reader); r.Removed < 3 || len(s.Objects(s3test.Plain, ".sst")) > 0 {
		t.Fatalf("prune: %+v", r)
	}
	for _, dir := range []string{node, reader} {
		if r := verdict(t, dir, 0); len(r.Faults) > 0 || r.Recordings[0].PrunedMessages == 0 || r.Recordings[0].Missing > 0 {
			t.Errorf("want pruned messages and no damage, got %+v", r)
		}
	}
}

func TestBucketKeepsEachPieceOfTheAuditLog(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node := machine(t, s)
	importRanges(t, node, 1, 101)
	for _, command := range []string{"hold", "release"} {
		Run(t, node, 0, command, "E2E", "--reason", "case 17")
		Run(t, node, 0, "import", "in.bin", "--session", "E2E", "--set", "bucket="+lockedURL)
	}
	// In a bucket with versions, a rewritten piece is listed twice.
	pieces := s.Objects(s3test.Locked, ".log")
	if len(pieces) < 2 || slices.ContainsFunc(pieces, func(o s3test.Object) bool { return !o.IsLatest }) {
		t.Errorf("want at least two pieces with one version each, got %+v", pieces)
	}
	if got, want := Run(t, onBucket(t, s, lockedURL), 0, "audit", "--json"), Run(t, node, 0, "audit", "--json"); got != want {
		t.Errorf("the audit log of the bucket:\n%swant\n%s", got, want)
	}
}

func TestBucketGetsTheHoldOfADateWithoutRecordings(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const date, key = "2020-12-22", "bucket=" + plainURL
	s := s3test.Start(t)
	node, reader := machine(t, s), onBucket(t, s, plainURL)
	importRanges(t, node, 1, 101)
	wantHeld := func(want bool) {
		t.Helper()
		if log := Run(t, reader, 0, "audit"); strings.Count(log, "hold_date") > strings.Count(log, "release_date") != want {
			t.Fatalf("want a held date in the bucket: %v, got\n%s", want, log)
		}
	}
	Run(t, node, 0, "hold", date, "--reason", "case 17", "--set", key)
	wantHeld(true)
	Run(t, node, 0, "release", date, "--reason", "closed", "--set", key)
	wantHeld(false)
	wantFailure(t, node, "its bucket is not", "hold", date, "--reason", "no key")
	Run(t, reader, 0, "hold", date, "--reason", "case 18")
	wantHeld(true)
}

func TestBucketIsNotNeededAfterARestore(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	node := machine(t, s3test.Start(t))
	importRanges(t, node, 1, 101)
	Run(t, node, 0, "import", "in.bin", "--session", "E2E", "--set", "bucket="+plainURL, "--set", "keep_local=1ms")
	Run(t, node, 0, "import", "in.bin", "--session", "LATER")
	Run(t, node, 0, "restore", "alone", "--from", "archive", "--from", plainURL)
	for archive, want := range map[string]bool{"archive": false, "alone": true} {
		if out := Run(t, node, 0, "prune", "--keep", "0s", "--yes", "--archive", archive); strings.Contains(out, "LATER") != want {
			t.Errorf("%s: want a prune of what is not uploaded: %v, got\n%s", archive, want, out)
		}
	}
}
