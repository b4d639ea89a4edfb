package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

func loseDisk(t *testing.T, node string) {
	if err := os.RemoveAll(filepath.Join(node, "archive")); err != nil {
		t.Fatal(err)
	}
}

// uploadedHead returns one past the highest message in the bucket.
func uploadedHead(s *s3test.Server) (head moldcast.Seq) {
	for _, o := range s.Objects(s3test.Plain, ".sst") {
		var number, first, next uint64
		fmt.Sscanf(path.Base(o.Key), "%d-%d-%d", &number, &first, &next)
		head = max(head, moldcast.Seq(next))
	}
	return head
}

// The tests of package backup try each moment within an upload.
func TestANodeRecordsOnAfterTheLossOfItsDisk(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for i, from := range [][]string{{"copy"}, {plainURL}, {"copy", plainURL}} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			drillRestore(t, uint64(i), from)
		})
	}
}

func drillRestore(t *testing.T, seed uint64, from []string) {
	const end = 1001
	s, random := s3test.Start(t), envtest.Rand(96, seed)
	node, peer := machine(t, s), t.TempDir()
	a := &audit{t: t, folder: node, key: filepath.Join(node, "key"), authority: tsatest.NewOpenSSL(t), path: auditorsPath(t)}
	a.days = time.Now().UTC().Format(time.DateOnly)
	a.sh("ssh-keygen -q -t ed25519 -N '' -f key")
	settings := []string{"--set", "bucket=" + plainURL, "--set", "keep_local=1ms"}
	run := func(args ...string) { Run(t, node, 0, slices.Concat(args, settings)...) }
	sign := []string{"evidence", "sign", "--key", "key", "--tsa", a.authority.URL}

	c := StartRecorder(t, node, settings...)
	c.Store(1, 101)
	run("hold", "E2E", "--reason", "case 17")
	run(sign...)
	Run(t, node, 0, "backup", "copy")
	head, reached := moldcast.Seq(101), map[string]moldcast.Seq{"copy": 101}
	for range 2 + random.IntN(5) {
		c.Store(head, head+100)
		head += 100
		switch random.IntN(4) {
		case 0:
			Run(t, node, 0, "backup", "copy")
			reached["copy"] = head
		case 1, 2:
			run(sign...)
		}
	}
	c.Signal(syscall.SIGKILL)
	c.Exit(-1)
	reached[plainURL] = uploadedHead(s)
	loseDisk(t, node)

	args, safe := []string{"restore", "archive", "--json"}, moldcast.Seq(0)
	for _, source := range from {
		args = append(args, "--from", source)
		safe = max(safe, reached[source])
	}
	p := Start(t, node, args...)
	var out strings.Builder
	for line := range p.Lines {
		out.WriteString(line)
	}
	r := Decoded[backup.Restored](t, out.String())
	p.Exit(min(len(r.Faults), 1))
	if r.Holds != 1 || r.Statements == 0 || r.Messages < uint64(safe-1) {
		t.Fatalf("the sources have %d messages, and the restore says %+v", safe-1, r)
	}

	c = StartRecorder(t, node, append(settings, "--until-end", "--gap-timeout", "20ms")...)
	SendAll(c.Line, Packet, head, end-1)
	c.Ended(end, c.Line)
	c.Exit(0)
	recordSignedDay(t, peer, "default", moldcast.Range{First: 501, Next: 501})
	run("repair", "E2E", "--from", filepath.Join(peer, "archive"))
	WantComplete(t, node, end)
	WantComplete(t, onBucket(t, s, plainURL), end)
	if slices.Contains(from, plainURL) && len(s.Objects(s3test.Plain, "archive.json")) != 1 {
		t.Error("the node uploads everything again, under a new ID")
	}
	run(sign...)
	Run(t, node, 0, "evidence", "export", "E2E", "-o", "out")
	a.folder = filepath.Join(node, "out")
	a.check(0, []string{"complete; 1000 of 1000 messages are here"}, a.args()...)
	if slices.Contains(from, "copy") {
		Run(t, node, 0, "backup", "copy")
	}
}

// The restored node gives its segment the number of one that only the bucket has.
func TestADiskThatWentBackInTimeOverwritesNothing(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, hasLogOfBucket := range []bool{false, true} { // The manual of version 1.2 recommended copying that log back.
		s := s3test.Start(t)
		node, key := machine(t, s), "bucket="+plainURL
		capture := func(first, next moldcast.Seq, args ...string) {
			c := StartRecorder(t, node, append(args, "--gap-timeout", "20ms")...)
			c.Store(first, next)
			c.Signal(syscall.SIGTERM)
			c.Exit(0)
		}
		Run(t, node, 0, append(ImportArgs(t, node, 1, 21), "--channel", "earlier")...)
		Run(t, node, 0, "backup", "old")
		capture(1, 201)
		Run(t, node, 0, "repair", "default/E2E", "--set", key)
		Run(t, node, 0, "backup", "new")
		loseDisk(t, node)
		Run(t, node, 0, "backup", "archive", "--archive", "old")
		capture(201, 401)
		Run(t, node, 0, "repair", "default/E2E")
		Run(t, node, 1, "backup", "new")
		name, from := "default/E2E", plainURL
		if hasLogOfBucket {
			var log []byte
			for _, o := range s.Objects(s3test.Plain, ".log") {
				log = append(log, s.Read(s3test.Plain, o.Key)...)
			}
			writeFile(t, filepath.Join(node, "archive", "audit.log"), log)
		} else { // This is what the node advises when it takes its new ID.
			from += "/" + path.Dir(strings.TrimPrefix(s.Objects(s3test.Plain, "archive.json")[0].Key, "feeds/us/"))
			Run(t, node, 0, "repair", name, "--set", key)
			name = "default/" + Recordings(t, node, "default", 1)[0].FirstTime.UTC().Format(time.DateOnly)
		}
		Run(t, node, 1, "repair", name, "--from", from, "--set", key) // Nothing rules out a restart before message 201.
		if !bytes.Equal(Exported(t, node, "default/E2E", "--allow-holes"), BinaryFile(1, 401)) {
			t.Error("the messages differ")
		}
	}
}

func TestARestoreHasWhatWasRepairedOnTheBucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	restoreRepairedBucket(t, func(s *s3test.Server, key string) { s.Remove(s3test.Plain, key) })
	restoreRepairedBucket(t, func(s *s3test.Server, key string) {
		s.Corrupt(s3test.Plain, key, func(b []byte) []byte { return make([]byte, len(b)) })
	})
}

func restoreRepairedBucket(t *testing.T, harm func(s *s3test.Server, key string)) {
	s := s3test.Start(t)
	node, peer, key := machine(t, s), t.TempDir(), "bucket="+plainURL
	importRanges(t, peer, 1, 601)
	importRanges(t, node, 1, 101, 101, 201, 201, 301, 401, 501)
	Run(t, node, 1, "repair", "E2E", "--set", key)
	harm(s, s.Objects(s3test.Plain, "-201.sst")[0].Key)
	Run(t, onBucket(t, s, plainURL), 0, "repair", "E2E", "--from", filepath.Join(peer, "archive"))
	for _, keepLocal := range []string{"keep_local=1ms", "keep_local=1h"} {
		loseDisk(t, node)
		Run(t, node, 0, "restore", "archive", "--from", plainURL, "--set", key, "--set", keepLocal)
		WantComplete(t, node, 601)
	}
	Run(t, node, 0, "repair", "E2E", "--set", key)
	WantComplete(t, onBucket(t, s, plainURL), 601)
	Run(t, node, 0, "backup", "copy")
}
