package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestRepairFetchesTheDayOfAPlant(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	ours, peer, monday := archiveDir(t), archiveDir(t), filepath.Join(t.TempDir(), "monday.pcap")
	pcap, config := plantFiles(t, 1)
	mustExit(t, 0, peer, "import", pcap, "--config", config)
	mustExit(t, 0, peer, inUTC("export 2026-01-26 -o "+monday)...)
	mustExit(t, 0, ours, "import", monday, "--config", config)
	for _, deleted := range []string{"nothing", "nothing", "nyse/20260128@1", "cboe.1/260128*", "itch/*28*/*.sst"} {
		files, _ := filepath.Glob(filepath.Join(ours, "recordings", deleted))
		if files != nil {
			copied := archiveDir(t)
			mustExit(t, 0, ours, "backup", copied)
			peer = copied
			os.RemoveAll(files[0])
		} else if deleted != "nothing" {
			t.Fatal("the archive has no ", deleted)
		}
		mustExit(t, 0, ours, inUTC("repair "+plantDay+" --from "+peer)...)
		_, want, _ := runCLI(t, peer, inUTC("cat "+plantDay)...)
		if _, got, _ := runCLI(t, ours, inUTC("cat "+plantDay)...); got != want {
			t.Errorf("after the loss of %s, the day has %d bytes; want %d", deleted, len(got), len(want))
		}
		mustExit(t, 0, ours, inUTC("verify --strict itch/"+plantDay+" cme/"+plantDay)...)
	}
	mustExit(t, 1, ours, inUTC("cat itch/2026-01-27")...)
}

func TestRepairFetchesASecondSessionButNothingPruned(t *testing.T) {
	t.Parallel()
	first := slices.Concat(minutely("S", 0, 1, 60), controlOf("S", 59*minute+second, 61, moldcast.EndCount))
	ours := importWithHours(t, first...)
	peer := importWithHours(t, slices.Concat(first, minutely("T", 59*minute+3*second, 1, 120))...)
	mustExit(t, 0, ours, inUTC("repair 2016-09-13 --from "+peer)...)
	mustExit(t, 0, ours, inUTC("verify 2016-09-13 --strict")...)

	mustExit(t, 0, ours, "prune", "--before", time.Now().Format(time.RFC3339Nano))
	mustExit(t, 0, ours, inUTC("repair 2016-09-13 --from "+peer)...)
	_, out, _ := runCLI(t, ours, "verify")
	wantMatch(t, out, "0 messages in 2 recordings")
}

func TestRepairFailsIfNoSourceAnswers(t *testing.T) {
	t.Parallel()
	day := slices.Concat(minutely("S", 0, 1, 180), controlOf("S", 180*minute, 181, moldcast.EndCount))
	ours, peer := importWithHours(t, day...), importWithHours(t, day...)
	for _, name := range []string{"2016-09-13", "c/S"} {
		for _, dead := range []string{"127.0.0.1:9", "tcp://127.0.0.1:9"} {
			command := "repair " + name + " --gap-timeout 100ms --from " + dead
			_, stderr := mustExit(t, 1, ours, inUTC(command)...)
			wantMatch(t, stderr, "no supplier has answered")
			mustExit(t, 0, ours, inUTC(command+" --from "+peer)...)
		}
	}
}

func TestRepairFetchesWhatFollowsAnEarlyEnd(t *testing.T) {
	t.Parallel()
	peer := importWithHours(t, minutely("S", 0, 1, 180)...)
	for _, name := range []string{"2016-09-13", "c/S"} {
		ours := importWithHours(t, slices.Concat(minutely("S", 0, 1, 60), controlOf("S", 59*minute+second, 61, moldcast.EndCount))...)
		out, _ := mustExit(t, 0, ours, inUTC("repair "+name+" --from "+peer)...)
		wantMatch(t, out, "c/S 61..180 filled")
	}
}

// restartedDay returns the packets of a site that has missed a restart of the sender, and those of one with a slower line and both takes.
func restartedDay() (mixed, whole []dgram) {
	first, second := minutely("S", 0, 1, 30), minutely("S", 31*minute, 1, 150)
	for i := range second {
		second[i].data[len(second[i].data)-1]++
	}
	whole = slices.Concat(first, second)
	for i := range whole {
		whole[i].at += moldcast.Stamp(77 * time.Microsecond)
	}
	return slices.Concat(first[:20], second[60:]), whole
}

func importMixed(t *testing.T) (ours, peer string) {
	mixed, whole := restartedDay()
	return importWithHours(t, mixed...), importWithHours(t, whole...)
}

func TestASplitByAnImportKeepsOurTimes(t *testing.T) {
	t.Parallel()
	mixed, whole := restartedDay()
	ours := importWithHours(t, mixed...)
	exported, err := os.ReadFile(captureFile(t, "export.pcap", whole...))
	noError(t, err)
	const firstSender = 24 + 16 + 26 // after the headers of the file and of its first record
	// With the sender of an export, the file would split nothing.
	file := tempFile(t, "vendor.pcap", bytes.ReplaceAll(exported, exported[firstSender:firstSender+4], []byte{10, 0, 0, 1}))
	_, before, _ := runCLI(t, ours, "cat", "c/S")
	for range 2 {
		mustExit(t, 0, ours, "import", file, "--channel", "c")
	}
	_, listed, _ := runCLI(t, ours, "verify")
	wantMatch(t, listed, "180 messages in 2 recordings")
	after, _ := mustExit(t, 0, ours, inUTC("cat 2016-09-13")...)
	for line := range strings.Lines(before) {
		if !strings.Contains(after, line) {
			t.Fatalf("the takes lack the line %s%s", line, listed)
		}
	}
}

func TestOneRepairRestoresADamagedSessionAndFetchesAMissedOne(t *testing.T) {
	t.Parallel()
	first := slices.Concat(minutely("S", 0, 1, 60), controlOf("S", 59*minute+second, 61, moldcast.EndCount))
	ours, copied := importWithHours(t, first...), archiveDir(t)
	peer := importWithHours(t, slices.Concat(first, minutely("T", 59*minute+3*second, 1, 120))...)
	mustExit(t, 0, ours, "backup", copied)
	segments, _ := filepath.Glob(filepath.Join(ours, "recordings/c/*/*.sst"))
	os.Remove(segments[0])
	mustExit(t, 0, ours, inUTC("repair 2016-09-13 --from "+copied+" --from "+peer)...)
	out, _ := mustExit(t, 0, ours, "verify")
	wantMatch(t, out, "180 messages in 2 recordings")
}

func TestAHeldDaySurvivesASplitAndAPrune(t *testing.T) {
	t.Parallel()
	for _, held := range []string{"2016-09-13", "c/S"} {
		ours, peer := importMixed(t)
		mustExit(t, 0, ours, inUTC("hold "+held+" --reason case")...)
		_, stderr := mustExit(t, 0, ours, inUTC("repair 2016-09-13 --from "+peer)...)
		wantMatch(t, stderr, "mixes or repeats takes")
		before, _ := mustExit(t, 0, ours, inUTC("cat 2016-09-13")...)
		runCLI(t, ours, "prune", "--before", time.Now().Format(time.RFC3339Nano))
		if after, _ := mustExit(t, 0, ours, inUTC("cat 2016-09-13")...); after != before {
			t.Errorf("with a hold on %s, the day has %d bytes; want %d", held, len(after), len(before))
		}
	}
}

func TestRepairFetchesNoTakeOfAPrunedMixedRecording(t *testing.T) {
	t.Parallel()
	ours, peer := importMixed(t)
	mustExit(t, 0, ours, "prune", "--before", time.Now().Format(time.RFC3339Nano))
	runCLI(t, ours, inUTC("repair 2016-09-13 --from "+peer)...)
	_, out, _ := runCLI(t, ours, "verify")
	wantMatch(t, out, `\b0 messages; 110 pruned`)
}
