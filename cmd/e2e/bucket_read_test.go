package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

const latency = 20 * time.Millisecond

func delayed(s3test.Request) s3test.Fate {
	time.Sleep(latency)
	return s3test.Pass
}

// segmentReads counts the reads of segments since the last call of Requests.
func segmentReads(s *s3test.Server) (reads int, size int64) {
	for _, r := range s.Requests() {
		if r.Is(http.MethodGet, ".sst") || r.Is(http.MethodHead, ".sst") {
			reads, size = reads+1, size+r.Bytes
		}
	}
	return reads, size
}

// largeSegment imports one minute with 60 MB that do not compress. The local archive of
// the returned machine and the bucket both hold the segment.
func largeSegment(t *testing.T, s *s3test.Server) (node string) {
	t.Helper()
	node = machine(t, s)
	Run(t, node, 0, append(ImportArgs(t, node, 1, 60_001), "--rate", "1000", "--set", "bucket="+plainURL)...)
	if all := s.Objects(s3test.Plain, ".sst"); len(all) != 1 || all[0].Size < 60e6 {
		t.Fatalf("want one segment of 60 MB, got %+v", all)
	}
	wantCarefulWrites(t, s.Requests())
	return node
}

// startReplay replays at 10 times the recorded speed to a port that discards the packets.
func startReplay(t *testing.T, dir string) *Process {
	t.Helper()
	discard := ServeAnswers(t, func(moldcast.Request) []byte { return nil }).LocalAddr().String()
	return Start(t, dir, "replay", "E2E", "--group", discard, "--speed", "10", "--linger", "0s", "--json", "--set", "spin=never")
}

func replayReport(p *Process) replay.Report {
	p.T.Helper()
	var last string
	for last = range p.Lines {
	}
	p.Exit(0)
	return Decoded[replay.Report](p.T, last)
}

func TestBucketReadsOfALargeSegmentAreFew(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	largeSegment(t, s)

	t.Run("cold request", func(t *testing.T) {
		request := moldcast.Request{Session: Session, First: 23_456, Count: 1}
		if !bytes.Equal(NewAsker(t, startRetransmit(t, onBucket(t, s, plainURL))).Ask(request, request), BigPacket(23_456, 23_457)) {
			t.Error("the answer differs from what was imported")
		}
		reads, size := segmentReads(s)
		t.Logf("%d reads with %d bytes", reads, size)
		if reads > 3 || size > 2<<20 {
			t.Error("want at most 3 reads and 2 MiB")
		}
	})

	t.Run("replay", func(t *testing.T) { checkReadAhead(t, s) })
}

// checkReadAhead shows that latency cannot starve a replay of the large segment. A busy
// machine makes any replay late, so only the soak test measures time.
func checkReadAhead(t *testing.T, s *s3test.Server) {
	const overlap, schedule = 6, time.Minute / 10
	s.Intercept(func(r s3test.Request) s3test.Fate {
		var start int
		if fmt.Sscanf(r.Header.Get("Range"), "bytes=%d", &start); start > 30e6 && start < 50e6 {
			return s3test.Stall
		}
		return delayed(r)
	})
	p := startReplay(t, onBucket(t, s, plainURL))
	envtest.Eventually(t, "the reads overlap", func() bool { return s.Stalled() >= overlap })
	s.Intercept(delayed) // This cuts the stalled reads, so the replay must repeat them.
	if r := replayReport(p); r.Messages != 60_000 || r.Holes > 0 {
		t.Errorf("%d messages were replayed, with %d holes", r.Messages, r.Holes)
	}
	reads, size := segmentReads(s)
	t.Logf("%d reads with %d bytes", reads, size)
	if time.Duration(reads)*latency/overlap > schedule/4 || size > 66e6 {
		t.Errorf("want reads that wait for at most a quarter of %v, and each byte about once", schedule)
	}
}

func TestSoakReplayFromABucketNeverStarves(t *testing.T) {
	soakOnly(t)
	s := s3test.Start(t)
	node := largeSegment(t, s)
	s.Intercept(delayed)
	local := replayReport(startReplay(t, node))
	remote := replayReport(startReplay(t, onBucket(t, s, plainURL)))
	t.Logf("lateness from a directory: %+v; from the bucket: %+v", local.PacingError, remote.PacingError)
	if remote.Starved > 0 || remote.Messages != local.Messages {
		t.Errorf("the replay starved %d times, and sent %d of %d messages", remote.Starved, remote.Messages, local.Messages)
	}
}

func TestBucketShowsNewSegmentsToARunningServer(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	importRanges(t, onBucket(t, s, plainURL), 1, 1001)
	server := startRetransmit(t, onBucket(t, s, plainURL))
	CheckAnswers(t, server, 10, 1001)
	importRanges(t, onBucket(t, s, plainURL), 501, 1501, 1501, 2001)
	last := moldcast.Request{Session: Session, First: 2000, Count: 1}
	NewAsker(t, server).Ask(last, last)
	CheckAnswers(t, server, 100, 2001)
}

// cacheFiles returns the files in a machine's cache, and their total size.
func cacheFiles(t *testing.T, dir string) (names []string, size int64) {
	t.Helper()
	err := filepath.Walk(filepath.Join(dir, ".cache", "moldtape"), func(name string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			names, size = append(names, name), size+info.Size()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names, size
}

func TestBucketCacheIsBoundedSharedAndChecked(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node := onBucket(t, s, plainURL)
	Run(t, node, 0, ImportArgs(t, node, 1, 12_001)...)
	want := BigFile(12_001)
	export := func(dir string, args ...string) (reads int) {
		t.Helper()
		s.Requests()
		if !bytes.Equal(Exported(t, dir, "E2E", args...), want) {
			t.Error("the export differs from what was imported")
		}
		reads, _ = segmentReads(s)
		return reads
	}

	dir := onBucket(t, s, plainURL)
	if first, second := export(dir), export(dir); first == 0 || second != 0 {
		t.Errorf("two exports made %d and %d reads, want none of the second", first, second)
	}
	names, _ := cacheFiles(t, dir)
	for i, name := range names {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		content[len(content)/3] ^= 1
		writeFile(t, name, content[:len(content)/(1+i%2)]) // Every second file is also truncated.
	}
	export(dir)

	small := onBucket(t, s, plainURL)
	export(small, "--set", "cache_size=4MiB")
	if _, size := cacheFiles(t, small); size == 0 || size > 4<<20 {
		t.Errorf("the cache holds %d bytes, want up to 4 MiB", size)
	}

	// The cache must not hide damage in the bucket from verify.
	s.Rewrite(s3test.Plain, s.Objects(s3test.Plain, ".sst")[0].Key, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	Run(t, dir, 1, "verify")
}
