package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestConsoleShowsAPlantOnOneScreen(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir := newBrowser(t), t.TempDir()
	file := "http: 127.0.0.1:0\nchannels:\n"
	for i := range 200 {
		file += fmt.Sprintf("  - {name: options-%d, lines: ['127.0.0.1:0', '127.0.0.1:0']}\n", i)
	}
	if err := os.WriteFile(filepath.Join(dir, "plant.yaml"), []byte(file), 0o644); err != nil {
		t.Fatal(err)
	}
	ready := Start(t, dir, "capture", "--config", "plant.yaml").Event("ready")
	var channels [][]*net.UDPConn
	for _, channel := range ready["channels"].([]any) {
		channels = append(channels, DialLines(t, map[string]any{"channels": []any{channel}}))
	}
	working := 2
	b.meanwhile = func() {
		for _, lines := range channels {
			for _, line := range lines[:working] {
				_, _ = line.Write(Packet(1, 2))
			}
		}
	}
	const fits = "document.querySelector('.plant').getBoundingClientRect().bottom <= innerHeight"
	b.do(chromedp.Navigate("http://"+ready["http"].(string)+"/"), chromedp.EmulateViewport(1280, 800))
	b.shows(".verdict.good", "Recording 200 channels")
	b.shows(".plant", "^options-…0123")

	working = 1
	b.shows(".verdict.warn", "Line B is silent on 200 channels")
	b.until("document.querySelectorAll('.problems > .warn').length === 1 && %s", fits)
	b.followBanner("Show all 200")
	b.shows(".problems [open]", "options-0: line B.*1–5 of 200")
	b.fitsAPhone()
	b.press(".plant a:last-child", kb.Enter)
	b.shows(".channels tbody", "^options-199.*Line A.*live.*Line B.*silent")
	b.press(".back", kb.Enter)
	b.until("document.querySelectorAll('.plant .warn').length === 200")

	send := b.meanwhile
	b.meanwhile = func() {
		send()
		for _, lines := range channels[:199] {
			_, _ = lines[1].Write(Packet(1, 2))
		}
	}
	b.followBanner("Show line B")
	b.shows(".channel", "^options-199")
	b.showsTarget("^Line B.*silent")
}
