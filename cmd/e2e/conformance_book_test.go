package e2e

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit/venue/snapshottest"
)

// panicky lets the handler use the clients of tests.
type panicky struct{ testing.TB }

func (panicky) Helper()                           {}
func (panicky) Cleanup(func())                    {}
func (panicky) Fatal(args ...any)                 { panic(fmt.Sprint(args...)) }
func (panicky) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (h *handler) clearBook() {
	h.book = snapshottest.NewBook(map[string]string{moldcast.DefaultFeed: "ITCH", recovery.Cboe: "PITCH", recovery.NYSE: "Pillar"}[h.feed])
}

// takeSnapshot reads no packet of the line meanwhile, unless it has the switch trusts-buffer.
func (h *handler) takeSnapshot() {
	fetched := make(chan snapshottest.Snapshot)
	go func() { fetched <- h.fetchSnapshot() }()
	var packets chan []byte
	if h.has("trusts-buffer") && h.hasSnapshot {
		packets = h.packets
	}
	for {
		select {
		case packet := <-packets:
			h.receive(packet)
		case s := <-fetched:
			h.applySnapshot(s)
			return
		}
	}
}

func (h *handler) applySnapshot(s snapshottest.Snapshot) {
	h.hasSnapshot = true
	h.clearBook()
	h.book.Apply(s.Messages...)
	h.next = moldcast.Seq(s.Next)
	if h.has("repeats-last") && len(s.Messages) > 100 {
		h.next--
	}
	if h.has("skips-next") && len(s.Messages) > 100 {
		h.next++
	}
	maps.DeleteFunc(h.waiting, func(q moldcast.Seq, _ [][]byte) bool { return q < h.next })
	if h.has("reloads") {
		h.load()
	}
	h.deliver()
}

func (h *handler) fetchSnapshot() snapshottest.Snapshot {
	if h.feed != recovery.NYSE {
		c := snapshottest.Dial(panicky{}, os.Getenv("MOLDTAPE_SNAPSHOT"))
		defer c.Close()
		if h.feed == recovery.Cboe {
			return c.Spin("0001", "USER", "PASS")
		}
		return c.Glimpse("USER", "PASS", "")
	}
	group := must(mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort(os.Getenv("MOLDTAPE_SNAPSHOT_GROUP")), Interface: "lo"}))
	defer group.Close()
	c := snapshottest.Dial(panicky{}, os.Getenv("MOLDTAPE_REQUESTS"))
	defer c.Close()
	c.RequestNYSE(snapshottest.Refresh, 0, "USER")
	return c.ReadRefresh(func() []byte {
		ds := make([]mcast.Datagram, 1)
		must(group.ReadBatch(ds))
		return bytes.Clone(ds[0].Data)
	})
}

// writeBook writes a line for each order, in another order than the judge's.
func (h *handler) writeBook() {
	for _, o := range slices.Backward(h.book.Orders()) {
		symbol, decimals := strings.Fields(o.Symbol)[0], 4
		if mapping, ok := h.book.Notices["mapping "+symbol]; ok {
			symbol = strings.TrimRight(mapping[8:19], "\x00")
			decimals = int(mapping[24])
		}
		fmt.Fprintln(h.out, symbol, string(o.Side), float64(o.Price)/math.Pow10(decimals), o.Size)
	}
}

// These handlers cannot request a message, and write their book only when they end.
var bookHandlers = []string{
	"--book -- HANDLER moldudp64 book {group} {snapshot}",
	"--book --feed cboe-pitch -- HANDLER cboe-pitch book {group} {snapshot}",
	"--book --feed nyse-pillar -- HANDLER nyse-pillar book {group} {requests} {snapshot_group}",
}

func TestHandlersThatRecoverBySnapshotPass(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	wantPassesOfAll(t, map[string]int{
		"--timeout 3s " + bookHandlers[1]: 16,
		"--timeout 3s " + bookHandlers[2]: 16,
	})
	wantPasses(t, map[string]int{
		bookHandlers[0]: 18,
		"--only gap,late-join " + bookHandlers[0] + " lazy":                                    2,
		"--only gap,late-join --book --feed nyse-pillar -- HANDLER nyse-pillar book replay":    2,
		"--only gap --timeout 2s --against-clean -- HANDLER moldudp64 book {group} {snapshot}": 2,
	})
}

func TestLostMessagesShowInTheFinalBook(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const wrong = `the final book has \d+ shares at Z[A-Z]+ [BS] \d+\.\d{4}, but should have \d+; it is wrong at \d+ level`
	cases := map[string]string{}
	for i, handler := range bookHandlers {
		// The first snapshot must not hide the gap, also if it is requested only after a packet.
		cases[fmt.Sprint("--only clean,gap --timeout 3s --seed ", i+1, " ", handler, " gap")] = `^pass clean.*fail gap: ` + wrong
		cases[fmt.Sprint("--only gap --timeout 3s --seed ", i+4, " ", handler, " gap lazy")] = `^fail gap: ` + wrong
		cases[fmt.Sprint("--only gap --timeout 10s --seed ", i+7, " ", handler, " gap very-lazy")] = `^fail gap: ` + wrong
		cases["--only gap --timeout 3s "+handler+" repeats-last"] = `^fail gap: ` + wrong
		cases["--only gap --timeout 3s "+handler+" skips-next"] = `^fail gap: ` + wrong
	}
	cases["--only clean,gap --book -- HANDLER moldudp64 text"] = `^fail clean: the output has the line "1 12"; want a symbol.*skip gap`
	sideBySide(t, cases, func(t *testing.T, line, want string) { wantText(t, judge(t, t.TempDir(), 1, line), want) })
}

// The handler reads its socket at once, but needs 3 s more, and loses that work at SIGTERM.
func TestSlowBookGetsTheTimeout(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	report := judge(t, t.TempDir(), 0, "--only duplicate --timeout 20s --book -- HANDLER moldudp64 book replay queue {group}")
	wantText(t, report, "^pass duplicate")
}

// The handler has its fault only in the first run.
func TestASporadicWrongBookFails(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const script = `mkdir first && fault=skips-next; exec "$0" HANDLER "$1" book continues $fault`
	for _, feed := range []string{moldcast.DefaultFeed, recovery.Cboe, recovery.NYSE} {
		t.Run(feed, func(t *testing.T) {
			t.Parallel()
			report := judge(t, t.TempDir(), 1, "--only gap --book --feed "+feed+" -- sh -c", script, must(os.Executable()), feed)
			wantText(t, report, `^fail gap: the final book has .*a snapshot \(the feed continues at \d+\).*see --timeout`)
		})
	}
}

func TestCorpusWithoutOpenOrdersCannotJudgeABook(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	Run(t, dir, 0, "import", envtest.Corpus(t)+"/itch50-2019/start-of-day-1000.itch", "--session", "DAY")
	p := startJudge(t, dir, "latest "+bookHandlers[0])
	p.Exit(2)
	if got := p.Stderr.String(); !strings.Contains(got, "has no open order after the messages 1..1000") {
		t.Errorf("the error is %q", got)
	}
}

func TestBooksAreThoseOfTheWholeRecording(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	var day []byte
	for g := itchgen.NewGenerator(30_000, 1); len(day) < 900_000; {
		message, _ := g.Next()
		day = moldcast.AppendMessage(day, message)
	}
	if err := os.WriteFile(dir+"/day.bin", day, 0o644); err != nil {
		t.Fatal(err)
	}
	Run(t, dir, 0, "import", "day.bin", "--session", "DAY")
	const within = noPause + "latest --from-seq 15000 --only clean,gap,late-join "
	wantText(t, judge(t, dir, 0, within+bookHandlers[0]), "^pass clean.*pass gap.*pass late-join")
	wantText(t, judge(t, dir, 1, within+bookHandlers[0]+" replay"), "^fail clean: the final book has")
	judge(t, dir, 2, within+"--book -- true {group} {requests} {first}")
}

func TestBookHandlersPassWithTheCorpus(t *testing.T) {
	t.Parallel()
	corpus := envtest.Corpus(t)
	const some = " --only clean,gap,late-join,second-gap,burst --book -- HANDLER "
	wantPasses(t, map[string]int{
		corpus + "/nasdaq-totalview-2016/nasdaq.pcap" + some + "moldudp64 book": 5,
		corpus + "/../feeds/real/cboe-bzx.pcap.zst" + some + "cboe-pitch book":  5,
	})
}

func TestMissingSnapshotServicesAreExplained(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for line, want := range map[string]string{
		"-- true {snapshot_group}":              "the feed moldudp64 has no such service",
		"--feed nyse-pillar -- true {snapshot}": "the feed nyse-pillar has no such service",
		"--feed cme-mdp3 --book -- true":        "needs single orders",
		"--book --against-clean -- true":        "want only one of them",
	} {
		p := startJudge(t, t.TempDir(), line)
		p.Exit(2)
		if got := p.Stderr.String(); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
