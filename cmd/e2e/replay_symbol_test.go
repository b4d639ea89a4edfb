package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// viewsOf returns the recordings of an archive, oldest first.
func viewsOf(t *testing.T, archive string) []*store.View {
	t.Helper()
	a, err := store.Open(archive, store.Options{})
	mustSucceed(t, err)
	t.Cleanup(func() { a.Close() })
	all, err := a.Load(store.Query{})
	mustSucceed(t, err)
	return slices.SortedFunc(slices.Values(all.Views), func(a, b *store.View) int { return a.Info().FirstTime.Compare(*b.Info().FirstTime) })
}

// A bookHistory has the states of some books after each message that concerns them.
type bookHistory struct {
	states, trades []string
	orders         []uint64 // those that are open at the end, in time priority
	symbols        int      // that have a book
}

// historyOf describes the books of some symbols from a message on. It leaves out their status unless isWhole is set.
func historyOf(t *testing.T, v *store.View, from moldcast.Seq, symbols []string, isWhole bool) (h bookHistory) {
	t.Helper()
	rec, err := books.Open(v)
	mustSucceed(t, err)
	r := rec.Reader(books.Start{Seq: 1})
	hasTraded := map[uint64]bool{}
	note := func(e *book.Event) {
		if r.Seq() < from || e.Book == nil || !slices.Contains(symbols, e.Book.Symbol) {
			return
		}
		if e.Trade != nil && e.Trade.IsAmendment() && !hasTraded[e.Trade.ID] && v.Feed().Name == feed.CboeName {
			return // Cboe's message has only the ID of an earlier trade, so a fixture leaves it out.
		}
		state := fmt.Sprint(e.Book.Symbol, e.Book.Top(book.Bid, 1000), e.Book.Top(book.Ask, 1000))
		if isWhole {
			state += fmt.Sprint(e.Book.Status(), e.Book.Time)
		}
		h.states = append(h.states, state)
		if trade := e.Trade; trade != nil {
			hasTraded[trade.ID] = true
			h.trades = append(h.trades, fmt.Sprint(trade.Symbol, trade.ID, trade.Price, trade.Size))
		}
	}
	for _, err := r.Peek(); err != io.EOF; _, err = r.Peek() {
		mustSucceed(t, err)
		r.Apply(note)
	}
	image := r.Books.Image(r.Seq(), 0)
	for _, o := range image.Orders {
		if slices.Contains(symbols, image.Symbols[o.Symbol].Name) {
			h.orders = append(h.orders, o.ID)
		}
	}
	h.symbols = len(image.Symbols)
	return h
}

// checkFixture exports the fixture of the only recording in dir, and compares its books with those of the whole recording.
// It returns the file. A recording that is not whole needs --allow-holes.
func checkFixture(t *testing.T, dir string, from moldcast.Seq, symbols []string, isWhole bool) (file string) {
	t.Helper()
	name := fmt.Sprint("from", from)
	args := []string{"export", "latest", "--symbol", strings.ToLower(strings.Join(symbols, ",")), "--from-seq", fmt.Sprint(from), "-o", name + ".pcap"}
	if !isWhole {
		Run(t, dir, 1, args...)
		args = append(args, "--allow-holes")
	}
	Run(t, dir, 0, args...)
	Run(t, dir, 0, "import", name+".pcap", "--archive", name)
	source, cut := viewsOf(t, filepath.Join(dir, "archive"))[0], viewsOf(t, filepath.Join(dir, name))[0]
	if info := cut.Info(); info.Verdict != store.Intact || info.Missing+info.NeverRecorded > 0 || !info.IsFixture {
		t.Errorf("the fixture is %+v", info)
	}
	if hasNames := !feed.IsDated(source.Feed()); hasNames == (cut.Ref().Session == source.Ref().Session) {
		t.Errorf("the fixture of %v is %v", source.Ref(), cut.Ref())
	}
	want, got := historyOf(t, source, from, symbols, isWhole), historyOf(t, cut, 1, symbols, isWhole)
	opening := len(got.states) - len(want.states)
	if hasSkipped := from > source.Extent().First; opening < 0 || opening > 0 && !hasSkipped || len(want.states) == 0 {
		t.Fatalf("from %d: the books have %d states, want %d", from, len(got.states), len(want.states))
	}
	for i, state := range want.states {
		if got.states[opening+i] != state {
			t.Fatalf("from %d: state %d is\n%s, want\n%s", from, i, got.states[opening+i], state)
		}
	}
	if !slices.Equal(got.trades, want.trades) || !slices.Equal(got.orders, want.orders) || got.symbols != len(symbols) {
		t.Errorf("from %d: %d trades, %d open orders and %d books; want %d, %d and %d, in the same order",
			from, len(got.trades), len(got.orders), got.symbols, len(want.trades), len(want.orders), len(symbols))
	}
	file = filepath.Join(dir, name+".pcap")
	wantSteadyHeaders(t, file, source.Feed())
	return file
}

// wantSteadyHeaders checks what a handler checks besides the sequence numbers: IEX's stream offsets, the numbers of each symbol
// at NYSE, and that heartbeats fill each silence.
func wantSteadyHeaders(t *testing.T, pcap string, f moldcast.Feed) {
	t.Helper()
	file, err := os.Open(pcap)
	mustSucceed(t, err)
	defer file.Close()
	reader, err := capfile.NewReader(file, dissect.Options{})
	mustSucceed(t, err)
	defer reader.Close()
	framing, _ := feed.Of(f)
	var p feed.Packet
	var offset uint64
	var last moldcast.Stamp
	numbers := map[uint32]uint32{}
	le := binary.LittleEndian
	for d, err := reader.Next(); err != io.EOF; d, err = reader.Next() {
		mustSucceed(t, err)
		mustSucceed(t, framing.Parse(d.Payload, &p))
		if silence := time.Duration(d.Stamp - last); last != 0 && silence > time.Second && f.Name != moldcast.DefaultFeed {
			t.Fatalf("frame %d follows a silence of %v", d.Frame, silence)
		}
		last = d.Stamp
		if f.Name == feed.IEXName && le.Uint64(d.Payload[16:]) != offset {
			t.Fatalf("frame %d has the offset %d, want %d", d.Frame, le.Uint64(d.Payload[16:]), offset)
		}
		offset += uint64(len(p.Msgs.Framed()))
		for rest := p.Msgs; f.Name == feed.NYSEName && rest.Len() > 0; {
			m := rest.Next()
			at := map[bool]int{true: 8, false: 12}[m[2] >= 100] // of the symbol index, which its number follows
			if m[2] >= 34 {
				symbol := le.Uint32(m[at:])
				numbers[symbol]++
				if got := le.Uint32(m[at+4:]); got != numbers[symbol] {
					t.Fatalf("frame %d has number %d of symbol %d, want %d", d.Frame, got, symbol, numbers[symbol])
				}
			} else if m[2] == 32 { // Symbol Clear has the next number.
				numbers[le.Uint32(m[at:])] = le.Uint32(m[at+4:]) - 1
			}
		}
	}
}

var fixtureSymbols = []string{"ZAA", "ZLONGER"}

func TestAFixtureHasTheBooksOfTheWholeDay(t *testing.T) {
	forEachVenue(t, func(t *testing.T, _ []flowtest.Event, day []flowtest.Datagram) {
		dir := importDatagrams(t, day)
		const isWhole = true
		for _, d := range []int{0, len(day) / 8, len(day) * 3 / 4} { // All orders are cleared after a quarter.
			checkFixture(t, dir, moldcast.Seq(day[d].First), fixtureSymbols, isWhole)
		}
	})
}

func TestCorpusFixturesHaveTheBooksOfTheWholeFile(t *testing.T) {
	corpus := envtest.Corpus(t)
	t.Parallel()
	for file, c := range map[string]struct {
		symbols []string
		isWhole bool
	}{
		"real/01302020.aapl.itch.zst": {[]string{"AAPL"}, false},
		"real/cboe-bzx.pcap.zst":      {[]string{"A", "AAPL"}, false},
		"iex-2026/deep.pcap.zst":      {[]string{"AAPL", "SPY"}, true},
		"iex-2026/tops.pcap.zst":      {[]string{"AAPL", "SPY"}, true},
	} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			Run(t, dir, 0, "import", filepath.Join(corpus, "../feeds", file))
			all := viewsOf(t, filepath.Join(dir, "archive"))[0].Extent()
			checkFixture(t, dir, all.First, c.symbols, c.isWhole)
			checkFixture(t, dir, all.First+moldcast.Seq(all.Len()*2/3), c.symbols, c.isWhole)
		})
	}
}

func TestWiresharkReadsAFixture(t *testing.T) {
	envtest.LongOnly(t)
	if _, err := exec.LookPath("tshark"); err != nil {
		t.Skip(err)
	}
	t.Parallel()
	dir := importDatagrams(t, flowtest.Encode(flowtest.Venues["ITCH"](), generatedFlow()))
	const isWhole = true
	file := checkFixture(t, dir, 1000, fixtureSymbols, isWhole)
	out, err := exec.Command("tshark", "-r", file, "-d", "udp.port==30001,moldudp64", "-o", "udp.check_checksum:TRUE",
		"-Y", "udp.checksum.status == 1 and not _ws.malformed", "-T", "fields", "-e", "moldudp64.msgseq").Output()
	mustSucceed(t, err)
	numbers := strings.Fields(strings.ReplaceAll(string(out), ",", " "))
	if want := viewsOf(t, filepath.Join(dir, "from1000"))[0].Extent().Len(); uint64(len(numbers)) != want || numbers[want-1] != fmt.Sprint(want) {
		t.Errorf("tshark has read %d messages, want %d", len(numbers), want)
	}
}

// The fixture has all symbols, so each of its messages equals the lost one with that number.
func TestAFixtureNeverPassesForTheVenuesFeed(t *testing.T) {
	t.Parallel()
	const endOfSession = "\x0e\x00\x01\x01....\x06\x2d\x00\x00\x00\x00"
	day := flowtest.Encode(flowtest.Venues["PITCH"](), generatedFlow()[:200])
	last := day[len(day)-1]
	end := flowtest.Datagram{Time: last.Time, Payload: []byte(endOfSession)}
	binary.LittleEndian.PutUint32(end.Payload[4:], uint32(last.First)+uint32(last.Payload[2]))
	day = append(day, end)
	dir := importDatagrams(t, day)
	all := strings.Join(flowtest.Symbols, ",")
	Run(t, dir, 0, "export", "latest", "--symbol", all, "-o", "fixture.pcap")
	Run(t, dir, 0, "export", "fixture.pcap", "-o", "again.pcapng")
	for args, want := range map[string]string{"day.pcap": "complete", "fixture.pcap": "intact", "again.pcapng": "intact", "fixture.pcap/2026-03-10": "intact"} {
		if got := Decoded[map[string]any](t, Run(t, dir, 0, "verify", args, "--json"))["verdict"]; got != want {
			t.Errorf("%s is %v, want %s", args, got, want)
		}
	}
	Run(t, dir, 1, "export", "latest", "--symbol", all, "-o", "unmarked.bin")
	Run(t, dir, 1, "export", "latest", "--symbol", "ZAA,TYPO", "-o", "partial.pcap")

	// Imported fixtures neither conflict with each other, nor become a part of the venue's day.
	day1 := Exported(t, dir, "2026-03-10")
	for _, symbol := range fixtureSymbols {
		Run(t, dir, 0, "export", "2026-03-10", "--symbol", symbol, "-o", symbol+".pcap")
		Run(t, dir, 0, "import", symbol+".pcap")
	}
	if !bytes.Equal(Exported(t, dir, "2026-03-10"), day1) {
		t.Error("the date has other messages since the import of its fixtures")
	}

	writeDatagrams(t, filepath.Join(dir, "holed.pcap"), slices.Delete(day, 100, 110))
	Run(t, dir, 2, "import", "holed.pcap", "fixture.pcap", "--archive", "holed")
	Run(t, dir, 0, "import", "holed.pcap", "--archive", "holed", "--channel", "pitch")
	Run(t, dir, 1, "export", "latest", "--archive", "holed", "--symbol", "ZAA", "-o", "hidden.pcap")
	Run(t, dir, 0, "import", "fixture.pcap", "--archive", "holed", "--channel", "pitch")
	Run(t, dir, 1, "verify", "pitch/latest", "--archive", "holed")
}

func TestSnapshotsHaveTheNumbersOfAFixture(t *testing.T) {
	envtest.LongOnly(t)
	forEachSnapshotService(t, func(t *testing.T, d snapshotDay) {
		selection := " latest --symbol ZAA,ZLONGER --from-seq 1000"
		mustSucceed(t, os.Mkdir(filepath.Join(d.dir, "fixture"), 0o755))
		Run(t, d.dir, 0, strings.Fields("export"+selection+" -o fixture/day.pcap")...)
		Run(t, filepath.Join(d.dir, "fixture"), 0, "import", "day.pcap")
		d.messages = storedMessages(t, filepath.Join(d.dir, "fixture"), "--allow-holes")
		d.session = ""
		ready := d.serve("replay"+selection+" --set paused=true --http 127.0.0.1:0 --group "+newGroup(t, 11), "--retransmit-listen")
		(&driven{t: t, http: ready["http"].(string)}).post("step?packets=100")
		if next := d.join(ready); next <= 100 {
			t.Errorf("after 100 packets, the snapshot lacks message %d", next)
		}
	})
}
