package export_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store"
)

// itchMessage builds the message "TIME TYPE SYMBOL ID SIZE DOLLARS". A symbol is one letter, and TYPE may be
// "lost". The ID is that of the order or the trade. E has the trade 100+ID, and U the new order 100+ID.
func itchMessage(t testing.TB, line string) []byte {
	var since, code, symbol string
	var id, size uint64
	var dollars float64
	if fmt.Sscan(line, &since, &code, &symbol, &id, &size, &dollars); code == "lost" {
		return nil
	}
	shares, price, name := uint32(size), uint32(math.Round(dollars*10_000)), fmt.Appendf(nil, "%-8s", symbol)
	m := []byte{code[0], 0, name[0], 0, 0, 0, 0, 0, 0, 0, 0}
	for _, field := range map[string][]any{
		"S": {byte('O')}, "W": {byte('1')}, "H": {name, []byte("T     ")},
		"A": {id, byte('S'), shares, name, price}, "U": {id, 100 + id, shares, price},
		"E": {id, shares, 100 + id}, "X": {id, shares}, "D": {id}, "B": {id},
		"P": {uint64(0), byte('B'), shares, name, price, id}, "Q": {size, name, price, id, byte('O')},
	}[code] {
		var err error
		m, err = binary.Append(m, binary.BigEndian, field)
		check(t, err)
	}
	d, err := time.ParseDuration(since)
	check(t, err)
	fields.PutITCHTime(m, 9*time.Hour+30*time.Minute+d)
	return m
}

// recordLines stores the itchMessage of each line. All arrive at t0.
func recordLines(t testing.TB, lines ...string) (*books.Recording, moldcast.Range) {
	return record(t, func(w *store.Recording) {
		for i, line := range lines {
			if m := itchMessage(t, line); m != nil {
				msgs := moldcast.MessagesOf(moldcast.AppendMessage(nil, m), 1)
				_, err := w.Append(moldcast.Piece{First: moldcast.Seq(i + 1), Msgs: msgs, Time: t0, Arrival: t0})
				check(t, err)
			}
		}
	})
}

func wantTable(t *testing.T, rec *books.Recording, cfg export.TableConfig, want string) export.TableReport {
	t.Helper()
	lines, r, err := exportCSV(t.Context(), rec, cfg)
	check(t, err)
	got := strings.ReplaceAll(strings.Join(lines, " "), ".000000000Z", "")
	if diff := gocmp.Diff(strings.Fields(want), strings.Fields(got)); diff != "" {
		t.Errorf("%+v:\n%s", cfg, diff)
	}
	return r
}

func TestBarsLeaveOutWhatIsBrokenLater(t *testing.T) {
	rec, all := recordLines(t, "1ns S",
		"1s P B 1 10 2", "2s P A 1 10 5", "3s P A 2 30 7", "4s P A 3 10 4", "5s P A 4 1 99",
		"6s E A 9 5", // Its order is unknown, and so is its price.
		"10s P B 2 7 0.1", "25s P A 5 1 1", "26s lost", "30s B A 4", "31s B A 5", "32s B B 1",
		"40s P B 1 3 3", // The break has concerned only the earlier trade.
	)
	const header = "time,symbol,open,high,low,close,volume,vwap,count,status "
	cfg := export.TableConfig{What: export.Bars, Every: 10 * time.Second, Range: all, AllowHoles: true}
	r := wantTable(t, rec, cfg, header+"00,A,5,7,4,4,50,6,3,degraded 10,B,0.1,0.1,0.1,0.1,7,0.1,1,ok 40,B,3,3,3,3,3,3,1,degraded")
	if r.Unpriced != 1 || r.Degraded != 2 || r.Holes != 1 {
		t.Errorf("%+v", r)
	}
	cfg.AllowHoles = false
	if _, _, err := exportCSV(t.Context(), rec, cfg); !strings.Contains(fmt.Sprint(err), "hole 10..10") {
		t.Errorf("a hole in the range: %v", err)
	}
	cfg.From, cfg.To = at(3*time.Second), at(10*time.Second)
	wantTable(t, rec, cfg, header+"03,A,7,7,4,4,40,6.25,2,degraded")
	wantTable(t, rec, export.TableConfig{What: export.Bars, Range: moldcast.Range{First: 1, Next: 10}, Symbols: []string{"B"}},
		header+"00,B,0.1,0.1,0.1,0.1,7,0.1,1,ok")
}

func TestTheSumsOfABarDoNotOverflow(t *testing.T) {
	huge := fmt.Sprint("1s Q A 1 ", uint64(math.MaxUint64), " 400000")
	rec, all := recordLines(t, "1ns S", huge, huge, huge)
	wantTable(t, rec, export.TableConfig{What: export.Bars, Range: all},
		"time,symbol,open,high,low,close,volume,vwap,count,status 00,A,400000,400000,400000,400000,9223372036854775807,400000,3,ok")
}

// brokenDay has enough trades for bars to be written on the way. Symbols share IDs, and a few times lie far back.
func brokenDay(t *testing.T) (*books.Recording, moldcast.Range) {
	random, lines := envtest.Rand(60, 1), []string{"1ns S"}
	for i := range 150_000 {
		since := time.Duration(i+1) * ms
		if i%70_000 == 69_999 {
			since -= time.Minute
		}
		code := []string{"B", "Q", "P", "P", "P", "P"}[random.IntN(6)]
		lines = append(lines, fmt.Sprintf("%v %s %c %d %d %.2f", since, code, 'A'+random.IntN(5), random.IntN(20_000), 1+random.IntN(500), 1+random.Float64()))
	}
	return recordLines(t, lines...)
}

func TestOrdersAreDescribedInFull(t *testing.T) {
	rec, all := recordLines(t, "1ns S",
		"1s A A 1 100 5.5", "2s E A 1 30", "3s X A 1 20", "4s U A 1 80 6", "5s D A 101", "6s P B 7 10 2", "7s B B 7",
		"8s D B 9", "9s W", "10s H A", "11s lost", "12s S",
	)
	const header = "seq,time,arrival,symbol,event,side,price,size,remaining,order,new_order,trade_id,status "
	const last = `10,09,00,A,status,,,,,0,0,0,halted
		11,10,00,A,status,,,,,0,0,0,ok
		12,10,,A,status,,,,,0,0,0,degraded
		13,12,00,A,clear,,,,,0,0,0,ok
		13,12,00,B,clear,,,,,0,0,0,ok`
	cfg := export.TableConfig{What: export.Orders, Range: all, AllowHoles: true}
	wantTable(t, rec, cfg, header+`2,01,00,A,add,sell,5.5,100,100,1,0,0,ok
		3,02,00,A,execute,sell,5.5,30,70,1,0,101,ok
		4,03,00,A,modify,sell,5.5,50,50,1,0,0,ok
		5,04,00,A,modify,sell,6,80,80,1,101,0,ok
		6,05,00,A,delete,sell,6,80,0,101,0,0,ok
		7,06,00,B,trade,,2,10,,0,0,7,ok
		8,07,00,B,trade,,,,,0,0,7,ok
		9,08,00,B,delete,,,,,9,0,0,degraded
		`+last)
	cfg.Range.First = 10
	wantTable(t, rec, cfg, header+last)

	levels, all := recordDEEP(t, smallDay...)
	if _, _, err := exportCSV(t.Context(), levels, export.TableConfig{What: export.Orders, Range: all}); !strings.Contains(fmt.Sprint(err), "no single orders") {
		t.Errorf("DEEP: %v", err)
	}
}

// correctedDay is of NYSE, which alone corrects trades.
func correctedDay(t *testing.T) (*books.Recording, moldcast.Range) {
	return record(t, func(w *store.Recording) {
		w.SetFeed(moldcast.Feed{Name: "nyse-pillar"})
		const symbol = 7
		for i, m := range []struct {
			code   uint16
			fields any
		}{
			{3, []byte("\x07\x00\x00\x00A\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01N\x02" + strings.Repeat("\x00", 19))},
			{2, []uint32{1, 0, uint32(t0.Time().Unix())}},
			{111, []uint32{1, symbol, 1, 55, 200, 1000, 'O'}}, // Trade 55 has 1,000 shares at 2.00.
			{111, []uint32{2, symbol, 2, 56, 400, 100, '5'}},
			{113, []uint32{3, symbol, 3, 55, 500}},
			{113, []uint32{4, symbol, 4, 55, 300}},
		} {
			le := binary.LittleEndian
			data, err := binary.Append(le.AppendUint16(le.AppendUint16(nil, uint16(4+binary.Size(m.fields))), m.code), le, m.fields)
			check(t, err)
			msgs := moldcast.MessagesOf(moldcast.AppendMessage(nil, data), 1)
			_, err = w.Append(moldcast.Piece{First: moldcast.Seq(i + 1), Msgs: msgs, Time: t0, Arrival: t0})
			check(t, err)
		}
	})
}

func TestACorrectionChangesTheSizeOfACross(t *testing.T) {
	rec, all := correctedDay(t)
	wantTable(t, rec, export.TableConfig{What: export.Bars, Range: all}, "time,symbol,open,high,low,close,volume,vwap,count,status 00,A,2,4,2,4,400,2.5,2,ok")
}

func TestTradesAndBarsSayWhetherTheirBooksAreDegraded(t *testing.T) {
	rec, all := recordLines(t, "0s S A", "1s P A 1 10 5", "61s P A 2 10 5", "62s lost", "121s P A 3 10 5")
	for what, want := range map[export.What]string{
		export.Trades: "status ok ok degraded",
		export.Bars:   "status ok degraded degraded", // The hole may have had more trades of the second minute.
	} {
		lines, _, err := exportCSV(t.Context(), rec, export.TableConfig{What: what, Range: all, AllowHoles: true})
		check(t, err)
		for i, line := range lines {
			lines[i] = line[strings.LastIndexByte(line, ',')+1:]
		}
		if got := strings.Join(lines, " "); got != want {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
	}
}
