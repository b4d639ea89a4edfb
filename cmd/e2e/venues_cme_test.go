package e2e

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/replay/moment"
)

var cmeOpen = time.Date(2026, 3, 10, 15, 0, 0, 0, time.UTC)

// The prices of this instrument lie around 0.
const spread, spreadSymbol = 2, "CL:BF H7-J7-K7"

func importCME(t *testing.T, dir, channel string, packets [][]byte, flags ...string) {
	var day []flowtest.Datagram
	for _, p := range packets {
		day = append(day, flowtest.Datagram{Time: mdptest.Sent(p), Payload: p})
	}
	writeDatagrams(t, filepath.Join(dir, channel+".pcap"), day)
	writeFile(t, filepath.Join(dir, "cme.xml"), mdptest.Schema)
	Run(t, dir, 0, append([]string{"import", channel + ".pcap", "--channel", channel}, flags...)...)
}

// cmeArchive has the channel es, whose definitions are only in another recording.
func cmeArchive(t *testing.T) (dir string, venue *mdptest.Venue) {
	dir = t.TempDir()
	venue = mdptest.NewVenue(envtest.Rand(8, 4), cmeOpen)
	venue.Run(1000)
	importCME(t, dir, "es", venue.Packets, "--schema", "cme.xml")
	importCME(t, dir, "definitions", slices.Concat(mdptest.DefinitionLoop(cmeOpen), mdptest.DefinitionLoop(cmeOpen.Add(time.Second))))
	return dir, venue
}

// cmeCells returns the price and the size of the best level.
func cmeCells(instrument int, levels ...mdptest.Level) string {
	if len(levels) == 0 {
		return ",0"
	}
	price := float64(levels[0].Price/mdptest.Instruments[instrument].Divisor) / 1e9
	return fmt.Sprint(strconv.FormatFloat(price, 'f', -1, 64), ",", levels[0].Size)
}

func csvCells(table string, from, to int) (rows []string) {
	for line := range strings.Lines(table) {
		rows = append(rows, strings.Join(strings.Split(strings.TrimSpace(line), ",")[from:to], ","))
	}
	return rows[1:]
}

func TestTheTablesOfCMEHaveEachTradeAndOnlyQuotesThatExisted(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, venue := cmeArchive(t)
	for i, instrument := range mdptest.Instruments {
		var trades []string
		quotes := []string{",0,,0,ok"}
		for _, e := range venue.Events {
			quotes = append(quotes, cmeCells(i, e.Books[i][0]...)+","+cmeCells(i, e.Books[i][1]...)+",ok")
			for _, trade := range e.Trades {
				if trade.Instrument == i {
					trades = append(trades, cmeCells(i, trade.Level))
				}
			}
		}
		table := func(what string) string {
			return Run(t, dir, 0, "export", "es", "--what", what, "--symbol", instrument.Symbol, "-o", "-")
		}
		if got := csvCells(table("trades"), 4, 6); !slices.Equal(got, trades) {
			t.Errorf("%s has the trades %v, want %v", instrument.Symbol, got, trades)
		}
		if got, want := csvCells(table("quotes"), 4, 9), slices.Compact(quotes)[1:]; !slices.Equal(got, want) {
			t.Errorf("%s has the quotes %v, want %v", instrument.Symbol, got, want)
		}
		if got := csvCells(table("bars"), 8, 9); !slices.Equal(got, []string{fmt.Sprint(len(trades))}) {
			t.Errorf("the bars of %s count %v of %d trades", instrument.Symbol, got, len(trades))
		}
	}
}

func TestACancelledTradeOfCMEIsInNoBar(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, venue := t.TempDir(), mdptest.NewVenue(envtest.Rand(8, 4), cmeOpen)
	var trades []mdptest.Trade
	for len(trades) < 5 {
		venue.Run(1)
		trades = append(trades, venue.Events[len(venue.Events)-1].Trades...)
	}
	venue.Cancel(trades[len(trades)-1])
	importCME(t, dir, "es", venue.Packets, "--schema", "cme.xml")
	standing := 0
	for _, count := range csvCells(Run(t, dir, 0, "export", "es", "--what", "bars", "-o", "-"), 8, 9) {
		standing += Decoded[int](t, count)
	}
	if standing != len(trades)-1 {
		t.Errorf("the bars count %d of %d trades", standing, len(trades))
	}
}

func TestBookMomentAndLiveShowTheSameCMEBook(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, venue := cmeArchive(t)
	want := []book.Level{}
	for _, l := range venue.Events[len(venue.Events)-1].Books[spread][0] {
		want = append(want, book.Level{Price: book.Price(l.Price / 100), Size: uint64(l.Size)})
	}
	look := Decoded[books.Look](t, Run(t, dir, 0, "book", "es", "--symbol", "103", "--json"))
	if look.Symbol != spreadSymbol || look.Status != book.OK || !slices.Equal(look.Bids, want) {
		t.Errorf("book: got %+v, want %v", look, want)
	}

	m := Decoded[moment.Moment](t, Run(t, dir, 0, "show", "es", "--symbol", spreadSymbol, "--at", venue.Now.Format(time.RFC3339), "--json"))
	tradesAtZero := slices.ContainsFunc(m.Prices, func(p moment.Point) bool { return p.Trades.Low == 0 })
	listsEntries := slices.ContainsFunc(m.Messages, func(m moment.Message) bool { return strings.Contains(m.Text, "SecurityID=103") })
	if !slices.Equal(m.Books.After.Bids, want) || !tradesAtZero || !listsEntries || m.Prices[0].Bid.Last != book.NoPrice {
		t.Errorf("show: got %+v with %+v, want %v", m.Books.After, m.Messages, want)
	}

	server := Start(t, dir, "retransmit", "--http", "127.0.0.1:0")
	address := fmt.Sprintf("ws://%s/live?channel=es&symbols=CL:BF+H7-J7-K7", server.Event("ready")["http"])
	client, _, err := websocket.DefaultDialer.Dial(address, nil)
	mustSucceed(t, err)
	defer client.Close()
	mustSucceed(t, client.SetReadDeadline(time.Now().Add(Hang)))
	var frame live.Frame
	for len(frame.Books) == 0 {
		mustSucceed(t, client.ReadJSON(&frame))
	}
	if !slices.EqualFunc(frame.Books[0].Bids, want, func(c live.Change, l book.Level) bool { return c.Level == l }) {
		t.Errorf("live: got %+v, want %v", frame, want)
	}
}

func TestCMEBooksSayWhatTheyLack(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, venue := t.TempDir(), mdptest.NewVenue(envtest.Rand(8, 4), cmeOpen)
	venue.Run(90)
	importCME(t, dir, "es", venue.Packets[100:])
	for args, want := range map[string]string{
		"book es":                  "schema 1 version 13 with --schema FILE",
		"book es --schema cme.xml": "the depth 10 is assumed",
		"export es --schema cme.xml --what quotes -o -":           "the depth 10 is assumed",
		"export es --schema cme.xml --what orders -o -":           "no single orders",
		"book es --schema cme.xml --symbol 101 --market-depth 10": "some levels are unknown, because the messages 1..100 are lost",
	} {
		stdout, stderr, _ := outputs(t, dir, strings.Fields(args)...)
		if !strings.Contains(stdout+stderr, want) || strings.Contains(stderr, "assumed") != strings.Contains(want, "assumed") {
			t.Errorf("%s: want %q in\n%s%s", args, want, stdout, stderr)
		}
	}
	for flags, want := range map[string]string{"": "real books need the venue's schema", "--schema cme.xml": "with_unknown_levels"} {
		p := Start(t, dir, strings.Fields("replay es --group 127.0.0.1:9 --linger 1h --interface lo "+flags+" --snapshot-group "+newGroup(t, 12))...)
		envtest.Eventually(t, want, func() bool { return strings.Contains(p.Stderr.String(), want) })
	}
}

// firstRound returns the packets of a loop until its numbers begin again.
func firstRound(next func() []byte) (round [][]byte) {
	for p := next(); int(binary.LittleEndian.Uint32(p)) == len(round)+1; p = next() {
		round = append(round, p)
	}
	return round
}

func TestAHandlerJoinsCMEByTheLoops(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, venue := cmeArchive(t)
	want := mdptest.NewHandler(slices.Concat(mdptest.DefinitionLoop(cmeOpen), venue.Packets)...)
	for _, command := range []string{
		"replay es --group 127.0.0.1:9 --from-seq 1000 --set paused=true --http 127.0.0.1:0",
		"retransmit --feed cme-mdp3 --channel es",
	} {
		groups := []string{newGroup(t, 12), newGroup(t, 13), newGroup(t, 14)}
		prices, definitions, orders := joinGroup(t, groups[0]), joinGroup(t, groups[1]), joinGroup(t, groups[2])
		flags := fmt.Sprintf(" --interface lo --snapshot-group %s,definitions=%s,orders=%s", groups[0], groups[1], groups[2])
		Start(t, dir, strings.Fields(command+flags)...).Event("ready")
		h := mdptest.NewHandler(slices.Concat(firstRound(definitions), firstRound(prices))...)
		h.Read(venue.Packets[h.Last:]...)
		if h.Err != nil || h.Last < 900 || !reflect.DeepEqual(h.Books, want.Books) || !reflect.DeepEqual(h.Symbols, want.Symbols) {
			t.Errorf("%s: got %+v", command, h)
		}
		byOrder := [2]uint16{53, 13}
		if both := mdptest.NewHandler(firstRound(orders)...); both.Templates[byOrder] != len(want.Books) || h.Templates[byOrder] > 0 {
			t.Errorf("%s: the loops have the templates %v and %v", command, h.Templates, both.Templates)
		}
	}
}

// In a large archive, a command loads only the recordings that it names.
func TestCMEsDefinitionsAreFoundInALargeArchive(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, _ := cmeArchive(t)
	var days [][]byte
	for i := range 300 {
		days = append(days, mdptest.DefinitionLoop(cmeOpen.AddDate(-2, 0, i))...)
	}
	importCME(t, dir, "earlier", days)
	Run(t, dir, 0, "book", "es", "--symbol", "ESH7")
}

func TestTheBooksOfADayDoNotMentionItsLoops(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, _ := cmeArchive(t)
	if _, notes, exit := outputs(t, dir, "book", "2026-03-10"); exit != 0 || strings.Contains(notes, "left out") {
		t.Errorf("the day: exit code %d and %s", exit, notes)
	}
	if _, notes, exit := outputs(t, dir, "book", "definitions"); exit != 1 || !strings.Contains(notes, "other messages") {
		t.Errorf("the loop alone: exit code %d and %s", exit, notes)
	}
}

func TestAfterALateJoinEachKnownLevelHasTheNumberOfTheVenue(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, venue := t.TempDir(), mdptest.NewVenue(envtest.Rand(8, 4), cmeOpen)
	venue.Run(1000)
	missed := len(venue.Packets)
	venue.Step = time.Second
	venue.Run(60)
	importCME(t, dir, "es", venue.Packets[missed:], "--schema", "cme.xml")
	importCME(t, dir, "definitions", mdptest.DefinitionLoop(cmeOpen), "--feed", "cme-mdp3/loop")
	table := Run(t, dir, 0, "export", "es", "--what", "book", "--symbol", mdptest.Instruments[0].Symbol, "-o", "-")
	for _, row := range csvCells(table, 0, 8) {
		cells := strings.Split(row, ",")
		at := Decoded[time.Time](t, strconv.Quote(cells[1]))
		next := sort.Search(len(venue.Events), func(i int) bool { return venue.Events[i].Time.After(at) })
		for side, levels := range venue.Events[next-1].Books[0][:2] {
			got := cells[4+2*side] + "," + cells[5+2*side]
			if got != ",0" && got != cmeCells(0, levels[Decoded[int](t, cells[3])-1]) {
				t.Fatalf("got the row %s, want the levels %v", row, levels)
			}
		}
	}
}
