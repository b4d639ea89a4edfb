package export_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/userfile"
)

var t0 = moldcast.StampOf(time.Date(2020, 12, 22, 14, 30, 0, 0, time.UTC))

func at(d time.Duration) moldcast.Stamp { return t0 + moldcast.Stamp(d) }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// record stores and seals what write appends, and returns its books and sequences.
func record(t testing.TB, write func(*store.Recording)) (*books.Recording, moldcast.Range) {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
	check(t, err)
	t.Cleanup(func() { a.Close() })
	session, _ := moldcast.ParseSession("DAY")
	w, err := a.Record(store.Ref{Channel: "c", Session: session, Take: 1})
	check(t, err)
	write(w)
	check(t, errors.Join(w.Close(), a.Seal(t.Context(), nil)))
	rec, err := books.Open(w.View())
	check(t, err)
	return rec, w.View().Extent()
}

// recordDEEP stores a message for each line "TIME start", or "TIME bid|ask|trade SYMBOL SIZE DOLLARS".
// The line "lost" leaves one out. Each message arrives 1 ns after its time. TIME@TIME adds a send time.
func recordDEEP(t *testing.T, lines ...string) (*books.Recording, moldcast.Range) {
	return record(t, func(w *store.Recording) {
		w.SetFeed(moldcast.Feed{Name: "iex-tp", Unit: 1})
		for i, line := range lines {
			var since, kind, symbol string
			var size uint32
			var dollars float64
			if fmt.Sscan(line, &since, &kind, &symbol, &size, &dollars); since == "lost" {
				continue
			}
			header := moldcast.Header{Flags: 0x8004 << 8}
			since, sent, hasSent := strings.Cut(since, "@")
			if hasSent {
				d, err := time.ParseDuration(sent)
				check(t, err)
				header.Sent = at(d)
			}
			d, err := time.ParseDuration(since)
			check(t, err)
			le := binary.LittleEndian
			m := []byte(map[string]string{"start": "SO", "bid": "8\x01", "ask": "5\x01", "trade": "T\x00"}[kind])
			m = fmt.Appendf(le.AppendUint64(m, uint64(at(d))), "%-8s", symbol)
			m = le.AppendUint64(le.AppendUint64(le.AppendUint32(m, size), uint64(dollars*10_000)), 7)
			_, err = w.Append(moldcast.Piece{
				First: moldcast.Seq(i + 1), Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, m), 1),
				Time: at(d) + 1, Arrival: at(d) + 1, Header: header,
			})
			check(t, err)
		}
	})
}

func recordITCH(t testing.TB, day itchgen.Day) (*books.Recording, moldcast.Range) {
	return record(t, func(w *store.Recording) {
		g, seq := day.Generator(), moldcast.Seq(1)
		for m, ok := g.Next(); ok; m, ok = g.Next() {
			framed, n := moldcast.AppendMessage(nil, m), 1
			for ; n < 10 && int(seq)+n <= day.Messages; n++ {
				m, _ = g.Next()
				framed = moldcast.AppendMessage(framed, m)
			}
			_, err := w.Append(moldcast.Piece{First: seq, Msgs: moldcast.MessagesOf(framed, n), Time: t0 + moldcast.Stamp(seq), Arrival: t0 + moldcast.Stamp(seq)})
			check(t, err)
			seq += moldcast.Seq(n)
		}
	})
}

func writeTable(ctx context.Context, rec *books.Recording, cfg export.TableConfig) (export.TableReport, error) {
	cfg.History.Zone = time.UTC
	part, err := export.FromBooks(rec, cfg)
	if err != nil {
		return export.TableReport{}, err
	}
	err = export.WriteTable(ctx, nil, part)
	return part.Report, err
}

// exportCSV returns the lines of a table. Its times lose the day, the hour and the minute of t0.
func exportCSV(ctx context.Context, rec *books.Recording, cfg export.TableConfig) ([]string, export.TableReport, error) {
	var out bytes.Buffer
	cfg.File, cfg.Files.Stdout, cfg.Format = "-", &out, export.CSV
	r, err := writeTable(ctx, rec, cfg)
	return strings.Fields(strings.ReplaceAll(out.String(), "2020-12-22T14:30:", "")), r, err
}

var smallDay = []string{
	"1ns start",
	"500ms bid A 100 10.5",
	"1s bid A 200 10.25",
	"1.1s ask A 300 11",
	"900ms ask B 5 2", // It belongs to the sample at 1 s.
	"1.500000001s trade A 40 11",
	"2.5s ask B 0 2",
	"lost",
	"3s trade B 1 2",
}

func TestTablesHaveTheirRows(t *testing.T) {
	rec, all := recordDEEP(t, smallDay...)
	for name, c := range map[string]struct {
		cfg      export.TableConfig
		degraded uint64
		want     string
	}{
		"trades": {export.TableConfig{What: export.Trades}, 1, `seq,time,arrival,symbol,price,size,id,kind,aggressor,conditions,status
			6,01.500000001Z,01.500000002Z,A,11,40,7,regular,,,ok
			9,03.000000000Z,03.000000001Z,B,2,1,7,regular,,,degraded`},
		"quotes": {export.TableConfig{What: export.Quotes}, 2, `seq,time,arrival,symbol,bid_price,bid_size,ask_price,ask_size,status
			2,00.500000000Z,00.500000001Z,A,10.5,100,,0,ok
			4,01.100000000Z,01.100000001Z,A,10.5,100,11,300,ok
			5,00.900000000Z,00.900000001Z,B,,0,2,5,ok
			7,02.500000000Z,02.500000001Z,B,,0,,0,ok
			8,02.500000000Z,,A,10.5,100,11,300,degraded
			8,02.500000000Z,,B,,0,,0,degraded`},
		"sampled quotes": {export.TableConfig{What: export.Quotes, Every: 2 * time.Second, Symbols: []string{"B"}}, 0,
			`seq,time,arrival,symbol,bid_price,bid_size,ask_price,ask_size,status
			5,02.000000000Z,,B,,0,2,5,ok`},
		"book": {export.TableConfig{What: export.Book}, 5, `seq,time,symbol,level,bid_price,bid_size,ask_price,ask_size,status
			3,01.000000000Z,A,1,10.5,100,,0,ok
			3,01.000000000Z,A,2,10.25,200,,0,ok
			5,01.000000000Z,B,1,,0,2,5,ok
			5,02.000000000Z,B,1,,0,2,5,ok
			6,02.000000000Z,A,1,10.5,100,11,300,degraded
			6,02.000000000Z,A,2,10.25,200,,0,degraded
			6,03.000000000Z,A,1,10.5,100,11,300,degraded
			6,03.000000000Z,A,2,10.25,200,,0,degraded
			9,03.000000000Z,B,1,,0,,0,degraded`},
	} {
		c.cfg.Range, c.cfg.AllowHoles = all, true
		got, r, err := exportCSV(t.Context(), rec, c.cfg)
		check(t, err)
		if diff := gocmp.Diff(strings.Fields(c.want), got); diff != "" || int(r.Rows) != len(got)-1 || r.Degraded != c.degraded || r.Holes != 1 || r.Late != 0 {
			t.Errorf("%s: %+v\n%s", name, r, diff)
		}
	}
}

func TestOnlyHolesInTheRangeFail(t *testing.T) {
	rec, all := recordDEEP(t, append(slices.Clone(smallDay), "4s trade B 1 2")...)
	for _, c := range []struct {
		cfg  export.TableConfig
		hole string
	}{
		{export.TableConfig{Range: all}, "8"},
		{export.TableConfig{Range: all, From: at(2600 * time.Millisecond)}, "8"}, // The lost message may be later.
		{export.TableConfig{Range: all, To: at(2600 * time.Millisecond)}, "8"},
		{export.TableConfig{Range: moldcast.Range{First: 9, Next: 21}}, "11..20"},
		{export.TableConfig{Range: all, From: at(4 * time.Second)}, ""},
		{export.TableConfig{Range: all, To: at(2 * time.Second)}, "8"}, // It may also be up to 2 s earlier.
		{export.TableConfig{Range: all, To: at(500 * time.Millisecond)}, ""},
		{export.TableConfig{Range: moldcast.Range{First: 1, Next: 8}}, ""},
		{export.TableConfig{Range: moldcast.Range{First: 9, Next: 11}}, ""},
	} {
		c.cfg.What, c.cfg.Format, c.cfg.File = export.Trades, export.Parquet, filepath.Join(t.TempDir(), "x.parquet")
		_, err := writeTable(t.Context(), rec, c.cfg)
		_, absent := os.Stat(c.cfg.File)
		if fails := c.hole != ""; fails != (absent != nil) || fails != strings.Contains(fmt.Sprint(err), "hole "+c.hole) {
			t.Errorf("%+v: %v, and the file: %v", c.cfg, err, absent)
		}
	}
}

// disorderedDay has four symbols, whose times lag by up to 0.9 s, and a hole near the end.
func disorderedDay(t *testing.T) (*books.Recording, moldcast.Range) {
	random, lines := envtest.Rand(20, 1), []string{"1ns start"}
	for i := range 400 {
		symbol := random.IntN(4)
		since := time.Duration(1000+i*25-symbol*300) * time.Millisecond
		kind := []string{"bid", "bid", "trade"}[random.IntN(3)]
		lines = append(lines, fmt.Sprintf("%v %s S%d %d %d", since, kind, symbol, random.IntN(3), 1+random.IntN(4)))
	}
	rec, all := recordDEEP(t, append(lines, "lost", "13s bid S0 1 1")...)
	rec.Interval = 100
	return rec, all
}

func TestSamplesEqualLooks(t *testing.T) {
	rec, all := disorderedDay(t)
	const every = 400 * time.Millisecond
	got, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Book, Every: every, Depth: 1, Range: all, AllowHoles: true})
	check(t, err)
	var want []string
	for since := every; since <= 13*time.Second; since += every {
		for _, symbol := range []string{"S0", "S1", "S2", "S3"} {
			l, err := rec.At(t.Context(), symbol, at(since), 1)
			if errors.Is(err, books.ErrNoSymbol) {
				continue
			}
			check(t, err)
			bid := ",0"
			if len(l.Bids) > 0 {
				bid = fmt.Sprintf("%v,%d", l.Bids[0].Price.Dollars(), l.Bids[0].Size)
			}
			want = append(want, fmt.Sprintf("%d,%012.9fZ,%s,1,%s,,0,%s", l.Seq, since.Seconds(), symbol, bid, l.Status))
		}
	}
	slices.Sort(want)
	if diff := gocmp.Diff(want, slices.Sorted(slices.Values(got[1:]))); diff != "" || r.Late != 0 {
		t.Errorf("%d late\n%s", r.Late, diff)
	}
}

func TestRangesArePartsOfTheWholeTable(t *testing.T) {
	rec, all := disorderedDay(t)
	for _, what := range []export.What{export.Trades, export.Quotes, export.Book} {
		rows := func(cfg export.TableConfig, keep func(seq int, seconds float64) bool) []string {
			cfg.What, cfg.AllowHoles, cfg.Range = what, true, cmp.Or(cfg.Range, all)
			lines, _, err := exportCSV(t.Context(), rec, cfg)
			check(t, err)
			return slices.DeleteFunc(slices.Sorted(slices.Values(lines[1:])), func(line string) bool {
				var seq int
				var seconds float64
				fmt.Sscanf(line, "%d,%fZ", &seq, &seconds)
				return keep != nil && !keep(seq, seconds)
			})
		}
		want := rows(export.TableConfig{}, func(_ int, seconds float64) bool { return seconds >= 5 && seconds < 7 })
		if diff := gocmp.Diff(want, rows(export.TableConfig{From: at(5 * time.Second), To: at(7 * time.Second)}, nil)); diff != "" || len(want) == 0 {
			t.Errorf("%s by time, %d rows:\n%s", what, len(want), diff)
		}
		want = rows(export.TableConfig{}, func(seq int, _ float64) bool { return seq >= 250 && seq < 320 })
		if diff := gocmp.Diff(want, rows(export.TableConfig{Range: moldcast.Range{First: 250, Next: 320}}, nil)); diff != "" && what != export.Book {
			t.Errorf("%s by sequence:\n%s", what, diff)
		}
	}
}

func TestEachExportHasTheSameOrder(t *testing.T) {
	rec, all := recordDEEP(t, "1ns start", "1s bid A 1 1", "1s bid B 1 1", "1s bid C 1 1", "1.5s bid D 1 1", "lost", "2s bid A 2 1")
	cfg := export.TableConfig{What: export.Book, Range: all, AllowHoles: true}
	want, _, err := exportCSV(t.Context(), rec, cfg)
	check(t, err)
	for range 20 {
		if got, _, _ := exportCSV(t.Context(), rec, cfg); !slices.Equal(got, want) {
			t.Fatal(gocmp.Diff(want, got))
		}
	}
}

func TestWrongTimesAreReported(t *testing.T) {
	rec, all := recordDEEP(t, "1ns start", "1s bid A 1 1", "2s bid B 1 1", "3s bid B 2 1", "4s bid B 3 1", "1.5s bid A 2 1", "800000h bid B 2 1")
	if _, _, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Book, Range: all}); !strings.Contains(fmt.Sprint(err), "--to-seq 6") {
		t.Errorf("samples for a century: %v", err)
	}
	if _, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Book, Range: moldcast.Range{First: 1, Next: 7}}); err != nil || r.WrongTimes != 1 || r.Degraded == 0 {
		t.Errorf("a change after its sample: %+v, %v", r, err)
	}
}

func TestATradeWithAWrongTimeKeepsItsPlaceAndItsTime(t *testing.T) {
	rec, all := recordDEEP(t, "1ns start", "1s bid A 1 1", "800000h trade B 2 1", "1s trade A 1 1", "3s trade A 1 1")
	rows, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Trades, Range: all, To: at(4 * time.Second)})
	if err != nil || r.Rows != 3 || !strings.HasPrefix(rows[1], "3,2112-") {
		t.Errorf("%q, %v", rows, err)
	}
	if _, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Book, Range: all}); err != nil || r.Rows != 6 {
		t.Errorf("samples: %+v, %v", r, err)
	}
}

// Another symbol may be earlier without a fault. Only the same symbol shows that a time is wrong.
func TestTimesOfAnIEXSymbolThatGoBackDegradeThatPeriod(t *testing.T) {
	rec, all := recordDEEP(t, "1s start", "1.1s bid A 1 3", "1.7s bid A 1 1", "1.1s bid B 1 1", "1.2s bid A 1 2", "3s bid B 1 1")
	for since, want := range map[time.Duration]book.Status{1150 * ms: book.OK, 1300 * ms: book.Degraded, 3000 * ms: book.OK} {
		if look, err := rec.At(t.Context(), "A", at(since), 0); err != nil || look.Status != want {
			t.Errorf("at %v: %+v, %v", since, look, err)
		}
	}
	sampledLooks(t, rec, all, "A")
}

// The day is long enough for several cores, so the race detector sees them.
func TestQuotesOfAllCoresEqualThoseOfOneMessageAtATime(t *testing.T) {
	rec, all := recordITCH(t, itchgen.Day{Messages: 30_000})
	rows, _, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Quotes, Range: all})
	check(t, err)
	r := rec.Reader(books.Start{})
	for m, err := r.Peek(); err == nil; m, err = r.Peek() {
		var e *book.Event
		r.Apply(func(event *book.Event) { e = event })
		if e.Quote {
			rows = rows[1:]
			cells, b := strings.Split(rows[0], ","), e.Book
			if want := fmt.Sprintln(m.Seq, b.Symbol, b.Best(book.Bid).Size, b.Best(book.Ask).Size); fmt.Sprintln(cells[0], cells[3], cells[5], cells[7]) != want {
				t.Fatalf("got %s, want %s", rows[0], want)
			}
		}
	}
	if len(rows) != 1 {
		t.Errorf("%d rows are too many", len(rows)-1)
	}
}

// The script compares each cell that pyarrow, fastparquet and DuckDB read with our CSV.
// It also compares our bars with those that the SQL of the guide makes of our trades.
func TestThreeReadersReadParquet(t *testing.T) {
	envtest.LongOnly(t)
	args := []string{"testdata/readers.py"}
	write := func(rec *books.Recording, all moldcast.Range) {
		first, last := rec.Span()
		tables := []export.TableConfig{
			{What: export.Trades}, {What: export.Quotes}, {What: export.Book, Every: time.Duration(last-first) / 20},
			{What: export.Bars}, {What: export.Bars, Every: 70 * ms},
		}
		if rec.HasOrders() {
			tables = append(tables, export.TableConfig{What: export.Orders})
		}
		dir := t.TempDir()
		for _, cfg := range tables {
			cfg.Depth, cfg.Range, cfg.AllowHoles = 3, all, true
			stem := filepath.Join(dir, string(cfg.What))
			if cfg.What == export.Bars {
				stem += fmt.Sprint("-", int64(cmp.Or(cfg.Every, time.Minute)))
			}
			args = append(args, stem)
			for _, cfg.Format = range []capfile.Format{export.CSV, export.Parquet} {
				cfg.File = stem + "." + string(cfg.Format)
				_, err := writeTable(t.Context(), rec, cfg)
				check(t, err)
			}
		}
	}
	write(recordDEEP(t, append(slices.Clone(smallDay), `3s trade A,"B 1 2`)...))
	write(recordDEEP(t, "1s start", "2s start"))
	write(recordITCH(t, itchgen.Day{Messages: 200_000, Orders: 100})) // Its quotes fill two row groups.
	write(disorderedDay(t))
	write(brokenDay(t))
	write(correctedDay(t))
	if out, err := exec.Command(cmp.Or(os.Getenv("MOLDTAPE_PYTHON"), "python3"), args...).CombinedOutput(); err != nil {
		t.Fatalf("%v; MOLDTAPE_PYTHON must name a Python with pyarrow, fastparquet and duckdb\n%s", err, out)
	}
}

// Run it with -cpu 1 for the rate of one core.
func BenchmarkExport(b *testing.B) {
	rec, all := recordITCH(b, itchgen.Day{Messages: 3_000_000})
	for _, format := range []capfile.Format{export.Parquet, export.CSV} {
		for _, what := range []export.What{export.Trades, export.Quotes, export.Book} {
			b.Run(fmt.Sprint(format, "/", what), func(b *testing.B) {
				var rows uint64
				for b.Loop() {
					r, err := writeTable(b.Context(), rec, export.TableConfig{File: "-", Files: userfile.Rules{Stdout: io.Discard}, Format: format, What: what, Depth: 10, Range: all})
					if check(b, err); r.Checks != (book.Checks{}) {
						b.Fatalf("%+v", r)
					}
					rows += r.Rows
				}
				b.ReportMetric(float64(b.N)*float64(all.Len())/b.Elapsed().Seconds(), "msgs/s")
				b.ReportMetric(float64(rows)/b.Elapsed().Seconds(), "rows/s")
			})
		}
	}
}
