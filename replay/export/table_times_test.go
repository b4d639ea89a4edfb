package export_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store"
)

const ms = time.Millisecond

// sampledLooks returns the looks at all samples of a symbol, and checks that they equal the rows.
// Only the looks use checkpoints.
func sampledLooks(t *testing.T, rec *books.Recording, all moldcast.Range, symbol string) (looks []books.Look, r export.TableReport) {
	t.Helper()
	rows, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Book, Every: 250 * ms, Depth: 1, Range: all, AllowHoles: true})
	check(t, err)
	rec.Interval = all.Len() / 3
	for _, row := range rows[1:] {
		cells := strings.Split(row, ",")
		if cells[2] != symbol {
			continue
		}
		since, err := time.ParseDuration(strings.Replace(cells[1], "Z", "s", 1))
		check(t, err)
		l, err := rec.At(t.Context(), symbol, at(since), 1)
		check(t, err)
		if fmt.Sprint(l.Seq) != cells[0] || fmt.Sprint(l.Status) != cells[8] {
			t.Errorf("the sample is %s, but the look has message %d and is %s", row, l.Seq, l.Status)
		}
		looks = append(looks, l)
	}
	if len(looks) == 0 {
		t.Fatal("no samples")
	}
	return looks, r
}

// Each second, the size of A becomes the number of that second. The update at 4 s has the fault.
func TestAnIEXBookIsRightOrDegraded(t *testing.T) {
	envtest.LongOnly(t)
	for _, fault := range []string{"1h@4s", "2.6s@4s", "1.5s@4s", "0.1s@4s", "lost"} {
		for _, step := range []time.Duration{time.Second, 20 * ms} {
			t.Run(fmt.Sprint(fault, " every ", step), func(t *testing.T) {
				lines := []string{"1ns start"}
				for d := time.Second; d <= 6*time.Second; d += step {
					switch {
					case d == 4*time.Second:
						lines = append(lines, fault+" bid A 4 1")
					case d%time.Second == 0:
						lines = append(lines, fmt.Sprintf("%v@%[1]v bid A %d 1", d, d/time.Second))
					default:
						lines = append(lines, fmt.Sprintf("%v@%[1]v bid B 1 1", d))
					}
				}
				rec, all := recordDEEP(t, lines...)
				looks, r := sampledLooks(t, rec, all, "A")
				claimed, err := time.ParseDuration(strings.TrimSuffix(fault, "@4s"))
				if err != nil {
					claimed = time.Second // A lost message may have been that early.
				}
				if r.Degraded == 0 && fault != "1h@4s" {
					t.Errorf("%+v", r)
				}
				for _, l := range looks {
					second := l.At.Second()
					isRight := l.Bids[0].Size == uint64(second) && (fault != "lost" || second < 3)
					if l.Status == book.OK && !isRight || l.Status != book.OK && l.At.Before(at(min(claimed, 3*time.Second)).Time()) {
						t.Errorf("%+v", l)
					}
				}
			})
		}
	}
}

func TestSamplesOfITCHEqualLooksDespiteAWrongTime(t *testing.T) {
	for _, amount := range []time.Duration{700 * ms, -1070 * ms, time.Hour, -170 * ms, -time.Hour}[:envtest.Size(5, 2)] {
		rec, all := record(t, func(w *store.Recording) {
			for q := moldcast.Seq(1); q < 40; q++ {
				m := fmt.Appendf(nil, "A\x00\x01..tttttt%8dB\x00\x00\x00\x01A       \x00\x00\x00\x01", q)
				since := time.Duration(q) * 100 * ms
				switch q {
				case 1:
					m = []byte("S\x00\x00..ttttttO")
				case 23:
					since += amount
				}
				fields.PutITCHTime(m, 9*time.Hour+30*time.Minute+since)
				_, err := w.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, m), 1), Time: t0, Arrival: t0})
				check(t, err)
			}
		})
		if _, r := sampledLooks(t, rec, all, "A"); r.WrongTimes != 1 || r.Degraded == r.Rows {
			t.Errorf("wrong by %v: %+v", amount, r)
		}
	}
}

// The times run from 1 s to 10 s, and then again from 2 s to 11 s.
func TestATableSaysThatItsTimesOccurAgain(t *testing.T) {
	envtest.LongOnly(t)
	const each = 9000
	lines := []string{"1ns start"}
	for i := range 2 * each {
		lines = append(lines, fmt.Sprintf("%v bid A %d 1", time.Duration(1+i/each)*time.Second+time.Duration(i%each)*ms, i+1))
	}
	rec, all := recordDEEP(t, lines...)
	looks, _ := sampledLooks(t, rec, all, "A")
	for _, l := range looks {
		if twice := l.At.Second() >= 2 && l.At.Second() < 10; twice != (l.Status == book.Degraded) {
			t.Errorf("%+v", l)
		}
	}
	for to, want := range map[time.Duration]moldcast.Seq{2 * time.Second: 0, 3 * time.Second: each + 2} {
		_, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Quotes, Range: all, To: at(to)})
		if err != nil || r.Misplaced != want {
			t.Errorf("up to %v: %+v: %v", to, r, err)
		}
	}
}

// The clock of the venue steps at random, by small and large amounts, and the send times follow it.
func TestATableHasEachMessageOfItsRangeOrWarns(t *testing.T) {
	envtest.LongOnly(t)
	random := rand.New(rand.NewPCG(envtest.Seed(), 0))
	for _, step := range []time.Duration{time.Second, 1900 * ms, 20 * time.Second} {
		lines, times := []string{"1ns start"}, []time.Duration{}
		for now := 10 * time.Minute; len(times) < 12_000; now += 10 * ms {
			if random.IntN(1500) == 0 {
				now += time.Duration(random.Int64N(int64(step*3/2))) - step
			}
			times = append(times, now)
			lines = append(lines, fmt.Sprintf("%v@%[1]v bid A %d 1", now, len(times)))
		}
		rec, all := recordDEEP(t, lines...)
		for range 40 {
			from := times[random.IntN(len(times))]
			to := from + 500*ms
			within := slices.DeleteFunc(slices.Clone(times), func(d time.Duration) bool { return d < from || d >= to })
			_, r, err := exportCSV(t.Context(), rec, export.TableConfig{What: export.Quotes, Range: all, From: at(from), To: at(to)})
			if err != nil || r.Misplaced == 0 && int(r.Rows) < len(within) {
				t.Errorf("steps of %v, from %v: want %d rows: %+v, %v", step, from, len(within), r, err)
			}
			l, err := rec.At(t.Context(), "A", at(from), 1)
			if err != nil || l.Status != book.OK {
				continue
			}
			if lacks := slices.ContainsFunc(times[l.Seq-1:], func(d time.Duration) bool { return d < from-10*ms }); lacks {
				t.Errorf("steps of %v: the look at %v lacks messages: %+v", step, from, l)
			}
		}
	}
}
