package e2e

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
)

const wireLatency = 50 * time.Microsecond // A time of arrival must not pass as that of the venue.

// writeDatagrams writes a pcap file.
func writeDatagrams(t *testing.T, name string, day []flowtest.Datagram) {
	t.Helper()
	var file bytes.Buffer
	w, err := capfile.NewWriter(&file, capfile.Pcap)
	mustSucceed(t, err)
	for _, d := range day {
		mustSucceed(t, w.Write(moldcast.StampOf(d.Time.Add(wireLatency)), netip.MustParseAddrPort("239.1.1.1:30001"), d.Payload))
	}
	mustSucceed(t, w.Flush())
	writeFile(t, name, file.Bytes())
}

// importDatagrams returns a folder whose archive has one recording of these datagrams.
func importDatagrams(t *testing.T, day []flowtest.Datagram) (dir string) {
	t.Helper()
	dir = t.TempDir()
	writeDatagrams(t, filepath.Join(dir, "day.pcap"), day)
	Run(t, dir, 0, "import", "day.pcap")
	return dir
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// exportedTable returns the cells of each row by the names of their columns.
func exportedTable(t *testing.T, dir string, args ...string) (rows []map[string]string) {
	t.Helper()
	out := Run(t, dir, 0, append([]string{"export", "latest", "-o", "-"}, args...)...)
	lines, err := csv.NewReader(strings.NewReader(out)).ReadAll()
	mustSucceed(t, err)
	for _, line := range lines[1:] {
		row := map[string]string{}
		for i, name := range lines[0] {
			row[name] = line[i]
		}
		rows = append(rows, row)
	}
	return rows
}

// wantTrades compares the table of trades. Only some venues repeat the price and size of a broken one.
func wantTrades(t *testing.T, dir string, want []flowtest.Trade, args ...string) {
	t.Helper()
	var got []flowtest.Trade
	for _, row := range exportedTable(t, dir, append(args, "--what", "trades")...) {
		trade := flowtest.Trade{Symbol: row["symbol"], Kind: row["kind"]}
		trade.Time, _ = time.Parse(time.RFC3339Nano, row["time"]) // The comparison shows each error.
		trade.ID, _ = strconv.ParseUint(row["id"], 10, 64)
		if trade.Kind != "broken" {
			trade.Price, _ = strconv.ParseFloat(row["price"], 64)
			trade.Size, _ = strconv.ParseUint(row["size"], 10, 64)
		}
		got = append(got, trade)
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("%v: trade %d is %+v, want %+v", args, i, got[i], want[i])
			return
		}
	}
	if len(got) != len(want) || len(want) == 0 {
		t.Errorf("%v: %d trades, want %d", args, len(got), len(want))
	}
}

// A shownBook is a result of `book --json`, or a snapshot of /live.
type shownBook struct {
	Symbol, Status, Fault string
	Bids, Asks            []flowtest.Level
}

// listedBooks returns the best prices of all symbols.
func listedBooks(t *testing.T, dir string, args ...string) []shownBook {
	t.Helper()
	return Decoded[[]shownBook](t, Run(t, dir, 0, append([]string{"book", "latest", "--json"}, args...)...))
}

// shownBooks returns all levels of the listed books.
func shownBooks(t *testing.T, dir string, args ...string) (books []shownBook) {
	t.Helper()
	for _, listed := range listedBooks(t, dir, args...) {
		out := Run(t, dir, 0, append([]string{"book", "latest", "--json", "--depth", "0", "--symbol", listed.Symbol}, args...)...)
		b := Decoded[shownBook](t, out)
		if b.Status != listed.Status || !slices.Equal(best(b.Bids), listed.Bids) || !slices.Equal(best(b.Asks), listed.Asks) {
			t.Errorf("%v: the list has %+v, but the book is %+v", args, listed, b)
		}
		books = append(books, b)
	}
	return books
}

func best(levels []flowtest.Level) []flowtest.Level { return levels[:min(len(levels), 1)] }

func (b shownBook) wantLevels(t *testing.T, m *flowtest.Market) {
	t.Helper()
	bids, asks := m.Levels(b.Symbol, 'B'), m.Levels(b.Symbol, 'S')
	if !slices.Equal(b.Bids, bids) || !slices.Equal(b.Asks, asks) {
		t.Errorf("%s has\n%v %v, want\n%v %v", b.Symbol, b.Bids, b.Asks, bids, asks)
	}
}

// wantSoundBooks compares the levels and the statuses of some symbols.
func wantSoundBooks(t *testing.T, books []shownBook, m *flowtest.Market, symbols ...string) {
	t.Helper()
	var shown []string
	for _, b := range books {
		shown = append(shown, b.Symbol)
		b.wantLevels(t, m)
		if want := map[bool]string{false: "ok", true: "halted"}[m.Halted[b.Symbol]]; b.Status != want {
			t.Errorf("%s is %s (%s), want %s", b.Symbol, b.Status, b.Fault, want)
		}
	}
	if slices.Sort(shown); !slices.Equal(shown, symbols) {
		t.Errorf("the books are those of %v, want %v", shown, symbols)
	}
}

func generatedFlow() []flowtest.Event {
	return flowtest.Generate(envtest.Rand(60, 1), time.Date(2026, 3, 10, 9, 59, 50, 0, flowtest.NewYork), 2000)
}

func tradesWhere(trades []flowtest.Trade, keep func(flowtest.Trade) bool) []flowtest.Trade {
	return slices.DeleteFunc(slices.Clone(trades), func(trade flowtest.Trade) bool { return !keep(trade) })
}

// forEachVenue runs a test with the datagrams of one flow. The last one is that of the last event.
func forEachVenue(t *testing.T, test func(*testing.T, []flowtest.Event, []flowtest.Datagram)) {
	t.Parallel()
	events := generatedFlow()
	for name, newVenue := range flowtest.Venues {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, events, flowtest.Encode(newVenue(), events))
		})
	}
}

func TestOneFlowGivesTheSameBooksAndTradesAtEachVenue(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		dir, market := importDatagrams(t, day), flowtest.MarketOf(events)
		wantTrades(t, dir, market.Trades)
		wantSoundBooks(t, shownBooks(t, dir), market, flowtest.Symbols...)
	})
}

func TestPartsOfOneFlowAreTheSameAtEachVenue(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		dir, all := importDatagrams(t, day), flowtest.MarketOf(events).Trades
		cleared := slices.IndexFunc(events, func(e flowtest.Event) bool { return e.Kind == flowtest.Clear })
		halted := slices.IndexFunc(events, func(e flowtest.Event) bool { return e.Kind == flowtest.Halt })
		for _, i := range []int{cleared, max(halted, 100)} {
			for applied, at := range map[int]time.Time{i: events[i].Time.Add(-1), i + 1: events[i].Time} {
				books := shownBooks(t, dir, "--at", at.Format(time.RFC3339Nano))
				wantSoundBooks(t, books, flowtest.MarketOf(events[:applied]), flowtest.Symbols...)
			}
		}
		const middle = 1000
		since, first := events[middle].Time, day[len(day)-len(events)+middle].First
		later := tradesWhere(all, func(trade flowtest.Trade) bool { return !trade.Time.Before(since) })
		wantTrades(t, dir, later, "--from-time", since.Format(time.RFC3339Nano))
		wantTrades(t, dir, later, "--from-seq", fmt.Sprint(first))
		for _, symbol := range flowtest.Symbols {
			isOwn := func(trade flowtest.Trade) bool { return trade.Symbol == symbol }
			wantTrades(t, dir, tradesWhere(all, isOwn), "--symbol", symbol)
			wantTrades(t, dir, tradesWhere(later, isOwn), "--symbol", symbol, "--from-seq", fmt.Sprint(first))
		}
	})
}

func TestLostPacketDegradesTheBooksOfEachVenue(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		const lost, before = 1500, 1200 // At IEX, a hole also degrades the two seconds before it.
		at := len(day) - len(events) + lost
		dir := importDatagrams(t, slices.Delete(day, at, at+1))
		books := listedBooks(t, dir)
		isSound := func(b shownBook) bool { return b.Status != "degraded" }
		var named []string
		for _, b := range books {
			if b.Symbol != "#?" { // At Cboe, that book takes the messages about a lost order.
				named = append(named, b.Symbol)
			}
		}
		if slices.Sort(named); !slices.Equal(named, flowtest.Symbols) || slices.ContainsFunc(books, isSound) {
			t.Errorf("the books after a loss are %+v, want all degraded", books)
		}
		books = shownBooks(t, dir, "--at", events[before].Time.Format(time.RFC3339Nano))
		wantSoundBooks(t, books, flowtest.MarketOf(events[:before+1]), flowtest.Symbols...)
		Run(t, dir, 1, "export", "latest", "--what", "trades", "-o", "trades.csv")
	})
}

// pillarFlow returns a day of NYSE, and the offsets of a packet's flag and of its first type.
func pillarFlow() (day []flowtest.Datagram, flagAt, typeAt int) {
	return flowtest.Encode(flowtest.Venues["Pillar"](), generatedFlow()[:400]), 2, 18
}

func TestMessageOneOfAFailoverStartsNoDay(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	day, flagAt, _ := pillarFlow()
	day[0].Payload[flagAt] = 10
	books := listedBooks(t, importDatagrams(t, day[:len(day)-300]))
	if len(books) == 0 || slices.ContainsFunc(books, func(b shownBook) bool { return !strings.Contains(b.Fault, "restart") }) {
		t.Errorf("the books are %+v, want all degraded by the restart", books)
	}
}

// NYSE's feed of best prices begins a day with the same messages as the Integrated Feed.
func TestAnotherFeedOfNYSEHasNoBooks(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	day, _, typeAt := pillarFlow()
	const quote = 140
	for _, d := range day[len(day)-250:] {
		d.Payload[typeAt] = quote
	}
	Run(t, importDatagrams(t, day), 1, "book", "latest")
}

func TestLiveBooksOfEachVenue(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		server := Start(t, importDatagrams(t, day), "retransmit", "--http", "127.0.0.1:0")
		address := fmt.Sprintf("ws://%s/live?symbols=%s", server.Event("ready")["http"], strings.Join(flowtest.Symbols, ","))
		client, _, err := websocket.DefaultDialer.Dial(address, nil)
		mustSucceed(t, err)
		defer client.Close()
		mustSucceed(t, client.SetReadDeadline(time.Now().Add(Hang)))
		var books []shownBook
		for len(books) < len(flowtest.Symbols) { // The first update of a symbol is its snapshot.
			var frame struct{ Books []shownBook }
			mustSucceed(t, client.ReadJSON(&frame))
			books = append(books, frame.Books...)
		}
		wantSoundBooks(t, books, flowtest.MarketOf(events), flowtest.Symbols...)
	})
}

// pitchEvents decodes the messages of one day of PITCH, with the offsets of the specification.
func pitchEvents(t *testing.T, messages [][]byte, midnight time.Time) (events []flowtest.Event) {
	var second time.Time
	for _, m := range messages {
		number := func(offset, width int) uint64 {
			return binary.LittleEndian.Uint64(append(slices.Clone(m[offset:offset+width]), make([]byte, 8)...))
		}
		text := func(offset, width int) string { return strings.TrimSpace(string(m[offset : offset+width])) }
		var e flowtest.Event
		switch m[1] {
		case 0x20:
			second = midnight.Add(time.Duration(number(2, 4)) * time.Second)
			continue
		case 0x21, 0x2A:
			e = flowtest.Event{Side: m[14], Size: number(15, 4), Symbol: text(19, 6), Price: number(25, 8)}
		case 0x22, 0x2B:
			e = flowtest.Event{Side: m[14], Size: number(15, 2), Symbol: text(17, 6), Price: 100 * number(23, 2)}
		case 0x2F:
			e = flowtest.Event{Side: m[14], Size: number(15, 4), Symbol: text(19, 8), Price: number(27, 8)}
		case 0x23:
			e = flowtest.Event{Kind: flowtest.Execute, Size: number(14, 4), Trade: number(18, 8)}
		case 0x24:
			e = flowtest.Event{Kind: flowtest.ExecuteAt, Size: number(14, 4), Remaining: number(18, 4), Trade: number(22, 8), Price: number(30, 8)}
		case 0x26:
			e = flowtest.Event{Kind: flowtest.Cancel, Size: number(14, 2)}
		case 0x27:
			e = flowtest.Event{Kind: flowtest.Modify, Size: number(14, 4), Price: number(18, 8)}
		case 0x28:
			e = flowtest.Event{Kind: flowtest.Modify, Size: number(14, 2), Price: 100 * number(16, 2)}
		case 0x29:
			e.Kind = flowtest.Delete
		default:
			t.Fatalf("the capture has the type %02X", m[1])
		}
		e.ID = number(6, 8)
		if m[1] == 0x2A || m[1] == 0x2B {
			e.Kind = flowtest.Hidden
			e.Trade = number(map[byte]int{0x2A: 33, 0x2B: 25}[m[1]], 8)
		}
		e.Time = second.Add(time.Duration(number(2, 4))).UTC()
		events = append(events, e)
	}
	return events
}

// storedMessages returns the messages of the latest recording, without any decoding.
func storedMessages(t *testing.T, dir string, args ...string) (messages [][]byte) {
	t.Helper()
	for file := bytes.NewReader(Exported(t, dir, "latest", args...)); file.Len() > 0; {
		var size uint16
		mustSucceed(t, binary.Read(file, binary.BigEndian, &size))
		message := make([]byte, size)
		_, err := io.ReadFull(file, message)
		mustSucceed(t, err)
		messages = append(messages, message)
	}
	return messages
}

func TestCorpusOfCboeEqualsANaiveBuilder(t *testing.T) {
	file := filepath.Join(envtest.Corpus(t), "../feeds/real/cboe-bzx.pcap.zst")
	t.Parallel()
	dir := t.TempDir()
	Run(t, dir, 0, "import", file, "--channel", "bzx")
	events := pitchEvents(t, storedMessages(t, dir), time.Date(2014, 7, 24, 0, 0, 0, 0, flowtest.NewYork))
	market := flowtest.MarketOf(events)
	for i, trade := range market.Trades {
		id := fmt.Sprintf("%09s", strconv.FormatUint(trade.ID, 36))
		market.Trades[i].Kind = cmp.Or(map[byte]string{'c': "auction", 'm': "auction", 'p': "auction", 'r': "routed"}[id[0]], trade.Kind)
	}
	wantTrades(t, dir, market.Trades)
	nameless := len(tradesWhere(market.Trades, func(trade flowtest.Trade) bool { return trade.Symbol == "#?" }))
	_, notes, _ := outputs(t, dir, "export", "latest", "--what", "bars", "--symbol", "AAPL", "-o", "-")
	if !strings.Contains(notes, fmt.Sprintf("the symbol of %d trades is unknown", nameless)) {
		t.Errorf("a table of one symbol may lack %d trades, but it says: %s", nameless, notes)
	}
	unseen := map[string]bool{}
	for _, order := range market.Orders {
		unseen[order.Symbol] = true
	}
	// One server is much faster than a command for each symbol.
	server := Start(t, dir, "retransmit", "--http", "127.0.0.1:0").Event("ready")["http"].(string)
	for _, listed := range listedBooks(t, dir) {
		_, answer := MustGet(t, server, "/book?recording=bzx.1/140724.1&depth=0&symbol="+url.QueryEscape(listed.Symbol))
		text, err := json.Marshal(answer)
		mustSucceed(t, err)
		b := Decoded[shownBook](t, string(text))
		delete(unseen, b.Symbol)
		b.wantLevels(t, market)
		isCrossed := len(b.Bids) > 0 && len(b.Asks) > 0 && b.Bids[0].Price >= b.Asks[0].Price
		if isCrossed || b.Status != "degraded" {
			t.Errorf("%s is %s with %v %v; want a degraded book of a late join, and no crossed one", b.Symbol, b.Status, b.Bids, b.Asks)
		}
	}
	if len(unseen) > 0 || len(market.Orders) == 0 {
		t.Errorf("these symbols have no book: %v", slices.Sorted(maps.Keys(unseen)))
	}
}

// someEvents returns events of one symbol, of which each has the ID, the size and the trade n.
func someEvents(from time.Time, kind flowtest.Kind, numbers ...uint64) (events []flowtest.Event) {
	for i, n := range numbers {
		at := from.Add(time.Duration(i) * 300 * time.Millisecond)
		events = append(events, flowtest.Event{Kind: kind, Time: at, Symbol: flowtest.Symbols[0], ID: n, Trade: n, Size: n, Side: 'B', Price: 10_000})
	}
	return events
}

func TestBarsLeaveOutWhatALaterTakeBreaks(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	open := time.Date(2026, 3, 10, 15, 0, 0, 0, time.UTC)
	for _, name := range []string{"Pillar", "PITCH"} {
		take := func(after time.Duration, traded []uint64, broken ...uint64) []flowtest.Datagram {
			from := open.Add(after)
			events := append(someEvents(from, flowtest.Hidden, traded...), someEvents(from.Add(time.Minute), flowtest.Break, broken...)...)
			return flowtest.Encode(flowtest.Venues[name](), events)
		}
		// The second take uses the IDs 2 and 4 again, so their breaks do not concern the first.
		dir := importDatagrams(t, slices.Concat(
			take(0, []uint64{1, 2, 4, 8, 16}), take(time.Hour, []uint64{2, 4}, 1, 2), take(2*time.Hour, []uint64{32, 64}, 4, 8)))
		bars := Run(t, dir, 0, "export", "2026-03-10", "--what", "bars", "--symbol", flowtest.Symbols[0], "-o", "-")
		if got := csvCells(bars, 6, 7); !slices.Equal(got, []string{"22", "96"}) {
			t.Errorf("%s has the volumes %v", name, got)
		}
	}
}

func TestALaggingLineMisdatesNoTradeAfterALostTimeMessage(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	events := someEvents(time.Date(2026, 3, 10, 15, 0, 0, 0, time.UTC), flowtest.Hidden, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10)
	const lost = 4 // It begins a second.
	hasTime := func(cell string, e flowtest.Event) bool {
		return Decoded[time.Time](t, strconv.Quote(cell)).Equal(e.Time)
	}
	for _, lag := range []time.Duration{3 * time.Second, -time.Second} { // The fast line fails, or returns.
		day := flowtest.Encode(flowtest.Venues["PITCH"](), events)
		for i := lost; i < len(day); i++ {
			day[i].Time = day[i].Time.Add(lag)
		}
		dir := importDatagrams(t, slices.Delete(day, lost, lost+1))
		got := csvCells(Run(t, dir, 0, "export", "latest", "--what", "trades", "--allow-holes", "-o", "-"), 1, 2)
		if !slices.EqualFunc(got, slices.Concat(events[:lost], events[lost+1:]), hasTime) {
			t.Errorf("with a lag of %v, the trades have the times %v", lag, got)
		}
	}
}

func TestANYSEBookIsDegradedUntilTheLastOrderOfItsRefresh(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	var events []flowtest.Event
	for i, kind := range []flowtest.Kind{flowtest.Add, flowtest.Clear, flowtest.Resume, flowtest.Refresh, flowtest.Refresh, flowtest.Add} {
		events = append(events, someEvents(time.Date(2026, 3, 10, 15, 0, 0, i, time.UTC), kind, uint64(i+1))...)
		events[i].Symbol = flowtest.Symbols[len(flowtest.Symbols)-1] // It is cleared last.
	}
	dir := importDatagrams(t, flowtest.Encode(flowtest.Venues["Pillar"](), events))
	got := csvCells(Run(t, dir, 0, "export", "latest", "--what", "quotes", "-o", "-"), 5, 9)
	if want := strings.Fields("1,,0,ok 0,,0,degraded 4,,0,degraded 9,,0,ok 15,,0,ok"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
