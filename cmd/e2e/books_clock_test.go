package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// A delayedDay is a flow whose packets have waited in a queue.
type delayedDay struct {
	dir      string
	events   []flowtest.Event
	arrivals []time.Time // of each event
}

func importDelayed(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) delayedDay {
	random := envtest.Rand(61, 1)
	var previous time.Time
	for i := range day {
		delay := time.Duration(random.Int64N(int64(time.Millisecond)))
		if random.IntN(200) == 0 {
			delay *= 800
		}
		day[i].Time = slices.MaxFunc([]time.Time{day[i].Time.Add(delay), previous}, time.Time.Compare)
		previous = day[i].Time
	}
	d := delayedDay{dir: importDatagrams(t, day), events: events}
	for _, datagram := range day[len(day)-len(events):] {
		d.arrivals = append(d.arrivals, datagram.Time.Add(wireLatency))
	}
	return d
}

// before returns the naive books of the events that have arrived before a time.
func (d delayedDay) before(t time.Time) *flowtest.Market {
	n, _ := slices.BinarySearchFunc(d.arrivals, t, time.Time.Compare)
	return flowtest.MarketOf(d.events[:n])
}

// storeCheckpoints uses one clock for all, which must serve the other one too.
func (d delayedDay) storeCheckpoints(t *testing.T, clock books.Clock) {
	a, err := store.OpenWriter(filepath.Join(d.dir, "archive"), store.Options{})
	mustSucceed(t, err)
	defer a.Close()
	refs, err := a.Refs("")
	mustSucceed(t, err)
	v, err := a.LoadOne(refs[0], store.FilesOnly)
	mustSucceed(t, err)
	rec, err := books.Open(v)
	mustSucceed(t, err)
	rec.Clock = clock
	rec.Interval = 100
	mustSucceed(t, rec.Index(t.Context(), books.Start{}))
	if n := len(books.Checkpoints(v)); n < 3 {
		t.Fatalf("the day has only %d checkpoints", n)
	}
}

func (d delayedDay) checkByArrival(t *testing.T, i int) {
	from := d.arrivals[i]
	to := from.Add(1500 * time.Millisecond)
	for _, at := range []time.Time{from.Add(-1), from} {
		market := d.before(at.Add(1))
		for _, b := range listedBooks(t, d.dir, "--clock", "arrival", "--at", at.Format(time.RFC3339Nano)) {
			bids, asks := best(market.Levels(b.Symbol, 'B')), best(market.Levels(b.Symbol, 'S'))
			if !slices.Equal(b.Bids, bids) || !slices.Equal(b.Asks, asks) || b.Status == "degraded" {
				t.Errorf("at %v: got %+v, want %v %v", at, b, bids, asks)
			}
		}
	}
	period := []string{"--clock", "arrival", "--from-time", from.Format(time.RFC3339Nano), "--to-time", "+1.5s"}
	wantTrades(t, d.dir, d.before(to).Trades[len(d.before(from).Trades):], period...)

	const every = 100 * time.Millisecond
	samples := map[[2]string]shownBook{} // by time and symbol
	for _, row := range exportedTable(t, d.dir, append(period, "--what", "book", "--depth", "0", "--every", every.String())...) {
		key := [2]string{row["time"], row["symbol"]}
		samples[key] = shownBook{Symbol: row["symbol"], Bids: appendLevel(samples[key].Bids, row, "bid"), Asks: appendLevel(samples[key].Asks, row, "ask")}
	}
	for key, b := range samples {
		at, err := time.Parse(time.RFC3339Nano, key[0])
		mustSucceed(t, err)
		b.wantLevels(t, d.before(at.Add(1)))
	}
	if want := int(to.Sub(from)/every) * len(flowtest.Symbols); len(samples) != want {
		t.Errorf("from %v: %d samples, want %d", from, len(samples), want)
	}
}

func appendLevel(levels []flowtest.Level, row map[string]string, side string) []flowtest.Level {
	var l flowtest.Level
	if _, err := fmt.Sscan(row[side+"_price"]+" "+row[side+"_size"], &l.Price, &l.Size); err != nil {
		return levels // The price is null.
	}
	return append(levels, l)
}

// checkBars counts the trades that arrived in each second, and were not broken.
func (d delayedDay) checkBars(t *testing.T) {
	broken := map[uint64]bool{}
	trades := exportedTable(t, d.dir, "--what", "trades")
	for _, trade := range flowtest.MarketOf(d.events).Trades {
		broken[trade.ID] = broken[trade.ID] || trade.Kind == "broken"
	}
	const toSecond = len("2026-03-10T14:00:00")
	want, got := map[string]int{}, map[string]int{}
	for i, trade := range flowtest.MarketOf(d.events).Trades {
		if !broken[trade.ID] {
			want[trades[i]["arrival"][:toSecond]+trade.Symbol]++
		}
	}
	for _, row := range exportedTable(t, d.dir, "--what", "bars", "--every", "1s", "--clock", "arrival") {
		var count int
		_, err := fmt.Sscan(row["count"], &count)
		mustSucceed(t, err)
		got[row["time"][:toSecond]+row["symbol"]] = count
	}
	if !maps.Equal(got, want) {
		t.Errorf("the bars count\n%v, want\n%v", got, want)
	}
}

func TestBooksByArrivalHaveWhatHadArrived(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		d := importDelayed(t, events, day)
		latest := 500 // the event of the middle that has waited longest
		for i := latest; i < 1200; i++ {
			if d.arrivals[i].Sub(events[i].Time) > d.arrivals[latest].Sub(events[latest].Time) {
				latest = i
			}
		}
		d.checkByArrival(t, latest)
		d.checkBars(t)
		d.storeCheckpoints(t, books.Arrival)
		d.checkByArrival(t, latest)
		wantTrades(t, d.dir, flowtest.MarketOf(events).Trades[len(flowtest.MarketOf(events[:latest]).Trades):],
			"--from-time", events[latest].Time.Format(time.RFC3339Nano))
	})
}

func TestEachOutputNamesItsClock(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := importDatagrams(t, flowtest.Encode(flowtest.Venues["ITCH"](), generatedFlow()[:200]))
	for flags, clock := range map[string]books.Clock{
		"--what trades": books.Venue, "--what bars --clock arrival": books.Arrival, "--what messages --type A": books.Arrival,
	} {
		args := strings.Fields("export latest -o t.parquet --force " + flags)
		report := Decoded[struct{ Clock books.Clock }](t, Run(t, dir, 0, append(args, "--json")...))
		_, summary, _ := outputs(t, dir, args...)
		content, err := os.ReadFile(filepath.Join(dir, "t.parquet"))
		mustSucceed(t, err)
		file, err := parquet.OpenFile(strings.NewReader(string(content)), int64(len(content)))
		mustSucceed(t, err)
		if inFile, _ := file.Lookup("clock"); report.Clock != clock || inFile != string(clock) || !strings.Contains(summary, "by "+clock.Phrase()) {
			t.Errorf("%s: the report has %q, the file %q, and the summary is %s", flags, report.Clock, inFile, summary)
		}
	}
	if out := Run(t, dir, 0, "book", "latest", "--clock", "arrival"); !strings.Contains(out, "symbols by arrival time") {
		t.Errorf("the overview is %s", out)
	}
	Run(t, dir, 2, "export", "latest", "-o", "-", "--what", "messages", "--type", "A", "--clock", "venue")
}

func TestLengthMeansTheSameAsItsEnd(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	events := generatedFlow()[:600]
	day := flowtest.Encode(flowtest.Venues["ITCH"](), events)
	dir := importDatagrams(t, day)
	middle := day[200]
	text := func(t time.Time) string { return t.Format(time.RFC3339Nano) }
	for command, latency := range map[string]time.Duration{"cat": wireLatency, "verify --json": wireLatency, "export -o - --what orders": 0} {
		begins := map[string]time.Time{"": day[0].Time.Add(latency), "--from-time " + text(middle.Time): middle.Time}
		if command != "verify --json" { // There a sequence selects only what is hashed.
			begins[fmt.Sprint("--from-seq ", middle.First)] = middle.Time.Add(latency)
		}
		for flag, begin := range begins {
			args := strings.Fields(command + " latest " + flag + " --to-time")
			got, want := Run(t, dir, 0, append(args, "+1.2s")...), Run(t, dir, 0, append(args, text(begin.Add(1200*time.Millisecond)))...)
			if got != want {
				t.Errorf("%v +1.2s gives\n%s, want\n%s", args, got, want)
			}
		}
	}
	for _, wrong := range []string{"cat --from-time +5s", "book --at +5s", "cat --to-time +5", "cat --to-time +-5s"} {
		if _, errs, exit := outputs(t, dir, append(strings.Fields(wrong), "latest")...); exit != 2 || !strings.Contains(errs, "want a time, such as") {
			t.Errorf("%s: exit code %d and %s", wrong, exit, errs)
		}
	}
}

// IEX sent the quote 54634 with the time 10:37:33.094, and it arrived at 10:37:33.975.
func TestCorpusOfIEXHasAQuoteThatArrivedLate(t *testing.T) {
	file := filepath.Join(envtest.Corpus(t), "iex-tops-2017/TOPS16.pcap.gz")
	t.Parallel()
	dir := t.TempDir()
	Run(t, dir, 0, "import", file)
	const quote moldcast.Seq = 54634
	for _, c := range []struct {
		clock    books.Clock
		at       string
		hasQuote bool
	}{
		{books.Venue, "10:37:33.123", true},
		{books.Arrival, "10:37:33.123", false},
		{books.Arrival, "10:37:33.974866999", false},
		{books.Arrival, "10:37:33.974867", true},
	} {
		look := Decoded[struct {
			Clock books.Clock
			Seq   moldcast.Seq
		}](t, Run(t, dir, 0, "book", "latest", "--symbol", "AAPL", "--at", c.at, "--clock", string(c.clock), "--tz", "America/New_York", "--json"))
		if look.Clock != c.clock || look.Seq > quote || (look.Seq == quote) != c.hasQuote {
			t.Errorf("%+v: got %+v", c, look)
		}
	}
}
