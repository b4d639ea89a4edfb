package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/snapshot"
)

// These constants describe the recording that flippable creates.
const (
	flipMessages = 3200
	flipSealed   = 2000 // later messages are in the journal
	flipLength   = 40   // bytes of a message
	flipBlock    = 6 << 10
	flipRecord   = 16 << 10 // the largest record of a journal
	flipDir      = "recordings/feed/FLIP@1/"
)

var flipRef = store.Ref{Channel: "feed", Session: moldcast.Session([]byte("FLIP      ")), Take: 1}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mustExit runs a command and checks its exit code.
func mustExit(t testing.TB, want int, archive string, args ...string) (stdout, stderr string) {
	t.Helper()
	code, stdout, stderr := runCLI(t, archive, args...)
	if code != want {
		t.Fatalf("%v: exit %d, want %d:\n%.2000s%s", args, code, want, stdout, stderr)
	}
	return stdout, stderr
}

func flipMessage(q moldcast.Seq) []byte {
	r := rand.New(rand.NewPCG(uint64(q), 1))
	return fmt.Appendf(nil, "%08d%016x%016x", q, r.Uint64(), r.Uint64())
}

// flippable returns an archive with every kind of file. It has two segments, and
// a journal that was left behind. The second segment fills a gap of the first.
func flippable(t *testing.T) string {
	t.Helper()
	dir := archiveDir(t)
	a, err := store.OpenWriter(dir, store.Options{BlockSize: flipBlock, Batch: true, Node: "flip"})
	noError(t, err)
	w, err := a.Record(flipRef)
	noError(t, err)
	w.SetLines([]string{"239.1.1.1:1000"})
	put := func(first, last moldcast.Seq, flags moldcast.PieceFlags) {
		for q := first; q <= last; q += 8 {
			var b []byte
			for i := range moldcast.Seq(8) {
				b = moldcast.AppendMessage(b, flipMessage(q+i))
			}
			at := t0 + moldcast.Stamp(q)*1000
			_, err := w.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(b, 8), Time: at, Arrival: at, Flags: flags})
			noError(t, err)
		}
	}
	put(1, 400, 0)
	put(601, 1000, 0)
	noError(t, a.Seal(t.Context(), nil))
	put(1001, flipSealed, 0)
	put(401, 600, moldcast.Repaired)
	noError(t, a.Seal(t.Context(), nil))
	put(flipSealed+1, flipMessages, 0)
	w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: flipMessages + 1, Stamp: t0 + 1e9})
	noError(t, w.Close())
	_, err = snapshot.Put(w.View(), 1001, strings.NewReader("the state of an application"), "officer")
	noError(t, err)
	noError(t, a.Hold(flipRef, store.Hold{Reason: "case 1", By: "officer"}))
	noError(t, a.EndHold(flipRef, store.Hold{Reason: "case 1"}, "closed", "officer"))
	noError(t, a.Close())
	return dir
}

// flipped returns a copy of an archive in which one bit of a file is inverted.
func flipped(t *testing.T, archive, file string, choose func(content []byte) (bit int)) string {
	t.Helper()
	dir := archiveDir(t)
	noError(t, os.CopyFS(dir, os.DirFS(archive)))
	b, err := os.ReadFile(filepath.Join(dir, file))
	noError(t, err)
	bit := choose(b)
	t.Logf("flipped bit %d of byte %d of %s (%d bytes)", bit%8, bit/8, file, len(b))
	b[bit/8] ^= 1 << (bit % 8)
	noError(t, os.WriteFile(filepath.Join(dir, file), b, 0o644))
	return dir
}

// exportLines returns the messages of FLIP with their times and flags, as ndjson.
func exportLines(t *testing.T, archive string, flags ...string) (lines []string, stderr string) {
	t.Helper()
	stdout, stderr := mustExit(t, 0, archive, append([]string{"export", "FLIP", "-o", "-", "--format", "ndjson"}, flags...)...)
	return slices.Collect(strings.Lines(stdout)), stderr
}

// lostRanges returns the ranges that are in all but not in got. Any other difference fails the test.
func lostRanges(t *testing.T, got, all []string) (lost moldcast.Set) {
	t.Helper()
	for i, line := range all {
		if len(got) > 0 && got[0] == line {
			got = got[1:]
		} else {
			lost.Add(moldcast.Range{First: moldcast.Seq(i + 1), Next: moldcast.Seq(i + 2)})
		}
	}
	if len(got) > 0 {
		t.Fatalf("the export has a wrong message: %s", got[0])
	}
	return lost
}

// checkLoss compares the archive with the complete export, and returns the lost ranges. It
// checks that they hold at most size bytes, and that verify and export name them.
func checkLoss(t *testing.T, archive string, all []string, size int) []moldcast.Range {
	t.Helper()
	got, skipped := exportLines(t, archive, "--allow-holes")
	lost := lostRanges(t, got, all)
	if lost.Len() == 0 {
		return nil
	}
	if int(lost.Count())*flipLength > size {
		t.Errorf("%v is lost, which is more than %d bytes", lost.Ranges(), size)
	}
	out := filepath.Join(t.TempDir(), "out.pcap")
	_, stderr := mustExit(t, exitFault, archive, "export", "FLIP", "-o", out)
	if _, err := os.Stat(out); err == nil || !strings.Contains(stderr, fmt.Sprintf("hole %v (damaged)", lost.Ranges()[0])) {
		t.Errorf("export wrote a file, or does not name the first of %v: %s", lost.Ranges(), stderr)
	}
	_, ofCat := mustExit(t, exitFault, archive, "cat", "FLIP")
	if advice := "run `moldtape verify --archive "; !strings.Contains(stderr, advice) || !strings.Contains(ofCat, advice) {
		t.Errorf("export or cat does not name verify:\n%s%s", stderr, ofCat)
	}
	report, _ := mustExit(t, exitFault, archive, "verify")
	_, verdict, _ := strings.Cut(report, "\nincomplete: ")
	for _, r := range lost.Ranges() {
		if named := fmt.Sprintf("%v (damaged)", r); !strings.Contains(skipped, named) || !strings.Contains(verdict, named) {
			t.Errorf("export --allow-holes or verify does not name %s:\n%s%s", named, skipped, report)
		}
	}
	return lost.Ranges()
}

// checkRepair checks that a repair from good restores all messages.
func checkRepair(t *testing.T, archive, good string, all []string) {
	t.Helper()
	mustExit(t, 0, archive, "repair", "FLIP", "--from", good)
	if got, _ := exportLines(t, archive); !slices.Equal(got, all) {
		t.Error("the export differs after the repair")
	}
	if report, _ := mustExit(t, 0, archive, "verify"); !strings.Contains(report, "complete: 3,200 messages, 1..3200") {
		t.Errorf("after the repair:\n%s", report)
	}
	checkSealed(t, archive)
}

func checkSealed(t *testing.T, archive string) {
	t.Helper()
	if left, _ := filepath.Glob(filepath.Join(archive, "journal", "*")); len(left) > 0 {
		t.Errorf("journals are left: %v", left)
	}
}

// One flipped bit in any file never changes a message. At most one block or journal record
// is lost. The loss is reported, and a repair restores it.
func TestFlippedBitNeverChangesAMessage(t *testing.T) {
	t.Parallel()
	envtest.NotWithRace(t)
	good := flippable(t)
	all, _ := exportLines(t, good)
	files := []string{
		flipDir + "000001.sst", flipDir + "000002.sst", flipDir + "manifest.jsonl", flipDir + "snapshots/1001",
		"journal/000003", "journal/000003", "audit.log", "archive.json",
	}
	for try := range envtest.Size(200, len(files)) {
		t.Run(fmt.Sprint(try), func(t *testing.T) {
			file, rnd := files[try%len(files)], envtest.Rand(7, uint64(try))
			bad := flipped(t, good, file, func(b []byte) int { return usedBit(rnd, b) })
			size := 0
			if strings.HasSuffix(file, ".sst") {
				size = flipBlock + 8*flipLength
			} else if strings.HasPrefix(file, "journal/") {
				size = flipRecord
			}
			checkLoss(t, bad, all, size)
			if strings.HasPrefix(file, flipDir) {
				if report, _ := mustExit(t, exitFault, bad, "verify"); !strings.Contains(report, file) {
					t.Errorf("verify does not name the file:\n%s", report)
				}
			}
			mustExit(t, 0, bad, "show", "FLIP")
			checkRepair(t, bad, good, all)
		})
	}
}

// A damaged newline makes one line of two.
func TestRepairRestoresEachNewlineOfALog(t *testing.T) {
	t.Parallel()
	good := flippable(t)
	all, _ := exportLines(t, good)
	for _, file := range []string{"audit.log", flipDir + "manifest.jsonl"} {
		content, err := os.ReadFile(filepath.Join(good, file))
		if err != nil {
			t.Fatal(err)
		}
		end := 0
		lines := slices.Collect(bytes.Lines(content))
		for _, line := range lines[:envtest.Size(len(lines), 2)] {
			end += len(line)
			checkRepair(t, flipped(t, good, file, func([]byte) int { return 8*end - 3 }), good, all)
		}
	}
}

// The backup is older than the recording that is repaired, and a statement needs no source.
func TestRepairRestoresTheAuditLog(t *testing.T) {
	t.Parallel()
	good := flippable(t)
	backup := flipped(t, good, "archive.json", func([]byte) int { return 0 })
	noError(t, os.RemoveAll(filepath.Join(backup, "journal")))
	a, err := store.OpenWriter(good, store.Options{Batch: true})
	noError(t, err)
	later, err := a.Record(store.Ref{Channel: "feed", Session: moldcast.Session([]byte("LATER     ")), Take: 1})
	noError(t, err)
	_, err = later.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, flipMessage(1)), 1), Time: t0, Arrival: t0})
	noError(t, errors.Join(err, later.Close(), a.Seal(t.Context(), nil), a.Close()))
	damage := func([]byte) int { return 8 * 300 }

	bad := flipped(t, good, "audit.log", damage)
	if _, stderr := mustExit(t, exitFault, bad, "repair", "FLIP"); !strings.Contains(stderr, "name a backup or the bucket with --from") {
		t.Error(stderr)
	}
	if stdout, _ := mustExit(t, 0, bad, "repair", "LATER", "--from", backup); !strings.Contains(stdout, "audit.log restored from "+backup) {
		t.Error(stdout)
	}
	mustExit(t, 0, bad, "audit")
	mustExit(t, 0, bad, "verify")

	mustExit(t, 0, good, "evidence", "sign", "--key", tsatest.NewKey(t))
	bad = flipped(t, good, "audit.log", damage)
	mustExit(t, exitFault, bad, "verify", "FLIP")
	mustExit(t, 0, bad, "repair", "LATER")
	mustExit(t, 0, bad, "verify")
}

// usedBit picks a bit of b outside long runs of zeros. It prefers both ends of the
// file, which hold its metadata.
func usedBit(rnd *rand.Rand, b []byte) int {
	for {
		at := rnd.IntN(len(b))
		switch rnd.IntN(12) {
		case 0:
			at %= 256
		case 1, 2:
			at = len(b) - 1 - at%1500
		}
		if slices.Max(b[at:min(at+16, len(b))]) > 0 {
			return 8*at + rnd.IntN(8)
		}
	}
}

// Damage early in a file costs one record or block. The range stays missing until
// a repair has a source that holds it.
func TestDamageStaysUntilRepaired(t *testing.T) {
	t.Parallel()
	good := flippable(t)
	all, _ := exportLines(t, good)
	for file, choose := range map[string]func([]byte) int{
		"journal/000003":       func(b []byte) int { return 8 * bytes.Index(b, flipMessage(flipSealed+1)) },
		flipDir + "000001.sst": func([]byte) int { return 8 * 500 },
	} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			bad, twin := flipped(t, good, file, choose), flipped(t, good, file, choose)
			lost := checkLoss(t, bad, all, flipRecord)
			if len(lost) != 1 {
				t.Fatalf("the flip damaged %v, want one range", lost)
			}
			checkReplayWithout(t, bad, lost[0])
			for _, from := range [][]string{nil, {"--from", twin}} {
				mustExit(t, exitFault, bad, append([]string{"repair", "FLIP"}, from...)...)
				if now := checkLoss(t, bad, all, flipRecord); !slices.Equal(now, lost) {
					t.Errorf("%v is missing after repair %v, want %v", now, from, lost)
				}
			}
			checkRepair(t, bad, good, all)
		})
	}
}

// checkReplayWithout checks that a replay sends all other messages, and fails.
func checkReplayWithout(t *testing.T, archive string, lost moldcast.Range) {
	t.Helper()
	stdout, _ := mustExit(t, exitFault, archive, "replay", "FLIP", "--group", "127.0.0.1:9", "--interface", "lo", "--speed", "max", "--linger", "0s", "--json")
	var sum struct{ Messages, Damaged uint64 }
	noError(t, json.Unmarshal([]byte(stdout), &sum))
	if sum.Messages != flipMessages-lost.Len() || sum.Damaged != 1 {
		t.Errorf("replay without %v: %+v", lost, sum)
	}
}

// The messages of a deleted segment are damaged holes. The others can be read.
func TestDeletedSegmentBecomesAHole(t *testing.T) {
	t.Parallel()
	good, bad := flippable(t), flippable(t)
	all, _ := exportLines(t, good)
	noError(t, os.Remove(filepath.Join(bad, flipDir, "000002.sst")))
	mustExit(t, exitFault, bad, "export", "FLIP", "-o", "-")
	if got, _ := exportLines(t, bad, "--to-seq", "400"); !slices.Equal(got, all[:400]) {
		t.Error("the export of an intact range differs")
	}
	if got, _ := exportLines(t, bad, "--allow-holes"); !slices.Equal(got, slices.Concat(all[:400], all[600:1000], all[flipSealed:])) {
		t.Error("the export with holes differs")
	}
	if report, _ := mustExit(t, exitFault, bad, "verify"); !strings.Contains(report, "1,200 lost: 401..600 (damaged), 1001..2000 (damaged)") {
		t.Error(report)
	}
	for _, args := range [][]string{{"sessions"}, {"show", "FLIP"}} {
		if stdout, stderr := mustExit(t, 0, bad, args...); !strings.Contains(stdout, "1,200") && !strings.Contains(stderr, "000002.sst") {
			t.Errorf("%v hides the loss:\n%s%s", args, stdout, stderr)
		}
	}
	checkRepair(t, bad, good, all)
}

// A recording is not repaired while a process writes it that is no capture.
func TestRepairRefusesARecordingInUse(t *testing.T) {
	t.Parallel()
	dir := flippable(t)
	a, err := store.OpenWriter(dir, store.Options{})
	noError(t, err)
	defer a.Close()
	w, err := a.Record(flipRef)
	noError(t, err)
	if _, stderr := mustExit(t, exitFault, dir, "repair", "FLIP"); !strings.Contains(stderr, "feed/FLIP is being written") {
		t.Error(stderr)
	}
	noError(t, w.Close())
	mustExit(t, 0, dir, "repair", "FLIP")
}
