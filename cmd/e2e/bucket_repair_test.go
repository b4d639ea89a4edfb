package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

var accept = []string{"repair", "E2E", "--accept", "--reason", "case 17"}

// recordDay records the messages 1..300 with their End of Session, as two segments or more.
func recordDay(t *testing.T, dir string, args ...string) {
	t.Helper()
	file := filepath.Join(dir, "in.bin")
	writeFile(t, file, BinaryFile(1, 101))
	Run(t, dir, 0, append([]string{"import", file, "--session", "E2E"}, args...)...)
	c := StartRecorder(t, dir, append([]string{"--until-end"}, args...)...)
	SendAll(c.Line, Packet, 1, 300)
	c.Ended(301, c.Line)
	c.Exit(0)
}

// wantVerdict checks that sessions, show and verify agree, in this order.
func wantVerdict(t *testing.T, dir string, want store.Verdict) {
	t.Helper()
	listed := Decoded[[]store.Info](t, Run(t, dir, 0, "sessions", "--all", "--json"))[0]
	shown := Decoded[struct{ Verdict store.Verdict }](t, Run(t, dir, 0, "show", "E2E", "--json"))
	if listed.Verdict != want || shown.Verdict != want {
		t.Fatalf("sessions says %s and show %s, want %s: %+v", listed.Verdict, shown.Verdict, want, listed)
	}
	code := 1
	if want.Sound() {
		code = 0
	}
	if r := verdict(t, dir, code); r.Verdict != want {
		t.Fatalf("verify says %s, want %s: %v", r.Verdict, want, r.Faults)
	}
}

func TestRepairEndsEachFaultOfABucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	peer := t.TempDir()
	recordDay(t, peer)
	const plain = s3test.Plain
	last := func(s *s3test.Server, suffix string) string {
		all := s.Objects(plain, suffix)
		return all[len(all)-1].Key
	}
	remove := func(s *s3test.Server, objects []s3test.Object) {
		for _, o := range objects {
			s.Remove(plain, o.Key)
		}
	}
	for name, c := range map[string]struct {
		harm     func(*s3test.Server)
		provable bool
	}{
		"a segment": {func(s *s3test.Server) { s.Remove(plain, last(s, "-101-301.sst")) }, true},
		"a segment with its seal": {func(s *s3test.Server) {
			remove(s, append(s.Objects(plain, "-101-301.sst"), s.Objects(plain, "-101-301.seal")...))
		}, true},
		"the recording":  {func(s *s3test.Server) { remove(s, append(s.Objects(plain, ".sst"), s.Objects(plain, ".seal")...)) }, false},
		"a damaged seal": {func(s *s3test.Server) { s.Put(plain, last(s, ".seal"), []byte("garbage")) }, true},
		"a cut log":      {func(s *s3test.Server) { remove(s, s.Objects(plain, ".log")[1:]) }, true},
		"the whole log":  {func(s *s3test.Server) { remove(s, s.Objects(plain, ".log")) }, false},
		"a break":        {func(s *s3test.Server) { s.Put(plain, s.Objects(plain, ".log")[1].Key, []byte("garbage\n")) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := s3test.Start(t)
			recordDay(t, machine(t, s), "--set", "bucket="+plainURL)
			dir := onBucket(t, s, plainURL)
			wantVerdict(t, dir, store.Complete)
			c.harm(s)
			wantVerdict(t, dir, store.Incomplete)
			repair := []string{"repair", "E2E", "--from", filepath.Join(peer, "archive")}
			if c.provable {
				Run(t, dir, 0, repair...)
				wantVerdict(t, dir, store.Complete)
			} else {
				Run(t, dir, 1, repair...)
				Run(t, dir, 0, accept...)
				wantVerdict(t, dir, store.Intact)
			}
			WantComplete(t, dir, 301)
			prune(t, dir)
			wantVerdict(t, dir, store.Intact)
		})
	}
}

func TestALostCopyIsAFaultUntilAnotherNodeProvesIt(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	recordDay(t, machine(t, s), "--set", "bucket="+plainURL)
	lost := append(s.Objects(s3test.Plain, ".sst"), s.Objects(s3test.Plain, ".seal")...)
	recordDay(t, machine(t, s), "--set", "bucket="+plainURL)
	for _, o := range lost {
		s.Remove(s3test.Plain, o.Key)
	}
	dir := onBucket(t, s, plainURL)
	wantVerdict(t, dir, store.Incomplete)
	Run(t, dir, 1, "repair", "E2E")
	node, _, _ := strings.Cut(s.Objects(s3test.Plain, ".sst")[0].Key, "/default/")
	Run(t, dir, 0, "repair", "E2E", "--from", "s3://"+s3test.Plain+"/"+node)
	wantVerdict(t, dir, store.Complete)
}

// importWithDiscontinuity leaves a possible restart: a later file fills a hole, and has no stored message.
func importWithDiscontinuity(t *testing.T, dir string) {
	t.Helper()
	importRanges(t, dir, 1, 101, 201, 301)
	peer := t.TempDir()
	importRanges(t, peer, 101, 201)
	Run(t, dir, 1, "repair", "E2E", "--from", filepath.Join(peer, "archive"))
}

func TestRepairEndsTheDoubtsOfABucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	peer := t.TempDir()
	importRanges(t, peer, 1, 301)
	s := s3test.Start(t)
	for i, args := range [][]string{{"repair", "E2E", "--from", filepath.Join(peer, "archive")}, accept} {
		url := fmt.Sprint(plainURL, i)
		node := machine(t, s)
		importWithDiscontinuity(t, node)
		Run(t, node, 1, "repair", "E2E", "--set", "bucket="+url)
		dir := onBucket(t, s, url)
		wantVerdict(t, dir, store.Unverified)
		Run(t, dir, 0, args...)
		wantVerdict(t, dir, store.Intact)
		if doubts := verdict(t, dir, 0).Recordings[0].Doubts; (len(doubts) > 0) != slices.Equal(args, accept) {
			t.Errorf("%v leaves the doubts %v; only accepted ones stay", args, doubts)
		}
	}
}

func TestAnAcceptanceSurvivesAKill(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	prepare := func(_, url string) {
		recordDay(t, machine(t, s), "--set", "bucket="+url)
		for _, o := range s.Objects(s3test.Plain, ".log") {
			if strings.HasPrefix("s3://"+s3test.Plain+"/"+o.Key, url+"/") {
				s.Remove(s3test.Plain, o.Key)
			}
		}
	}
	check := func(dir string) {
		Run(t, dir, 1, "verify", "--strict")
		Run(t, dir, 0, accept...)
		wantVerdict(t, dir, store.Intact)
	}
	killAfterEachWrite(t, s, prepare, check, accept...)
}

// The bucket has the only copies, and the manifest says where they are.
func TestRepairRebuildsEachLineOfAManifestWithoutLocalCopies(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, keys := machine(t, s), []string{"--set", "bucket=" + plainURL, "--set", "keep_local=1ms"}
	recordDay(t, node, keys...)
	envtest.Eventually(t, "the local copies are deleted", func() bool {
		Run(t, node, 0, append([]string{"repair", "E2E"}, keys...)...)
		return len(SegmentFiles(t, node)) == 0
	})
	manifest, _ := filepath.Rel(node, Glob(t, node, "archive/recordings/*/*/manifest*")[0])
	content, err := os.ReadFile(filepath.Join(node, manifest))
	if err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(bytes.Lines(content))
	for name, harm := range map[string]func([]byte) []byte{
		"flipped":   func(line []byte) []byte { line[len(line)/2] ^= 1; return line },
		"destroyed": func(line []byte) []byte { return append(make([]byte, len(line)-1), '\n') },
		"removed":   func([]byte) []byte { return nil },
	} {
		for i := range lines {
			for _, from := range [][]string{nil, {"--from", plainURL}} {
				t.Run(fmt.Sprint(name, i, from), func(t *testing.T) {
					dir := machine(t, s)
					if err := os.CopyFS(filepath.Join(dir, "archive"), os.DirFS(filepath.Join(node, "archive"))); err != nil {
						t.Fatal(err)
					}
					changed := slices.Clone(lines)
					changed[i] = harm(slices.Clone(lines[i]))
					writeFile(t, filepath.Join(dir, manifest), slices.Concat(changed...))
					Run(t, dir, 0, append([]string{"repair", "E2E"}, from...)...)
					wantVerdict(t, dir, store.Complete)
					WantComplete(t, dir, 301)
				})
			}
		}
	}
}

func TestAWrongImportIsDeletedFromANodeAndItsBucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	node, onlyBucket := machine(t, s), onBucket(t, s, plainURL)
	writeFile(t, filepath.Join(node, "moldtape.yaml"), []byte("bucket: "+plainURL))
	writeFile(t, filepath.Join(node, "wrong.bin"), BinaryFile(5, 105))
	writeFile(t, filepath.Join(node, "right.bin"), BinaryFile(1, 51))
	Run(t, node, 0, "import", "wrong.bin", "--session", "E2E", "--config", "moldtape.yaml")
	Run(t, node, 0, "prune", "E2E", "--reason", "wrong file", "--config", "moldtape.yaml")
	if r := verdict(t, onlyBucket, 0); r.Messages != 100 {
		t.Fatalf("the bucket must judge the copy that it still has: %+v", r)
	}
	Run(t, onlyBucket, 0, "prune", "E2E", "--reason", "wrong file")
	if left := s.Objects(s3test.Plain, ".sst"); len(left) > 0 {
		t.Fatalf("the bucket still has %v", left)
	}
	Run(t, node, 0, "import", "right.bin", "--session", "E2E", "--config", "moldtape.yaml")
	for _, dir := range []string{node, onlyBucket} {
		if r := verdict(t, dir, 0); r.Messages != 50 || r.Sessions != 1 || len(r.Deleted) != 1 {
			t.Errorf("want only the right file, got %+v", r)
		}
	}

	// The bucket also takes the mark itself.
	Run(t, onlyBucket, 0, "prune", "E2E@2", "--reason", "wrong again")
	if all := Decoded[[]store.Info](t, Run(t, onlyBucket, 0, "sessions", "--all", "--json")); len(all) != 2 || all[1].State != store.Deleted {
		t.Errorf("want two deleted takes, got %+v", all)
	}
}
