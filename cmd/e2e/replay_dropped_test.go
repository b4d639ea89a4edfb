package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay"
)

func TestPausedReplayOfAFileCountsWhatWasNeverRequested(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	tapeOf(t, dir, 1, 60, time.Millisecond)
	Run(t, dir, 0, "export", "ch/TAPE", "--archive", "a", "-o", "burst.pcap.zst")
	for requested, code := range map[uint16]int{4: 1, 10: 0} {
		p := Prepare(t, dir, "replay", "burst.pcap.zst", "--group", "239.255.78.3:26400", "--interface", "lo", "--from-seq", "20",
			"--impair", "drop=40..49", "--strict", "--set", "paused=true", "--linger", "1h", "--http", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0")
		p.Cmd.Env = append(os.Environ(), "TMPDIR="+dir)
		ready := p.Start(false).Event("ready")
		d := &driven{t: t, proc: p, http: ready["http"].(string), retransmit: ready["retransmit"].(string)}
		if status := d.post("seek?seq=30"); status["state"] != "paused" || status["packets"] != 0.0 {
			t.Fatalf("status %v", status)
		}
		d.want("TAPE", 15, 60, 20, "", 0) // It is too early to count for 40..49.
		d.post("resume")
		d.awaitState("ended")
		d.want("TAPE", 18, 14, 32, "", 0)
		d.want("TAPE", 50-moldcast.Seq(requested), requested, 50, "", 0)
		d.post("stop")
		report := Decoded[replay.Report](t, <-p.Lines)
		left := uint64(10 - requested)
		if want := (replay.Losses{Dropped: 10, NeverRequested: left, NeverResent: left}); report.Losses != want || report.Messages != 31 {
			t.Errorf("got %+v, want %+v", report, want)
		}
		p.Exit(code)
		wantNothingLeft(t, dir)
	}
}

func TestCorpusReplaySeeksBeforeItsFirstMessage(t *testing.T) {
	t.Parallel()
	file := envtest.Corpus(t) + "/../feeds/iex-2026/deep.pcap.zst"
	p := Start(t, t.TempDir(), "replay", file, "--group", "239.255.78.4:26400", "--interface", "lo", "--http", "127.0.0.1:0", "--tz", "UTC")
	d := &driven{t: t, proc: p, http: p.Event("ready")["http"].(string)}
	d.awaitState("playing")
	d.post("pause")
	s := d.post("seek?time=11:07:00")
	if s["messages"] != 0.0 || s["position"] != "2026-07-13T11:07:00Z" || s["start_time"].(string) > "2026-07-13T11:06:05" {
		t.Errorf("status %v", s)
	}
	d.post("stop")
	p.Exit(130)
}

func (d *driven) awaitState(state string) {
	envtest.Eventually(d.t, state, func() bool { return Status(d.t, d.http)["state"] == state })
}

func TestCorpusReplayWarnsIfItCannotDropTheLastPacket(t *testing.T) {
	t.Parallel()
	file := envtest.Corpus(t) + "/../feeds/real/cme-ab.pcap.zst"
	for drop, want := range map[string]bool{"17352810..17352813": false, "17352810..17352814": true} {
		p := Start(t, t.TempDir(), "replay", file, "--group", "239.255.78.5:26400", "--interface", "lo", "--speed", "max",
			"--impair", "drop="+drop, "--retransmit-listen", "127.0.0.1:0", "--linger", "1ms")
		p.Exit(0)
		if log := p.Stderr.String(); strings.Contains(log, "in spite of drop=") != want {
			t.Errorf("drop=%s: want a warning: %v\n%s", drop, want, log)
		}
	}
}
