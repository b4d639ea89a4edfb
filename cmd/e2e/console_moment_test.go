package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"golang.org/x/crypto/bcrypt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// lateFrom is 04:30 in New York, where daylight saving time has begun 90 minutes earlier.
var lateFrom = time.Date(2026, 3, 8, 8, 30, 0, 0, time.UTC)

// importLateLine imports six hours of two lines, in which line A is 5 ms late for three seconds.
// The 20 seconds around them have a message each 10 ms.
func importLateLine(t *testing.T) (dir string) {
	var frames []timedFrame
	day := itchgen.Day{Messages: 1 << 30, Symbols: 1, Orders: 12}.Generator()
	next := func(dst []byte, _ moldcast.Seq) []byte {
		m, _ := day.Next()
		return append(dst, m...)
	}
	seq := moldcast.Seq(1)
	for since := -210 * time.Minute; since < 150*time.Minute; seq++ {
		at, packet, lag := lateFrom.Add(since), PacketOf(next, seq, seq+1), time.Duration(0)
		if since >= 0 && since < 3*time.Second {
			lag = 5 * time.Millisecond
		}
		frames = append(frames, timedFrame{at.Add(lag), "239.1.1.1:30001", packet}, timedFrame{at.Add(20 * time.Microsecond), "239.1.1.2:30001", packet})
		if since >= -10*time.Second && since < 10*time.Second {
			since += 10 * time.Millisecond
		} else {
			since += 10 * time.Second
		}
	}
	return importFrames(t, frames)
}

type timedFrame struct {
	time   time.Time
	group  string
	packet []byte
}

// pcapOf returns a file that has the frames in the order of their times.
func pcapOf(t *testing.T, frames []timedFrame) []byte {
	slices.SortStableFunc(frames, func(a, b timedFrame) int { return a.time.Compare(b.time) })
	var file bytes.Buffer
	w, err := capfile.NewWriter(&file, capfile.Pcap)
	mustSucceed(t, err)
	for _, f := range frames {
		mustSucceed(t, w.Write(moldcast.StampOf(f.time), netip.MustParseAddrPort(f.group), f.packet))
	}
	mustSucceed(t, w.Flush())
	return file.Bytes()
}

// importFrames imports the frames as one file.
func importFrames(t *testing.T, frames []timedFrame, flags ...string) (dir string) {
	dir = t.TempDir()
	writeFile(t, filepath.Join(dir, "day.pcap"), pcapOf(t, frames))
	Run(t, dir, 0, append([]string{"import", "day.pcap"}, flags...)...)
	return dir
}

func (b *browser) liveIn(zone string) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: zone})
	mustSucceed(b.t, err)
}

// enter replaces the text of a field, and presses Enter.
func (b *browser) enter(name, text string) {
	b.t.Helper()
	evaluate[chromedp.Void](b, "document.querySelector('[name=%s]').select()", name)
	b.press("[name="+name+"]", text+kb.Enter)
}

func TestConsoleShowsAMoment(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir := newBrowser(t), importLateLine(t)
	ready := Start(t, dir, "retransmit", "--http", "127.0.0.1:0", "--tz", "America/New_York").Event("ready")
	b.liveIn("Asia/Tokyo")
	b.do(chromedp.Navigate(fmt.Sprintf("http://%s/#view=day", ready["http"])))
	b.shows("footer", "America/New_York")
	b.shows(".chart g", "01:0001:3003:0003:30")
	b.shows("[aria-label=Lines] tbody", `^2026-03-08 04:30:0004:30:03A is late3\ss[45]\.?\d*\sms[45]\.?\d*\sms$`)
	b.fitsAPhone()

	// A pixel of the timeline is 18 s wide, but a click on the mark finds the three seconds.
	b.do(chromedp.MouseClickXY(b.onTimeline(210.0 / 360)))
	b.shows("h2", "^2026-03-08 04:30:01.500 EDT$")
	b.until("[...document.querySelectorAll('.seconds tr:has(.late) td:first-child')].map(e => e.textContent).join() === '04:30:00,04:30:01,04:30:02'")

	b.enter("at", "04:30:00.123")
	b.until("location.hash.includes('at=2026-03-08T08%%3A30%%3A00.123Z')")
	b.enter("symbol", "zaa")
	b.shows("h2", "^ZAA at the moment$")
	b.shows(".messages [aria-selected=true]", "^227204:30:00.120020000B")
	checkSteps(b)
	b.fitsAPhone()

	// A colleague in another zone opens the address.
	const content = "document.querySelector('.view .view:not(.loading):has(.chart)')?.textContent"
	b.do(chromedp.MouseClickXY(1, 1))
	b.shows(".readout", `Messages in each 10\sms`) // The coarser timeline of the phone stays until this one is loaded.
	address, seen := evaluate[string](b, "location.href"), evaluate[string](b, content)
	b.do(chromedp.Navigate("about:blank"))
	b.liveIn("Europe/London")
	b.do(chromedp.Navigate(address))
	b.until("%s === %q", content, seen)

	b.press("[name=around]", kb.ArrowUp+kb.ArrowUp+kb.ArrowUp)
	b.shows(".tiles div", `^Messages20in 200\sms`)
	checkDownload(b, dir)
	b.press("[name=around]", kb.Home)
	b.shows(".readout", `Messages in each 10?\sµs`)

	checkPricesAndJump(b)

	b.enter("at", "half past four")
	b.shows(".note", "want a time")
}

// Message 2260 arrives at lateFrom.
func checkPricesAndJump(b *browser) {
	b.press("[name=around]", kb.End)
	b.until("['.quote.bid', '.quote.ask', '.trade'].every(name => document.querySelector('path' + name)?.getBBox().width > 500)")
	b.enter("at", "2270")
	b.shows(".chosen", "^Message 2270 arrived on line B, at the moment")
	b.shows("h2", "^2026-03-08 04:30:00.100020 EDT$")
	b.shows(".tiles .warn", "^Line Alate")
	b.enter("at", "999999")
	b.shows(".note", `want one of 1\.\.`)
}

// checkSteps goes beyond the messages of the first answer.
func checkSteps(b *browser) {
	b.press(".messages", "")
	marked := 0
	for i := range 70 {
		b.do(chromedp.KeyEvent(kb.ArrowRight))
		b.shows(".messages [aria-selected=true]", fmt.Sprintf("^%d04:30:00.%d020000B", 2273+i, 130+10*i))
		b.until("!document.querySelector('[aria-label=Step] [disabled]')")
		marked += evaluate[int](b, "document.querySelectorAll('.steps .changed').length")
	}
	if marked != 73 { // The generated day is fixed. A replaced order changes two levels.
		b.t.Errorf("70 messages have marked %d levels as changed", marked)
	}
	b.press("[aria-label=Step] button", kb.Enter)
	b.shows(".chosen", `on line B, 687\sms after the moment`)
}

func checkDownload(b *browser, dir string) {
	folder := b.t.TempDir()
	_, err := chromedp.Call(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: folder})
	mustSucceed(b.t, err)
	b.press("a.button", kb.Enter)
	var files []string
	var got []byte
	envtest.Eventually(b.t, "the download", func() bool {
		files, _ = filepath.Glob(filepath.Join(folder, "*.pcap"))
		if len(files) > 0 {
			got, _ = os.ReadFile(files[0])
		}
		return len(got) > 0 // The browser may reserve the name with an empty file, and then renames the download.
	})
	if !strings.HasSuffix(files[0], "-E2E-043000-123.pcap") {
		b.t.Errorf("the download is named %s", files[0])
	}
	Run(b.t, dir, 0, "export", "latest", "--tz", "America/New_York", "--from-time", "04:30:00.023", "--to-time", "04:30:00.223", "-o", "want.pcap")
	if want, _ := os.ReadFile(filepath.Join(dir, "want.pcap")); !bytes.Equal(got, want) {
		b.t.Errorf("the download has %d bytes, which are not the %d of the export", len(got), len(want))
	}
}

// A node that was set up for a version without /pcap must not begin to serve it.
func TestAnUpgradeOpensNoMessages(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "day.bin"), BinaryFile(1, 10))
	Run(t, dir, 0, "import", "day.bin", "--format", "binaryfile", "--session", "E2E")
	hash, _ := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	writeFile(t, filepath.Join(dir, "web.yaml"), fmt.Appendf(nil, "basic_auth_users: {ops: %s}\n", hash))
	for flags, want := range map[string]int{
		"retransmit --http 127.0.0.1:0":                                                        200,
		"capture --line 127.0.0.1:0 --http 127.0.0.1:0":                                        200,
		"retransmit --http 127.0.0.1:0 --set http_hosts=tape.example":                          403, // behind nginx
		"retransmit --http 127.0.0.1:0 --set http_hosts=tape.example --set http_messages=true": 200,
		"retransmit --http 0.0.0.0:0 --set http_config=web.yaml":                               200,
		"retransmit --http 0.0.0.0:0 --allow 127.0.0.1":                                        403,
	} {
		address := Start(t, dir, strings.Fields(flags)...).Event("ready")["http"].(string)
		address = strings.Replace(address, "0.0.0.0", "127.0.0.1", 1)
		resp, err := http.Get("http://ops:right@" + address + "/pcap?recording=default/E2E&from=1971-01-01T00:00:00Z&to=2200-01-01T00:00:00Z")
		mustSucceed(t, err)
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s: got %s, want %d: %.200q", flags, resp.Status, want, body)
		}
	}
}
