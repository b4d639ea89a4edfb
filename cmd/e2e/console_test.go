package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// browser is one tab. It fails the test if a page has an error, or requests something from another origin.
type browser struct {
	t         *testing.T
	ctx       context.Context
	meanwhile func() // runs repeatedly while the test waits for the page
}

func findBrowser(t *testing.T) string {
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	if os.Getenv("MOLDTAPE_NEED_BROWSER") != "" {
		t.Fatal("MOLDTAPE_NEED_BROWSER is set, but chromium is not on the PATH")
	}
	t.Skip("this test needs a browser: install chromium to run it")
	return ""
}

func newBrowser(t *testing.T) *browser {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(findBrowser(t)), chromedp.DisableGPU,
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.*"),
		chromedp.WindowSize(1280, 900), chromedp.StartTimeout(Hang))
	ctx, stop := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	b := &browser{t: t, ctx: ctx, meanwhile: func() {}}
	messages, requests := chromedp.Console(ctx), chromedp.Events(ctx, network.RequestWillBeSent)
	done := make(chan struct{})
	go func() {
		defer func() { done <- struct{}{} }()
		for m, err := range messages {
			// The test itself stops nodes and sends a wrong command. A violation of the policy has another source.
			if err == nil && m.Source != "network" && (m.Type == chromedp.ConsoleError || m.Type == chromedp.ConsoleException) {
				t.Errorf("%s:%d: %s", m.URL, m.Line+1, m.Text)
			}
		}
	}()
	go func() {
		defer func() { done <- struct{}{} }()
		for r, err := range requests {
			origin, _, _ := strings.Cut(r.DocumentURL, "#")
			if err == nil && !strings.HasPrefix(r.Request.URL, origin) && !strings.HasPrefix(r.Request.URL, "data:") {
				t.Errorf("the page %s has requested %s", origin, r.Request.URL)
			}
		}
	}()
	t.Cleanup(func() { closeTab(); stop(); <-done; <-done })
	return b
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

func evaluate[T any](b *browser, format string, args ...any) T {
	b.t.Helper()
	value, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](fmt.Sprintf(format, args...)))
	if err != nil {
		b.t.Fatalf("%s: %v", fmt.Sprintf(format, args...), err)
	}
	return value
}

// until waits until a JavaScript expression is true.
func (b *browser) until(format string, args ...any) {
	b.t.Helper()
	for deadline := time.Now().Add(Hang); !evaluate[bool](b, "Boolean("+format+")", args...); {
		if time.Now().After(deadline) {
			page := evaluate[string](b, "document.body.innerText")
			b.t.Fatalf("%s stays false; the page shows: %q", fmt.Sprintf(format, args...), page)
		}
		b.meanwhile()
		<-time.After(25 * time.Millisecond)
	}
}

// shows waits for an element whose text matches a regular expression.
func (b *browser) shows(selector, pattern string) {
	b.t.Helper()
	b.until("[...document.querySelectorAll(%q)].some(e => new RegExp(%q).test(e.textContent))", selector, pattern)
}

// press focuses an element and types keys.
func (b *browser) press(selector, keys string) {
	b.t.Helper()
	b.until("document.querySelector(%q)", selector)
	evaluate[chromedp.Void](b, "document.querySelector(%q).focus()", selector)
	b.do(chromedp.KeyEvent(keys))
}

// onTimeline returns the point at a share of the time axis.
func (b *browser) onTimeline(share float64) (x, y float64) {
	b.t.Helper()
	b.until("document.querySelector('.lane')")
	// After a resize, the browser scales the old chart until the page draws a new one.
	b.until("(svg => Math.abs(svg.viewBox.baseVal.width / svg.getBoundingClientRect().width - 1) < 0.1)(document.querySelector('.chart svg'))")
	box := evaluate[struct{ X, Y, Width float64 }](b, "document.querySelector('.lane').getBoundingClientRect().toJSON()")
	return box.X + share*box.Width, box.Y - 100
}

func (b *browser) fitsAPhone() {
	b.t.Helper()
	b.do(chromedp.EmulateViewport(390, 800))
	b.until("innerWidth === 390 && document.documentElement.scrollWidth <= innerWidth")
	b.do(chromedp.EmulateViewport(1280, 900))
	b.until("innerWidth === 1280")
}

// consoleFeed sends a session whose numbers a JavaScript number cannot hold.
type consoleFeed struct {
	line *net.UDPConn
	next moldcast.Seq
}

func (f *consoleFeed) send() {
	f.next += 10
	_, _ = f.line.Write(Packet(f.next-10, f.next))
}

// skip leaves out one packet, and returns its range and a pattern for it.
func (f *consoleFeed) skip() (moldcast.Range, string) {
	f.next += 10
	return moldcast.Range{First: f.next - 10, Next: f.next}, fmt.Sprintf(`%d\.\.%d`, f.next-10, f.next-1)
}

const (
	consoleFirst  = 1<<53 + 1
	hostileReason = "<img src=x onerror=alert(1)>"
)

// One browser follows a recording from its capture to its replay, because a browser starts slowly.
func TestConsoleFollowsARecordingInABrowser(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir, feed := newBrowser(t), t.TempDir(), &consoleFeed{next: consoleFirst}
	var answering atomic.Bool
	server := ServeAnswers(t, func(q moldcast.Request) []byte {
		if !answering.Load() {
			return nil
		}
		return Packet(q.First, min(q.Range().Next, q.First+10))
	})
	start := func(http, budget string) (*Process, string) {
		p := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--start", "live", "--http", http,
			"--request-server", server.LocalAddr().String(), "--gap-timeout", budget)
		ready := p.Event("ready")
		feed.line, b.meanwhile = DialLines(t, ready)[0], feed.send
		return p, ready["http"].(string)
	}
	stop := func(p *Process) {
		b.meanwhile = func() {}
		p.Signal(syscall.SIGTERM)
		p.Exit(0)
	}
	capture, http := start("127.0.0.18:0", "1h") // No other test can take the port of this address during the restart.
	b.do(chromedp.Navigate("http://" + http + "/"))
	b.shows(".verdict.good", "Recording 1 channel")
	_, repaired := feed.skip()
	b.shows(".channel td[data-label='Messages/s']", "^[1-9]")
	b.shows(".line .number", "^[1-9]")
	b.shows(".problems .warn", "A gap stays open on channel default.*10 messages still requested in 1 gap")
	b.shows(".note", "still requests "+repaired)
	b.shows(".problems .bad", "the request server "+server.LocalAddr().String())
	b.press(".channel a", "")
	answering.Store(true)
	b.shows(".channel td[data-label=Repaired]", "^10$")
	b.shows(".verdict.good", "Nothing needs attention")
	b.until("document.activeElement.matches('.channel a')")

	answering.Store(false)
	stop(capture)
	b.shows(".verdict.bad", "No current status")
	b.until("document.querySelector('main.stale')")
	Run(t, dir, 0, "hold", "E2E", "--reason", hostileReason)
	key := tsatest.NewKey(t)
	Run(t, dir, 0, "evidence", "sign", "--key", key)
	capture, _ = start(http, "100ms")
	feed.send() // A skip across a slow restart would be a possible restart.
	hole, lost := feed.skip()
	feed.send()
	b.shows(".verdict.bad", "Messages lost on channel default")
	b.shows("main:not(.stale) .problems .bad", "lost 10 messages.*"+lost+" .unrecoverable.*moldtape repair default/E2E")
	b.fitsAPhone()
	checkDay(b, repaired, lost)
	checkArchive(b)

	// The next process receives no packet, so only the archive knows of the hole.
	stop(capture)
	capture, _ = start(http, "100ms")
	b.meanwhile = func() {}
	b.press("nav a", kb.Enter)
	b.shows("main:not(.stale) .problems .bad", "Messages lost on channel default.*has lost 10 messages ·")
	b.shows(".tiles .bad", "^Lost10messages")
	repairFromPeer(t, dir, consoleFirst, feed.next)
	b.shows(".tiles div:not(.bad)", "^Lost0messages")
	b.shows(".verdict", "Waiting for the first packet|No packets")
	stop(capture)
	Run(t, dir, 0, "evidence", "sign", "--key", key, "--tsa", tsatest.New(t).URL)
	checkEvidence(b, dir, checkRetransmit(b, dir, hole.First))
	checkReplay(b, dir)
}

func TestConsoleShowsABookLiveAndAtAnyTime(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir := newBrowser(t), t.TempDir()
	ready := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gap-timeout", "100ms").Event("ready")
	line, day, next := DialLines(t, ready)[0], itchgen.Day{Messages: 1 << 30, Symbols: 1}.Generator(), moldcast.Seq(1)
	send := func() {
		next += 30
		_, _ = line.Write(PacketOf(func(dst []byte, _ moldcast.Seq) []byte {
			m, _ := day.Next()
			return append(dst, m...)
		}, next-30, next))
	}
	b.meanwhile = send
	b.do(chromedp.Navigate("http://" + ready["http"].(string) + "/#view=book"))
	b.shows("nav", "^NowDayMomentArchive$")

	source := Start(t, dir, "retransmit", "--http", "127.0.0.1:0")
	http := source.Event("ready")["http"].(string)
	b.do(chromedp.Navigate("http://" + http + "/#view=book"))
	b.press("[name=symbol]", "zaa"+kb.Enter)
	b.shows(".state.good", "^Live")
	for range 10 { // These reach the page as changes of its snapshot.
		send()
	}
	b.meanwhile = func() {}
	b.shows(".state", fmt.Sprintf(`up to message %d\.`, next-1))
	b.shows(".trades [data-label=Sequence]", `^\d+$`)
	b.until("document.querySelectorAll('.trades tbody tr').length === 10")
	b.fitsAPhone()
	const book = "document.querySelector('.book:not(.stale)')?.textContent"
	live := evaluate[string](b, book)
	b.press("[aria-pressed]", kb.Enter)
	b.shows(".state", "^Recorded")
	b.until("%s === %q", book, live)

	// One nanosecond before its last trade, the book lacks that trade.
	const lastTrade = "document.querySelector('.trades td')?.textContent"
	traded := evaluate[string](b, lastTrade)
	const layout = "15:04:05.000000000"
	at, _ := time.Parse(layout, traded)
	for _, typed := range []string{at.Add(-1).Format(layout), traded} {
		evaluate[chromedp.Void](b, "document.querySelector('[name=at]').select()")
		b.press("[name=at]", typed+kb.Enter)
		b.shows(".state", "^Recorded.* at "+typed)
		b.until("(%s === %q) === %v", lastTrade, traded, typed == traded)
	}
	b.press("[type=range]", kb.End+kb.Home)
	b.shows(".state.warn", "no message has named the symbol")

	relay := Start(t, dir, "retransmit", "--http", "127.0.0.1:0", "--relay", "ws://"+http+"/live").Event("ready")["http"].(string)
	b.meanwhile = send // Otherwise the stream would be quiet.
	b.do(chromedp.Navigate("http://" + relay + "/#symbol=ZAA"))
	b.shows(".state.good", "^Live")
	if n := Metric(t, relay, "moldtape_live_clients"); n != 1 {
		t.Errorf("the relay counts %v sessions", n)
	}
	next += 30
	b.shows(".state.bad", "^Live, degraded.*are lost")
	b.until("!%s", book)
	source.Signal(syscall.SIGTERM)
	b.shows(".state.bad", "^Disconnected")
}

// repairFromPeer fills the holes from another archive, which has the messages of a range.
func repairFromPeer(t *testing.T, dir string, first, next moldcast.Seq) {
	if err := os.WriteFile(filepath.Join(dir, "peer.bin"), BinaryFile(first, next), 0o644); err != nil {
		t.Fatal(err)
	}
	Run(t, dir, 0, "import", "peer.bin", "--format", "binaryfile", "--session", "E2E", "--first-seq", fmt.Sprint(first), "--archive", "peer")
	Run(t, dir, 0, "repair", "E2E", "--from", "peer")
}

func checkDay(b *browser, repaired, lost string) {
	b.press("nav a", kb.Tab+kb.Enter)
	b.shows("tr", "repaired10"+repaired+"Filled by a retransmission")
	b.shows("tr:has(.pill.bad)", "hole10"+lost+"No line and no retransmission")
	b.shows("tr", "restart")
	b.until("['hole', 'repair', 'restart'].every(kind => document.querySelector('.chart rect.' + kind))")
	b.press(".chart svg", kb.ArrowLeft)
	b.shows(".readout", `:\d\d[\d,]+ messages/s`)
	b.fitsAPhone()

	x, y := b.onTimeline(0.5)
	b.do(chromedp.DragAndDropXY(x, y, x+40, y))
	b.until("location.hash.includes('from=')")
	b.press(".chart svg", "0")
	b.until("!location.hash.includes('from=')")
}

func checkArchive(b *browser) {
	b.press("nav a:last-child", kb.Enter)
	b.shows("tr:has(.pill.bad)", `default/E2E.*10 messages lost.*never recorded: 1\.\.9007199254740992`)
	b.shows("[data-label=Evidence]", `^signed only, in part20.*statement 1[\d,]+ messages not listed$`)
	b.shows("[aria-label=Statements]", "chain unbroken.*Last signed20.*Last stamped–none")
	b.shows("[aria-label='Audit log']", "chain unbroken.*holddefault/E2E.*<img")
	b.until("document.body.innerText.includes(%q) && !document.querySelector('img')", hostileReason)
	b.fitsAPhone()
	b.press("[type=search]", "nothing")
	b.shows(".empty", "No recording matches")
}

func checkRetransmit(b *browser, dir string, stored moldcast.Seq) (http string) {
	ready := Start(b.t, dir, "retransmit", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0").Event("ready")
	request := moldcast.Request{Session: Session, First: stored, Count: 1}
	NewAsker(b.t, ready["retransmit"].(string)).Ask(request, request)
	b.do(chromedp.Navigate("http://" + ready["http"].(string) + "/"))
	b.shows(".verdict.good", "Serving 1 channel")
	b.shows("tr", fmt.Sprintf(`127\.0\.0\.1E2E %d`, stored))
	b.fitsAPhone()
	return ready["http"].(string)
}

func checkEvidence(b *browser, dir, http string) {
	b.press("nav a:last-child", kb.Enter)
	b.shows("[data-label=Evidence]:has(.pill.good)", "^stamped20.*statement 2$")
	b.shows("[aria-label='Audit log'] tbody", "repair.*hold")
	if err := os.Remove(filepath.Join(dir, "archive", "evidence", "000001.txt")); err != nil {
		b.t.Fatal(err)
	}
	envtest.Eventually(b.t, "the metric of a broken chain", func() bool {
		return strings.Contains(Scrape(b.t, http), "moldtape_evidence_chain_broken 1\n")
	})
	if Metric(b.t, http, "moldtape_evidence_stamped_timestamp_seconds") == 0 {
		b.t.Error("the metrics lack the timestamp")
	}
	b.shows("[aria-label=Statements]", "chain broken.*000001")
	b.until("!document.querySelector('[data-label=Evidence] .good')")
	b.press("nav a", kb.Enter)
	b.followBanner("Show the statements")
	b.showsTarget("^Statementschain broken")
}

func checkReplay(b *browser, dir string) {
	sink := ServeAnswers(b.t, func(moldcast.Request) []byte { return nil })
	replay := Start(b.t, dir, "replay", "E2E", "--group", sink.LocalAddr().String(),
		"--speed", "0.001", "--impair", "duplicate=1", "--http", "127.0.0.1:0")
	http := replay.Event("ready")["http"].(string)
	b.do(chromedp.Navigate("http://" + http + "/"))
	b.shows(".verdict", "Playing default/E2E|late")
	b.shows("nav", "^ReplayDayArchive$")
	b.shows("[data-label=Impairment]", "^duplicate=1")
	b.shows("[data-label=Duplicated]", "^[1-9].*100%$")
	b.press("[role=slider]", "-")
	b.shows("[role=alert]", "speed: x .*want 0.001")
	b.press("[role=slider]", " ")
	b.shows(".verdict", "paused")

	b.do(chromedp.MouseClickXY(b.onTimeline(0.75)))
	const share = "(s => (s.ariaValueNow - s.ariaValueMin) / (s.ariaValueMax - s.ariaValueMin))" +
		"(document.querySelector('[role=slider]'))"
	b.until("Math.abs(%s - 0.75) < 0.02", share)
	status := Status(b.t, http)
	at := func(key string) float64 {
		t, _ := time.Parse(time.RFC3339, status[key].(string))
		return float64(t.UnixMilli())
	}
	if got := (at("position") - at("start_time")) / (at("end_time") - at("start_time")); got < 0.7 || got > 0.8 {
		b.t.Errorf("a click at 75 %% has moved the replay to %.0f %%", 100*got)
	}
	b.press("[role=slider]", kb.Home)
	b.until("%s < 0.02", share)
	b.fitsAPhone()
}
