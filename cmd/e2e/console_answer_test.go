package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// followBanner waits until the banner has a link with this text, and follows it.
func (b *browser) followBanner(text string) {
	b.t.Helper()
	b.clickOn(".verdict a", "^"+text+"$")
}

// showsTarget waits until the element to which a link has led is marked, and is in the window.
func (b *browser) showsTarget(pattern string) {
	b.t.Helper()
	b.shows(".target", pattern)
	b.until("(box => box.top >= 0 && box.bottom <= innerHeight)(document.querySelector('.target').getBoundingClientRect())")
}

func (b *browser) openConsole(dir string, args ...string) {
	b.t.Helper()
	ready := Start(b.t, dir, append([]string{"console"}, args...)...).Event("ready")
	b.do(chromedp.Navigate(fmt.Sprintf("http://%s/", ready["http"])))
}

// packetIn returns a packet with one message of a session, whose name must be valid.
func packetIn(name string, seq moldcast.Seq) []byte {
	session, _ := moldcast.ParseSession(name)
	return moldcast.AppendMessage(moldcast.AppendHeader(nil, session, seq, 1), Message(nil, seq))
}

// minuteOf returns the messages 1..600 of a group, one each 100 ms from lateFrom on, without the lost ones.
// The session is named after the port, so that two groups are not taken for the lines of one channel.
func minuteOf(group string, lost ...moldcast.Seq) (frames []timedFrame) {
	_, port, _ := strings.Cut(group, ":")
	for seq := moldcast.Seq(1); seq <= 600; seq++ {
		if !slices.Contains(lost, seq) {
			frames = append(frames, timedFrame{lateFrom.Add(time.Duration(seq) * 100 * time.Millisecond), group, packetIn(port, seq)})
		}
	}
	return frames
}

// sampleFiles returns a folder with one capture file for each way in which a verdict comes about.
func sampleFiles(t *testing.T) string {
	const group = "239.1.1.1:30001"
	session, err := moldcast.ParseSession("30001")
	mustSucceed(t, err)
	end := timedFrame{lateFrom.Add(61 * time.Second), group, moldcast.AppendHeader(nil, session, 601, moldcast.EndCount)}
	var unknown []timedFrame
	for i := range 200 {
		unknown = append(unknown, timedFrame{lateFrom.Add(time.Duration(i) * time.Millisecond), "239.9.9.9:9999", []byte("no feed that moldtape knows")})
	}
	whole := pcapOf(t, append(minuteOf(group), end))
	dir := t.TempDir()
	for name, content := range map[string][]byte{
		"whole.pcap":  whole,
		"cut.pcap":    whole[:len(whole)-1],
		"part.pcap":   pcapOf(t, minuteOf(group)[:20]),
		"unread.pcap": pcapOf(t, append(append(unknown, minuteOf(group)...), end)),
		"hole.pcap":   pcapOf(t, minuteOf("239.1.2.2:30002", 300, 301)),
		"pause.pcap":  pcapOf(t, slices.Delete(minuteOf(group), 200, 300)),
	} {
		writeFile(t, filepath.Join(dir, name), content)
	}
	return dir
}

func TestConsoleGivesFilesTheVerdictOfVerify(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := sampleFiles(t)
	for files, code := range map[string]int{"whole.pcap": 0, "part.pcap": 0, "unread.pcap": 0, "cut.pcap": 1, "whole.pcap hole.pcap": 1} {
		verified := Run(t, dir, code, strings.Fields("verify "+files)...)
		address := Start(t, dir, strings.Fields("console "+files)...).Event("ready")["http"].(string)
		subject := Status(t, address)["console"].(map[string]any)
		if line := fmt.Sprintf("\n%s: %s\n", subject["verdict"], subject["summary"]); !strings.Contains("\n"+verified, line) {
			t.Errorf("the console of %s says %q, but verify says:\n%s", files, line, verified)
		}
	}
}

func TestConsoleOpensOnTheVerdictOfFiles(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir := newBrowser(t), sampleFiles(t)
	open := func(banner string, files ...string) {
		t.Helper()
		b.openConsole(dir, append(files, "--tz", "UTC")...)
		b.shows(".verdict h1", "^"+banner+"$")
		b.until("document.querySelector('.chart svg')?.getBoundingClientRect().bottom < 900")
	}
	open("whole.pcap is complete", filepath.Join(dir, "whole.pcap"))
	b.shows(".verdict.good", `600 messages, 1\.\.600`)
	b.shows("nav", "^FileMomentBook$")

	open("part.pcap is intact", "part.pcap")
	b.shows(".readout", `Messages in each \d+\sms`)

	open("unread.pcap is intact", "unread.pcap")
	b.followBanner("Show what was not read")
	b.showsTarget(`239\.9\.9\.9:9999`)

	open("cut.pcap is incomplete", "cut.pcap")
	b.followBanner("Show what was not read")
	b.showsTarget("cut.pcap: byte")

	open("whole.pcap and hole.pcap together are incomplete", "whole.pcap", "hole.pcap")
	b.shows("tr:first-child[aria-current]", `^239\.1\.2\.2.*incomplete`)
	b.fitsAPhone()
	b.clickOn("tr a", `^239\.1\.1\.1`)
	b.shows(".tiles div", "^Lost0")
	b.followBanner("Show the hole")
	b.shows(".note.bad", `lacks 2 messages, 300\.\.301, between 08:30:29.900 and 08:30:30.200`)
	b.shows(".tiles div", `^Period10\ss`)
	b.clickOn(".note a", "Show the messages")
	b.shows(".messages tbody", "29908:30:29.9.*30208:30:30.2")

	open("pause.pcap is incomplete", "pause.pcap")
	evaluate[string](b, "location.hash = 'show=doubt'")
	b.shows(".note.warn", "may have restarted between messages 200 and 301")
	b.until("location.hash.includes('from=2026-03-08T08%%3A30%%3A15Z') && document.querySelector('.chart .position')")
}

func TestConsoleOpensOnTheStateOfAnArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b := newBrowser(t)
	b.openConsole(importFrames(t, minuteOf("239.1.1.1:30001")))
	b.shows(".verdict.good", "No known fault in 1 recording.*1 intact")
	b.followBanner("Show the days")
	b.shows("h2", "^Days$")

	b.openConsole(importFrames(t, slices.Concat(minuteOf("239.1.1.1:30001", 100), minuteOf("239.1.2.2:30002", 400))))
	b.followBanner("Show all 2")
	b.showsTarget("on 2 channels")
	b.press(".target p:nth-of-type(2) a[href*=hole]", kb.Enter)
	b.shows(".note.bad", "lacks 1 message, 400,")

	// In so large an archive, the node watches only the newest recording of the channel.
	var frames []timedFrame
	for day := range 250 {
		for seq := moldcast.Seq(1); seq <= 9; seq++ {
			at := lateFrom.AddDate(0, 0, day-300).Add(time.Duration(seq) * time.Millisecond)
			if isLost := day == 3 && seq == 5; !isLost {
				frames = append(frames, timedFrame{at, "239.1.1.1:30001", packetIn(fmt.Sprint("DAY", day), seq)})
			}
		}
	}
	b.openConsole(importFrames(t, frames))
	b.shows(".verdict.bad", "1 of 250 recordings is incomplete")
	b.press(".verdict a", kb.Enter)
	b.shows(".note.bad", "lacks 1 message, 5,")
}

func TestConsoleLeadsToADayThatWasNotRecorded(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b := newBrowser(t)
	_, address := captureAfterIdleDays(t)
	b.do(chromedp.Navigate("http://" + address + "/"))
	b.clickOn(".problems a", "^Show the day$") // Within the hours, the banner shows that no packets arrive.
	b.shows(".day-details", `^itch on 20\d\d-\d\d-\d\dnot recorded`)
}

// A user must be able to read the whole name of each channel from its tile and the heading above it.
func TestConsoleTilesKeepWhatDiffers(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir := newBrowser(t), t.TempDir()
	var feeds, names []string
	add := func(feed, format string, values ...any) {
		for _, v := range values {
			feeds = append(feeds, feed)
			names = append(names, fmt.Sprintf(format, v))
		}
	}
	for i := 1; i <= 38; i++ { // The configuration mixes the venues.
		add("nyse-pillar", "nyse-arca-integrated-%d", i)
		add("nyse-pillar", "nyse-american-integrated-%d", i)
		add("cme-mdp3", "cme-31-%d", i)
		add("moldudp64", "phlx-%d-depth-of-market", i)
		add("moldudp64", "%d-options-top-of-market", i)
	}
	add("moldudp64", "%s-totalview-itch", "nasdaq", "bx", "psx")
	add("moldudp64", "itch-primary%s", "", "2", "-2")
	add("iex-tp", "%s", "deep", "tops", "a-name-that-shares-nothing-with-the-others-at-all")
	add("opra", "%s", "opra-regular-hours")
	for _, n := range []int{200, 20} {
		config := "http: 127.0.0.1:0\nchannels:\n"
		for i := len(names) - n; i < len(names); i++ {
			config += fmt.Sprintf("- {name: %s, feed: %s, lines: ['127.0.0.1:0']}\n", names[i], feeds[i])
		}
		mustSucceed(t, os.WriteFile(filepath.Join(dir, "plant.yaml"), []byte(config), 0o644))
		ready := Start(t, dir, "capture", "--config", "plant.yaml", "--archive", fmt.Sprint(n)).Event("ready")
		b.do(chromedp.Navigate(fmt.Sprintf("http://%s/", ready["http"])))
		b.until("document.querySelectorAll('.plant a').length === %d", n)
		for _, width := range []int64{390, 1280} {
			b.do(chromedp.EmulateViewport(width, 900))
			b.until("innerWidth === %d && [...document.querySelectorAll('html, .card, .plant a')].every(e => e.scrollWidth <= e.clientWidth)", width)
		}
		checkTiles(b, names, feeds)
	}
}

func checkTiles(b *browser, names, feeds []string) {
	var tiles []struct{ Link, Label, Heading, Feed string }
	mustSucceed(b.t, json.Unmarshal([]byte(evaluate[string](b, `JSON.stringify([...document.querySelectorAll('.plant a')].map(a => ({
		link: new URLSearchParams(a.hash).get('channel'), label: a.firstChild.textContent,
		heading: a.closest('.family').querySelector('h4')?.textContent, feed: a.closest('section').firstChild.textContent})))`)), &tiles))
	numbered := regexp.MustCompile(`integrated|market`)
	for _, tile := range tiles {
		isReadable := tile.Label == tile.Link || strings.Replace(tile.Heading, "…", tile.Label, 1) == tile.Link
		isTooLong := len(tiles) == len(names) && numbered.MatchString(tile.Link) && len(tile.Label) > 2
		if !isReadable || isTooLong || tile.Feed != feeds[slices.Index(names, tile.Link)] {
			b.t.Errorf("wrong tile: %+v", tile)
		}
	}
}
