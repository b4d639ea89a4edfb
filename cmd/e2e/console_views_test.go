package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// The checks share a browser, because it starts slowly.
func TestConsoleAsANewUserSeesIt(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	b, dir := newBrowser(t), t.TempDir()
	day := itchgen.Day{Messages: 1 << 30, Symbols: 30}.Generator()
	importSeconds(t, dir, "itch", func(int) []byte {
		m, _ := day.Next()
		return m
	})
	importSeconds(t, dir, "-text", func(seq int) []byte {
		if seq%10 == 5 {
			return nil
		}
		return []byte("text")
	})
	ready := Start(t, dir, "retransmit", "--archive", awkwardArchive, "--http", "127.0.0.1:0").Event("ready")
	page := fmt.Sprintf("http://%s/#view=day&recording=-text/%s", ready["http"], awkwardSession)
	checkManyHoles(b, page)
	checkOfferedCommands(b, page)
	checkFirstBook(b)
	checkLossyLine(b)
}

// A shell would change these names.
const (
	awkwardArchive = "Ann's  $tape"
	awkwardSession = "A'$B;*"
)

// importSeconds stores 1,550 messages, one each second. A nil message becomes a hole.
func importSeconds(t *testing.T, dir, channel string, message func(seq int) []byte) {
	var text []byte
	for seq := 1; seq <= 1550; seq++ {
		if data := message(seq); data != nil {
			line, _ := json.Marshal(map[string]any{"seq": seq, "time": time.Date(2026, 1, 5, 14, 30, seq, 0, time.UTC), "data": data})
			text = fmt.Appendf(text, "%s\n", line)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "in.ndjson"), text, 0o644); err != nil {
		t.Fatal(err)
	}
	Run(t, dir, 0, "import", "in.ndjson", "--channel="+channel, "--session", awkwardSession, "--archive", awkwardArchive)
}

func checkManyHoles(b *browser, page string) {
	b.do(chromedp.Navigate(page))
	b.shows(".pages", "^1–10 of 155")
	b.until("document.documentElement.scrollHeight < 2000")
	b.press(".pages button:last-child", kb.Enter)
	b.shows("tr:first-child [data-label^=Sequence]", "^105$")
	b.press("[aria-pressed]", kb.Enter)
	b.shows(".chart g", "^0110$") // These are the ticks 0, 1 and 10.
	b.fitsAPhone()
}

// The period ends within a step of the timeline.
func checkOfferedCommands(b *browser, page string) {
	evaluate[string](b, "location.href = %q", page+"&from=2026-01-05T14:30:10Z&to=2026-01-05T14:46:50Z")
	b.shows(".tiles div", "^Messages900in")
	sink := ServeAnswers(b.t, func(moldcast.Request) []byte { return nil })
	adapt := strings.NewReplacer("239.255.0.99:26499", sink.LocalAddr().String()+" --speed max --linger 0s", " -o ", " --json -o ")
	for i := range 2 {
		offered := evaluate[string](b, "document.querySelectorAll('.command code')[%d].textContent", i)
		shell := exec.Command("sh", "-c", adapt.Replace(offered))
		shell.Dir = b.t.TempDir()
		if out, err := shell.CombinedOutput(); err != nil || !strings.Contains(string(out), `"messages":900,`) {
			b.t.Errorf("%s: %v\n%s", offered, err, out)
		}
	}
}

// The link to the view names a recording without books.
func checkFirstBook(b *browser) {
	b.press("nav a[href*=book]", kb.Enter)
	b.shows(".empty", "has no order books, so this is itch/")
	b.shows(".state", "^Recorded")
	b.shows(".symbols .pages", "of 30")
	b.fitsAPhone()
	b.press("[name=symbol]", "zab")
	b.shows(".symbols", "^ZAB$")
	b.press(".symbols a", kb.Enter)
	b.shows("h2", "Levels of ZAB")
}

// A late packet of a line closes a gap, but no view calls that a repair.
func checkLossyLine(b *browser) {
	ready := Start(b.t, b.t.TempDir(), "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gap-timeout", "1h").Event("ready")
	line := DialLines(b.t, ready)[0]
	_, _ = line.Write(Packet(1, 11))
	next := moldcast.Seq(41)
	b.meanwhile = func() {
		_, _ = line.Write(Packet(next, next+1))
		next++
	}
	b.do(chromedp.Navigate(fmt.Sprintf("http://%s/", ready["http"])))
	b.shows(".line", "lost 30 ")
	_, _ = line.Write(Packet(11, 41))
	b.shows("[data-label='Open gaps']", "^0$")
	b.shows(".tiles div", "^Repaired0messages since")
	b.press(".channel a", kb.Enter)
	b.shows(".tiles div", "^Repaired0messages in")
}
