package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// clickOn waits for an element as shows does, and clicks it.
func (b *browser) clickOn(selector, pattern string) {
	b.t.Helper()
	b.shows(selector, pattern)
	evaluate[chromedp.Void](b, "[...document.querySelectorAll(%q)].find(e => new RegExp(%q).test(e.textContent)).click()", selector, pattern)
}

func TestConsoleShowsTheBooksOfRealFiles(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	folder := filepath.Join(envtest.Corpus(t), "../feeds/real")
	for file, state := range map[string]string{"cboe-bzx.pcap.zst": "lack older orders", "01302020.aapl.itch.zst": "^Recorded.*2020-01-30"} {
		b := newBrowser(t)
		ready := Start(t, t.TempDir(), "console", filepath.Join(folder, file)).Event("ready")
		b.do(chromedp.Navigate("http://" + ready["http"].(string) + "/"))
		b.clickOn("nav a", "Book")
		b.clickOn(".symbols a", "^AAPL$")
		b.shows(".book", `Levels of AAPL.*\d\.\d\d`)
		b.shows(".state", state)
	}
}

// These are the steps of the tour.
func TestDemoHasAnIncidentToFind(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b := newBrowser(t)
	ready := Start(t, t.TempDir(), "demo", "--console").Event("ready")
	b.do(chromedp.Navigate("http://" + ready["http"].(string) + "/"))
	b.shows("main", "messages lost: 1no recent fault: 5")
	b.clickOn(".plant a.bad", "itch4")
	b.clickOn("main a", "Show the hole")
	b.shows(".note", "^The recording lacks")
	b.shows("main", "late line")
	b.do(chromedp.MouseClickXY(b.onTimeline(0.35)))
	b.press("input[name=symbol]", "ZAA\r")
	b.shows(".steps", `Book after this message.*\d\.\d\d`)
}

func TestConsoleNamesACutFileAndLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	dir, temporary := t.TempDir(), t.TempDir()
	golden10.Unpack(t, dir)
	Run(t, dir, 0, "export", "itch/DAY1", "-o", "day.pcap")
	file := filepath.Join(dir, "day.pcap")
	mustSucceed(t, os.Truncate(file, int64(len(contentOf(t, file))-1)))
	p := Prepare(t, temporary, "console", file)
	p.Cmd.Env = append(os.Environ(), "TMPDIR="+temporary)
	address := p.Start(false).Event("ready")["http"].(string)
	if out := Run(t, dir, 1, "status", address); !strings.Contains(out, "capture file not read in full") {
		t.Errorf("the status hides the fault:\n%s", out)
	}
	p.Signal(syscall.SIGINT)
	p.Exit(1)
	if !strings.HasPrefix(address, "127.0.0.1:") || !strings.Contains(p.Stderr.String(), "Open http://"+address+"/") {
		t.Errorf("the console listens on %s, and prints:\n%s", address, p.Stderr.String())
	}
	if left, _ := os.ReadDir(temporary); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
	Run(t, dir, 2, "console", "archive")
}

func TestConsoleOpensNoPortOfANodesFile(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const ports = "http: 192.0.2.1:1\nallow: [10.0.0.0/8]\nretransmit_listen: 192.0.2.1:2\nrecovery_listen: 192.0.2.1:3\n"
	dir := t.TempDir()
	golden10.Unpack(t, dir)
	for _, channels := range []string{"", "serve: true\nchannels: [{name: itch, lines: ['239.255.0.1:4'], retransmit_listen: '192.0.2.1:5'}]\n"} {
		mustSucceed(t, os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(ports+channels), 0o600))
		ready := Start(t, dir, "console", "--config", "node.yaml").Event("ready")
		if out := Run(t, dir, 1, "status", ready["http"].(string), "--all"); len(ready) != 2 || !strings.Contains(out, "DAY1") {
			t.Errorf("%v\n%s", ready, out)
		}
	}
}
