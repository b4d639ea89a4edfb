package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/verify"
)

// The archives of these tests.
const (
	plainURL  = "s3://" + s3test.Plain + "/feeds/us"
	lockedURL = "s3://" + s3test.Locked + "/feeds/us"
)

// machine returns an empty directory. Its processes use it as their home, and reach the server.
func machine(t *testing.T, s *s3test.Server, env ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	env = slices.Concat(s.Env(), []string{"HOME=" + dir}, env)
	writeFile(t, filepath.Join(dir, EnvironmentFile), []byte(strings.Join(env, "\n")))
	return dir
}

// onBucket returns a machine whose commands use the archive at url.
func onBucket(t *testing.T, s *s3test.Server, url string, env ...string) (dir string) {
	t.Helper()
	return machine(t, s, append(env, "MOLDTAPE_ARCHIVE="+url)...)
}

func writeFile(t *testing.T, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// importRanges imports the test messages as one segment for each pair of first and next.
func importRanges(t *testing.T, dir string, bounds ...moldcast.Seq) {
	t.Helper()
	for pair := range slices.Chunk(bounds, 2) {
		writeFile(t, filepath.Join(dir, "in.bin"), BinaryFile(pair[0], pair[1]))
		Run(t, dir, 0, "import", "in.bin", "--session", "E2E", "--first-seq", fmt.Sprint(pair[0]))
	}
}

// wantFailure checks that a command exits with 1, prints no result, and explains why.
func wantFailure(t *testing.T, dir, explanation string, args ...string) {
	t.Helper()
	p := Start(t, dir, args...)
	for line := range p.Lines {
		t.Errorf("moldtape %v printed %q", args, line)
	}
	p.Exit(1)
	if !strings.Contains(strings.ToLower(p.Stderr.String()), explanation) {
		t.Errorf("moldtape %v: the error lacks %q: %s", args, explanation, &p.Stderr)
	}
}

func verdict(t *testing.T, dir string, code int) verify.Report {
	t.Helper()
	return Decoded[verify.Report](t, Run(t, dir, code, "verify", "--json"))
}

func TestBucketServesAnEmptyMachineAfterTheLocalArchiveIsDeleted(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const n = 100_000
	s := s3test.Start(t)
	node, group, server := machine(t, s), "239.255.79.1:"+envtest.ReservePort(t), "127.0.0.1:"+envtest.ReservePort(t)
	writeFile(t, filepath.Join(node, "in.bin"), BinaryFile(1, n+1))
	capture := Start(t, node, "capture", "--interface", "lo", "--line", group, "--request-server", server, "--gap-timeout", "1h",
		"--until-end", "--strict", "--segment-size", "512KiB", "--set", "bucket="+plainURL)
	capture.Event("ready")
	publisher := Start(t, node, "publish", "--interface", "lo", "--group", group, "--session", "E2E", "--input", "in.bin",
		"--rate", "100000", "--impair", "drop-every=50", "--retransmit-listen", server, "--linger", "1h")
	capture.Exit(0)
	publisher.Signal(syscall.SIGKILL)
	publisher.Exit(-1)
	root, segments := Run(t, node, 0, "verify", "--hash"), len(SegmentFiles(t, node))
	if seals := len(s.Objects(s3test.Plain, ".seal")); seals != segments || seals < 2 {
		t.Fatalf("%d seals for %d segments", seals, segments)
	}
	if err := os.RemoveAll(node); err != nil {
		t.Fatal(err)
	}

	dir, group := onBucket(t, s, plainURL), "239.255.79.2:"+envtest.ReservePort(t)
	listen := Start(t, dir, "listen", "--interface", "lo", "--group", group, "--request-server", server, "--gap-timeout", "1h",
		"--from-seq", "1", "--output", "got.bin", "--strict", "--json")
	listen.Event("ready")
	Start(t, dir, "replay", "E2E", "--interface", "lo", "--group", group, "--rate", "100000",
		"--retransmit-listen", server, "--linger", "1h")
	listen.Exit(0)
	if got, err := os.ReadFile(filepath.Join(dir, "got.bin")); err != nil || !bytes.Equal(got, BinaryFile(1, n+1)) {
		t.Errorf("the replay differs from what was published (%v)", err)
	}

	dir = onBucket(t, s, plainURL)
	CheckAnswers(t, startRetransmit(t, dir), 10_000, n+1)
	if got := Run(t, dir, 0, "verify", "--hash"); got != root {
		t.Errorf("verify of the bucket:\n%swant\n%s", got, root)
	}
	if d := Decoded[report.Detail](t, Run(t, dir, 0, "show", "E2E", "--json")); !d.Ended || len(d.SegmentList) != segments {
		t.Errorf("show: ended %v, %d segments; want true and %d", d.Ended, len(d.SegmentList), segments)
	}
}

func startRetransmit(t *testing.T, dir string) (addr string) {
	t.Helper()
	return Start(t, dir, "retransmit", "--listen", "127.0.0.1:0").Event("ready")["retransmit"].(string)
}

func TestBucketJoinsTwoNodesWithDifferentLosses(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	var nodes []string
	for _, lost := range []moldcast.Seq{201, 601} {
		dir := machine(t, s)
		c := StartRecorder(t, dir, "--until-end", "--gap-timeout", "20ms", "--set", "bucket="+plainURL)
		SendAll(c.Line, Packet, 1, lost-1)
		SendAll(c.Line, Packet, lost+100, 1000)
		c.Ended(1001, c.Line)
		c.Exit(0)
		if v := verdict(t, dir, 1).Recordings[0]; v.Missing != 100 {
			t.Fatalf("a node lacks %d messages, want 100", v.Missing)
		}
		nodes = append(nodes, dir)
	}
	dir := onBucket(t, s, plainURL)
	Recordings(t, dir, "default", 1)
	WantComplete(t, dir, 1001)
	CheckAnswers(t, startRetransmit(t, dir), 200, 1001)

	Run(t, nodes[0], 0, "repair", "E2E", "--from", plainURL)
	WantComplete(t, nodes[0], 1001)
}

func TestBucketIsRepairedFromALocalArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	peer, dir := t.TempDir(), onBucket(t, s, plainURL)
	importRanges(t, peer, 1, 301)
	importRanges(t, onBucket(t, s, plainURL), 1, 101, 201, 301)
	Run(t, dir, 1, "verify")
	Run(t, dir, 0, "repair", "E2E", "--from", filepath.Join(peer, "archive"))
	WantComplete(t, onBucket(t, s, plainURL), 301)
}

func TestRepairOfABucketFailsIfVerifyStillDoes(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, suffix := range []string{".log", "-101-201.seal"} {
		s := s3test.Start(t)
		dir := onBucket(t, s, plainURL)
		importRanges(t, onBucket(t, s, plainURL), 1, 101, 101, 201)
		Run(t, dir, 0, "hold", "E2E", "--reason", "case 17")
		s.Remove(s3test.Plain, s.Objects(s3test.Plain, "-101-201.sst")[0].Key)
		importRanges(t, onBucket(t, s, plainURL), 1, 201) // No message is missing.
		s.Put(s3test.Plain, s.Objects(s3test.Plain, suffix)[0].Key, []byte("garbage\n"))
		if out := Run(t, dir, 1, "repair", "E2E"); !strings.Contains(out, "fault:") {
			t.Errorf("garbage in %s: the repair names no fault:\n%s", suffix, out)
		}
		verdict(t, dir, 1)
	}
}

func TestBucketJoinsTakesOnlyIfTheirMessagesAreEqual(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	a, b, dir := onBucket(t, s, plainURL), onBucket(t, s, plainURL), onBucket(t, s, plainURL)
	other := OtherPacket(1, 501)
	writeFile(t, filepath.Join(a, "other.bin"), other[moldcast.HeaderSize:])
	Run(t, a, 0, "import", "other.bin", "--session", "E2E")
	importRanges(t, b, 1, 1001)
	WantTakes(t, dir, other, Packet(1, 1001))

	// This is take 2 of node A, and it continues take 1 of node B.
	importRanges(t, a, 1, 1501)
	if !slices.ContainsFunc(s.Objects(s3test.Plain, ".seal"), func(o s3test.Object) bool { return strings.Contains(o.Key, "/E2E@2/") }) {
		t.Fatal("node A has uploaded no second take")
	}
	WantTakes(t, dir, other, Packet(1, 1501))
	Run(t, dir, 0, "verify")
}

func TestBucketReportsADamagedObjectAndUsesAnotherCopy(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for name, damage := range map[string]func([]byte) []byte{
		"truncated": func(b []byte) []byte { return b[:len(b)/2] },
		"missing":   func([]byte) []byte { return nil },
		"changed":   func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := s3test.Start(t)
			importRanges(t, onBucket(t, s, plainURL), 1, 1001, 1001, 2001, 2001, 3001)
			key := s.Objects(s3test.Plain, ".sst")[1].Key
			s.Rewrite(s3test.Plain, key, damage)

			dir := onBucket(t, s, plainURL)
			if r := verdict(t, dir, 1); len(r.Faults) == 0 || r.Faults[0].FirstSeq < 1001 || r.Faults[0].LastSeq > 2000 {
				t.Errorf("faults %+v, want one within 1001..2000", r.Faults)
			}
			Run(t, dir, 1, "export", "E2E", "-o", "all.bin", "--format", "binaryfile")
			if !bytes.Equal(Exported(t, dir, "E2E", "--from-seq", "2001"), BinaryFile(2001, 3001)) {
				t.Error("the segment after the damaged one differs")
			}

			importRanges(t, onBucket(t, s, plainURL), 501, 2501)
			if !bytes.Equal(Exported(t, onBucket(t, s, plainURL), "E2E"), BinaryFile(1, 3001)) {
				t.Error("the copy of a second node does not replace the damaged one")
			}
		})
	}
}

func TestBucketProblemsAreErrorsAndNotEmptyLists(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	importRanges(t, onBucket(t, s, plainURL), 1, 101)
	untrusted, _ := s.TLS()
	for explanation, dir := range map[string]string{
		"signature":      onBucket(t, s, plainURL, "AWS_SECRET_ACCESS_KEY=wrong"),
		"access key":     onBucket(t, s, plainURL, "AWS_ACCESS_KEY_ID=unknown"),
		"does not exist": onBucket(t, s, "s3://absent/feeds"),
		"certificate":    onBucket(t, s, plainURL, "AWS_ENDPOINT_URL="+untrusted),
	} {
		wantFailure(t, dir, explanation, "sessions", "--json")
		wantFailure(t, dir, explanation, "retransmit", "--listen", "127.0.0.1:0")
		wantFailure(t, dir, explanation, ImportArgs(t, dir, 1, 11)...)
	}
	wantFailure(t, onBucket(t, s, "s3://"+s3test.Plain+"/feeds/u"), "check the prefix", "sessions", "--json")
}

func TestBucketIsReachedInEachWay(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	secure, certificate := s.TLS()
	profiles := filepath.Join(t.TempDir(), "credentials")
	writeFile(t, profiles, fmt.Appendf(nil, "[tape]\naws_access_key_id=%s\naws_secret_access_key=%s\n", s3test.AccessKey, s3test.SecretKey))
	for name, way := range map[string]struct {
		host string
		env  []string
	}{
		"tls": {strings.TrimPrefix(secure, "https://"), []string{"AWS_ENDPOINT_URL=" + secure, "AWS_CA_BUNDLE=" + certificate}},
		"host-style": {s3test.Plain + "." + s3test.Domain,
			[]string{"AWS_ENDPOINT_URL=http://" + s3test.Domain, "HTTP_PROXY=" + s.URL, "AWS_S3_ADDRESSING_STYLE=virtual"}},
		"profile": {strings.TrimPrefix(s.URL, "http://"),
			[]string{"AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=", "AWS_SHARED_CREDENTIALS_FILE=" + profiles, "AWS_PROFILE=tape"}},
	} {
		dir := onBucket(t, s, plainURL+"/"+name, way.env...)
		importRanges(t, dir, 1, 101)
		WantComplete(t, dir, 101)
		for _, r := range s.Requests() {
			if r.Host != way.host {
				t.Fatalf("%s: a request went to %s, want %s", name, r.Host, way.host)
			}
		}
	}
}
