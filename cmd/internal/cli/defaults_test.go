package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// These tests are the everyday slips that must neither destroy data nor pass for a success.

func TestAReleaseSaysWhatItEndsAndWhatStillProtects(t *testing.T) {
	t.Parallel()
	archive, date := importOf(t, wholeSession("S", "m")...), t0.Time().UTC().Format("2006-01-02")
	for _, step := range []struct {
		command, name, reason string
		code                  int
		want                  string
	}{
		{"hold", date, "case 1", 0, `c/S is on hold for "case 1" \(a hold of ` + date},
		{"release", "S", "case 2", 1, `no hold was placed on c/S, and it stays protected for "case 1" \(a hold of ` + date},
		{"hold", "S", "case 2", 0, `"case 1" .* and "case 2"`},
		{"hold", "S", "case 3", 0, `"case 2" and "case 3"`},
		{"release", "S", "closed", 1, `stays on hold for "case 2" and "case 3"; to end a hold, give its reason`},
		{"release", "S", "case 2", 0, `released from the hold for "case 2", and stays on hold for "case 1" .* and "case 3"`},
		{"release", "S", "case 2", 1, `has no hold for "case 2"`},
		{"release", date, "closed", 0, `released from the hold for "case 1" .*, and stays on hold for "case 3"`},
		{"release", date, "closed", 1, `no hold was placed on ` + date},
		{"release", "S", "closed", 0, `released from the hold for "case 3"\n`},
	} {
		_, notes := mustExit(t, 0, archive, "prune", "--keep", "0s", "--dry-run")
		if isFirst := step.reason == "case 1"; strings.Contains(notes, "c/S is on hold") == isFirst {
			t.Fatalf("before %v: %s", step, notes)
		}
		out, errs := mustExit(t, step.code, archive, step.command, step.name, "--reason", step.reason, "--tz", "UTC")
		wantMatch(t, out+errs, step.want)
	}
	_, notes := mustExit(t, 0, archive, "prune", "--keep", "0s", "--yes")
	wantMatch(t, notes, "1 segment deleted")
}

func TestAHoldOfASessionCoversItsTakes(t *testing.T) {
	t.Parallel()
	restarted := wholeSession("S", "x")
	for i := range restarted {
		restarted[i].at += 60 * minute
	}
	archive := importOf(t, append(wholeSession("S", "m"), restarted...)...)
	mustExit(t, 0, archive, "hold", "c/S", "--reason", "case 1")
	_, notes := mustExit(t, 0, archive, "prune", "--keep", "0s", "--yes")
	wantMatch(t, notes, `c/S@2 is on hold\n0 segments deleted`)
	mustExit(t, 0, archive, "release", "c/S", "--reason", "case 1")
	_, notes = mustExit(t, 0, archive, "prune", "--keep", "0s", "--yes")
	wantMatch(t, notes, "2 segments deleted")
}

func TestLimitsThatLookLikeASlipNeedYes(t *testing.T) {
	t.Parallel()
	archive := importOf(t, wholeSession("S", "m")...)
	for _, limit := range []string{"--max-bytes=2", "--max-bytes=999MB", "--keep=90m", "--before=2162-01-31"} {
		_, errs := mustExit(t, exitUsage, archive, "prune", limit)
		wantMatch(t, errs, "nothing is deleted; .*--yes")
		mustExit(t, 0, archive, "prune", limit, "--dry-run")
	}
	mustExit(t, 0, archive, "prune", "--max-bytes=1GB", "--keep=1d", "--before=2001-01-01")
	wantVerdict(t, archive, "S", "complete")
	_, notes := mustExit(t, 0, archive, "prune", "--max-bytes=2", "--yes")
	wantMatch(t, notes, "1 segment deleted")
}

func TestABareNameThatMayBeADateIsRefusedIfThatDiffers(t *testing.T) {
	t.Parallel()
	day := t0.Time().UTC()
	for _, name := range []string{day.Format("20060102"), day.Format("060102")} {
		archive := importOf(t, wholeSession(name, "m")...)
		mustExit(t, 0, archive, "verify", name, "--tz", "UTC")
		other := wholeSession("OTHER", "x")
		mustExit(t, 0, archive, "import", captureFile(t, "hole.pcap", slices.Concat(other[:40], other[60:])...), "--channel", "itch")
		for _, command := range [][]string{{"verify"}, {"cat"}, {"hold", "--reason", "r"}, {"prune", "--reason", "r"}} {
			code, _, errs := runCLI(t, archive, append(command, name, "--tz", "UTC")...)
			if code == 0 {
				t.Errorf("%v %s succeeds", command, name)
			}
			wantMatch(t, errs, "write "+day.Format("2006-01-02")+" for the date, or c/"+name+" for the session")
		}
		mustExit(t, 0, archive, "verify", "c/"+name)
	}
}

func TestADoubtNeedsAllowHoles(t *testing.T) {
	t.Parallel()
	archive := joined(t, wholeSession("S", "x")[40:60])
	for _, format := range []string{"pcap", "bin", "ndjson"} {
		file := filepath.Join(t.TempDir(), "out."+format)
		_, errs := mustExit(t, 1, archive, "export", "S", "-o", file)
		wantMatch(t, errs, "in doubt: .*--allow-holes")
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s exists", file)
		}
		mustExit(t, 0, archive, "export", "S", "-o", file, "--allow-holes")
		mustExit(t, 0, archive, "export", "S", "-o", file, "--force", "--to-seq", "30")
	}
	mustExit(t, 1, archive, "cat", "S")
	mustExit(t, 0, archive, "cat", "S", "--allow-holes")
}

func TestADateWithoutAnExpectedChannelNeedsAllowHoles(t *testing.T) {
	t.Parallel()
	archive := importWithHours(t, wholeSession("S", "m")...)
	next := t0 + 24*60*minute
	mustExit(t, 0, archive, "import", captureFile(t, "next.pcap", minutely("NEXT", 24*60*minute, 1, 3)...), "--channel", "other")
	export := []string{"export", next.Time().UTC().Format("2006-01-02"), "--tz", "UTC", "-o", "-"}
	out, errs := mustExit(t, 1, archive, export...)
	wantMatch(t, out+errs, `^moldtape: .*c\b.*--allow-holes`)
	mustExit(t, 0, archive, append(export, "--allow-holes")...)
}

func TestADamagedCaptureFileFailsEachCommand(t *testing.T) {
	t.Parallel()
	whole, err := os.ReadFile(captureFile(t, "day.pcap", wholeSession("S", "m")...))
	noError(t, err)
	cut, archive := tempFile(t, "cut.pcap", whole[:len(whole)-100]), importOf(t, wholeSession("S", "m")[:99]...)
	for _, args := range [][]string{
		{"cat", cut}, {"show", cut}, {"export", cut, "-o", "-"}, {"diff", cut, "--with", archive}, {"config", "generate", cut},
		{"replay", cut, "--group", "127.0.0.1:9", "--speed", "max", "--linger", "0s"},
	} {
		mustExit(t, 1, archive, args...)
		mustExit(t, 0, archive, append(args, "--allow-holes")...)
	}
	for _, unreadable := range [][]byte{whole[:10], whole[:30], append(whole[:24:24], strings.Repeat("\xff", 100)...)} {
		_, out, _ := runCLI(t, archiveDir(t), "import", "--json", tempFile(t, "bad.pcap", unreadable))
		wantMatch(t, out, `^$|"verdict":"incomplete"`)
	}
}

func TestYesterdayIsNoOldDayForADailyCheck(t *testing.T) {
	t.Parallel()
	archive := importOf(t, wholeSession("S", "m")...)
	mustExit(t, 0, archive, "verify", "yesterday")
	_, errs := mustExit(t, 1, archive, "verify", "yesterday", "--strict")
	wantMatch(t, errs, "yesterday means an older day")
}

func TestFollowFailsIfTheCaptureStopsBeforeTheEnd(t *testing.T) {
	t.Parallel()
	for _, want := range []int{0, 1} {
		archive, r, _ := liveRecording(t)
		var out, errs watchedBuffer
		code := startFollow(archive, &out, &errs, "")
		envtest.Eventually(t, "cat runs", func() bool { return out.String() != "" })
		if want == 0 {
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 2, Stamp: t0 + 2e9})
		}
		noError(t, r.Close())
		if got := <-code; got != want {
			t.Errorf("the exit code is %d, want %d: %s", got, want, errs.String())
		}
	}
}

func TestATildeMeansTheHomeFolder(t *testing.T) {
	home, file := t.TempDir(), captureFile(t, "day.pcap", wholeSession("S", "m")...)
	t.Setenv("HOME", home)
	t.Chdir(t.TempDir())
	run := func(want int, args ...string) {
		t.Helper()
		var output strings.Builder
		if code := Main(append(args, "import", file), nil, &output, &output); code != want {
			t.Errorf("%v: the exit code is %d, want %d: %s", args, code, want, output.String())
		}
	}
	run(0, "--config", tempFile(t, "node.yaml", []byte("archive: ~/key")))
	run(0, "--archive=~/flag")
	run(exitUsage, "--config", tempFile(t, "node.yaml", []byte("archive: $HOME/key")))
	run(exitUsage, "--archive=~somebody/flag")
	t.Setenv("MOLDTAPE_ARCHIVE", "~/variable")
	run(0)
	if strays, _ := os.ReadDir("."); len(strays) > 0 {
		t.Errorf("the current folder has %v", strays)
	}
	for _, name := range []string{"key", "flag", "variable"} {
		wantVerdict(t, filepath.Join(home, name), "S", "complete")
	}
	noError(t, os.MkdirAll("~/variable", 0o755)) // An archive there must not just drop out of sight.
	run(exitUsage)
}
