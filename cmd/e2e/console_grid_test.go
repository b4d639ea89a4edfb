package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// hourlyPlant returns sessions that begin on Monday, 2026-01-05, and have a message each hour for two days.
func hourlyPlant(channels int) (frames []timedFrame, config string) {
	config = "defaults: {feed: moldudp64, hours: Mon-Fri 09:30-16:00 America/New_York}\nchannels:\n"
	for c := 1; c <= channels; c++ {
		group := fmt.Sprintf("239.1.1.%d:30001", c)
		config += fmt.Sprintf("- {name: c%d, lines: ['%s']}\n", c, group)
		for seq := moldcast.Seq(1); seq <= 40; seq++ {
			frames = append(frames, timedFrame{time.Date(2026, 1, 5, 10+int(seq), 0, 0, 0, time.UTC), group, Packet(seq, seq+1)})
		}
	}
	return frames, config
}

func TestConsoleSaysWhetherADayIsComplete(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	frames, text := hourlyPlant(201) // So many recordings have cached infos.
	config := filepath.Join(t.TempDir(), "plant.yaml")
	writeFile(t, config, []byte(text))
	const c150 = 149 * 40
	peer := importFrames(t, frames[c150:c150+40], "--channel", "c150")
	dir := importFrames(t, slices.Delete(frames, c150+30, c150+31), "--config", config, "--archive", "archive")
	Run(t, dir, 1, "verify", "2026-01-06")
	b := newBrowser(t)
	runOffered := func() {
		offered := evaluate[string](b, "document.querySelector('.day-details code').textContent")
		if out, err := exec.Command("sh", "-c", strings.Replace(offered, "SUPPLIER", filepath.Join(peer, "archive"), 1)).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", offered, err, out)
		}
	}
	ready := Start(t, dir, "retransmit", "--http", "127.0.0.1:0").Event("ready")
	b.do(chromedp.Navigate(fmt.Sprintf("http://%s/#view=archive&until=2026-01-07", ready["http"])))
	b.shows(".dates", `01-05not verified.*01-061\sincomplete200\scomplete.*01-07not recorded`)
	b.fitsAPhone()
	b.until("document.querySelector('.days .name').textContent === 'c150' && document.querySelector('.days').getBoundingClientRect().bottom < innerHeight")

	b.press(".dates .warn", kb.Enter)
	b.shows(".day-details", "^All channels on 2026-01-05")
	runOffered()
	b.press(".days .incomplete", kb.Enter)
	b.shows(".day-details", `^c150 on 2026-01-06.*1 lost: 31\.\.31`)
	runOffered()
	b.shows(".dates", "01-05completeall 201.*01-06completeall 201")
	b.press(".day-details a", kb.Enter)
	b.until("document.querySelector('[aria-label=\"Trading day\"]')?.value === '2026-01-06'")
	checkLineWithLosses(b)
}

func checkLineWithLosses(b *browser) {
	var frames []timedFrame
	for seq := moldcast.Seq(1); seq <= 70; seq++ {
		at := lateFrom.Add(time.Duration(seq) * time.Millisecond)
		frames = append(frames, timedFrame{at, "239.1.1.1:30001", Packet(seq, seq+1)})
		if seq%7 != 3 {
			frames = append(frames, timedFrame{at.Add(time.Microsecond), "239.1.1.2:30001", Packet(seq, seq+1)})
		}
	}
	ready := Start(b.t, importFrames(b.t, frames), "retransmit", "--http", "127.0.0.1:0").Event("ready")
	b.do(chromedp.Navigate(fmt.Sprintf("http://%s/#view=moment&at=35", ready["http"])))
	b.shows(".tiles", "Line Aon time.*Line Bline loss10 lost")
}
