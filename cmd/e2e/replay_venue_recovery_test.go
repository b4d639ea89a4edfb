package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

type realVenue struct {
	feed, file, channel string
	login, options      string
	messages            int
}

var realVenues = []realVenue{
	{"cboe-pitch", "real/cboe-edgx-ab", "v.8", "0001:FIRM:secret", ",login=login,answers=GROUP", 18_380},
	{"nyse-pillar", "real/nyse-arca-ab", "v", "FIRM", ",login=login,answers=GROUP,product=1,channel=1", 15_580},
	{"cme-mdp3", "real/cme-ab", "v", "firm:secret", ",login=login,channel=310", 5000},
	{"iex-tp", "iex-2026/deep", "v", "", "", 203_110},
}

// Two captures record a replay whose lines both lose packets. One requests the gaps, and is
// then killed. The other one is repaired afterwards.
func TestARealCaptureSurvivesTwoLossyLines(t *testing.T) {
	envtest.LongOnly(t)
	feeds := filepath.Join(envtest.Corpus(t), "../feeds")
	for _, v := range realVenues {
		t.Run(v.feed, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "login"), []byte(v.login+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			Run(t, dir, 0, "import", filepath.Join(feeds, v.file+".pcap.zst"), "--channel", "v", "--archive", "venue")
			v.recordAndRepair(t, dir)
			for _, archive := range []string{"live", "later"} {
				name := v.channel + "/latest"
				Run(t, dir, 0, "diff", name, name, "--archive", "venue", "--with", archive)
				if out := Run(t, dir, 0, "show", name, "--archive", archive); strings.Contains(out, "does not use") {
					t.Errorf("show denies the protocol: %s", out)
				}
				Run(t, dir, 0, "export", name, "--archive", archive, "-o", archive+".pcap")
				v.wantOnlyOriginals(t, filepath.Join(dir, archive+".pcap"))
			}
		})
	}
}

func (v realVenue) recordAndRepair(t *testing.T, dir string) {
	port := envtest.ReservePort(t)
	lineA, lineB := "239.255.86.1:"+port, "239.255.86.2:"+port
	server := freeAddress(t) + strings.Replace(v.options, "GROUP", "239.255.86.9:"+envtest.ReservePort(t), 1)
	capture := func(more ...string) (*Process, string) {
		args := fmt.Sprintf("capture --channel v --feed %s --interface lo --line %s --line %s --start live --http 127.0.0.1:0", v.feed, lineA, lineB)
		p := Start(t, dir, append(strings.Fields(args), more...)...)
		return p, p.Event("ready")["http"].(string)
	}
	live, http := capture("--archive", "live", "--request-server", server, "--gap-timeout", "1h")
	later, laterHTTP := capture("--archive", "later")
	Start(t, dir, "replay", "v/latest", "--archive", "venue", "--interface", "lo", "--group", lineA, "--line-b", lineB,
		"--rate", "50000", "--impair", "loss=0.1", "--impair", "line=B,loss=0.1,seed=2", "--retransmit-listen", server, "--linger", "1h")
	var head any
	var requests int
	WaitStatus(t, http, func(c map[string]any) bool {
		requests = Number(t, c, "naks_sent")
		head = ofSession(c, "head_seq")
		return Number(t, c, "messages") == v.messages && ofSession(c, "durable_seq") == head
	})
	if requests == 0 {
		t.Error("nothing was requested")
	}
	left := dayQuota(t, http)
	live.Signal(syscall.SIGKILL)
	live.Exit(-1)
	live, http = capture("--archive", "live", "--request-server", server)
	envtest.Eventually(t, "the quota of the killed capture", func() bool { return dayQuota(t, http) <= left })
	WaitStatus(t, laterHTTP, func(c map[string]any) bool { return ofSession(c, "head_seq") == head })
	for _, p := range []*Process{live, later} {
		p.Signal(syscall.SIGTERM)
		p.Exit(0)
	}
	Run(t, dir, 0, "repair", v.channel+"/latest", "--archive", "later", "--interface", "lo", "--from", server)
}

// A receiver notices a gap only at the next packet, and a window of one message has moved on by then.
func TestAReplayReportsLateRequestsInEachProtocol(t *testing.T) {
	envtest.LongOnly(t)
	feeds := filepath.Join(envtest.Corpus(t), "../feeds")
	for _, v := range realVenues {
		t.Run(v.feed, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "login"), []byte(v.login+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			Run(t, dir, 0, "import", filepath.Join(feeds, v.file+".pcap.zst"), "--channel", "v", "--archive", "venue")
			line := "239.255.86.3:" + envtest.ReservePort(t)
			server := freeAddress(t) + strings.Replace(v.options, "GROUP", "239.255.86.8:"+envtest.ReservePort(t), 1)
			capture := Start(t, dir, "capture", "--channel", "v", "--feed", v.feed, "--interface", "lo", "--line", line, "--start", "live",
				"--http", "127.0.0.1:0", "--archive", "live", "--request-server", server, "--gap-timeout", "1h")
			capture.Event("ready")
			log, err := os.Create(filepath.Join(dir, "replay.err"))
			if err != nil {
				t.Fatal(err)
			}
			defer log.Close()
			replay := Prepare(t, dir, "replay", "v/latest", "--archive", "venue", "--interface", "lo", "--group", line,
				"--rate", "50000", "--impair", "loss=0.01", "--retransmit-listen", server, "--set", "request_window=1", "--linger", "1h")
			replay.Cmd.Stderr = log
			replay.Start(false)
			warning := regexp.MustCompile(`a request came too late.*127\.0\.0\.1.*request_window`)
			envtest.Eventually(t, "the warning", func() bool {
				text, _ := os.ReadFile(log.Name())
				return warning.Match(text)
			})
		})
	}
}

// freeAddress returns an address that no other test uses.
func freeAddress(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.86.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

func ofSession(channel map[string]any, key string) any {
	if sessions, _ := channel["sessions"].([]any); len(sessions) > 0 {
		return sessions[0].(map[string]any)[key]
	}
	return nil
}

// dayQuota returns the requests that are left, or 0 if there is no limit.
func dayQuota(t *testing.T, http string) (left float64) {
	for line := range strings.Lines(Scrape(t, http)) {
		if strings.HasPrefix(line, "moldtape_quota_left") && strings.Contains(line, "requests_per_day") {
			_, _ = fmt.Sscan(strings.Fields(line)[1], &left)
		}
	}
	return left
}

func (v realVenue) wantOnlyOriginals(t *testing.T, pcap string) {
	file, err := os.Open(pcap)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	reader, err := capfile.NewReader(file, dissect.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	framing, _ := feed.ByName(v.feed)
	var parsed feed.Packet
	for p, err := reader.Next(); err != io.EOF; p, err = reader.Next() {
		if err != nil || framing.Parse(p.Payload, &parsed) != nil || parsed.Resent {
			t.Fatalf("frame %d is %x: %v", p.Frame, p.Payload, err)
		}
	}
}
