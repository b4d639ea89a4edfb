package inspect

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// roughDay returns packets with holes, repairs, equal times, and steps back of up to maxBack ns.
func roughDay(random *rand.Rand, maxBack int64) (pieces []moldcast.Piece) {
	seq, now := moldcast.Seq(1), moldcast.Stamp(1e18)
	for range 400 {
		now += moldcast.Stamp(random.Int64N(1<<random.IntN(16)) * 5000)
		var framed []byte
		count := 1 + random.IntN(5)
		for range count {
			framed = moldcast.AppendMessage(framed, make([]byte, random.IntN(200)))
		}
		p := moldcast.Piece{First: seq, Msgs: moldcast.MessagesOf(framed, count), Time: now}
		switch random.IntN(10) {
		case 0:
			p.First += 3
		case 1:
			p.Flags = moldcast.Repaired
		case 2:
			p.Time -= moldcast.Stamp(random.Int64N(maxBack))
		}
		pieces = append(pieces, p)
		seq = p.Range().Next
	}
	return pieces
}

// runsWithin tries all runs of packets, and returns the traffic of those that fit a window.
func runsWithin(pieces []moldcast.Piece, window float64) map[moldcast.Range]map[string]uint64 {
	runs := map[moldcast.Range]map[string]uint64{}
	for i, first := range pieces {
		low, high := first.Time, first.Time
		var messages, bytes uint64
		for n, p := range pieces[i:] {
			messages += uint64(p.Msgs.Len())
			bytes += uint64(66 + 20 + len(p.Msgs.Framed()))
			if first.Flags != 0 || p.Flags != 0 {
				continue
			}
			low, high = min(low, p.Time), max(high, p.Time)
			if time.Duration(high-low).Seconds() < window {
				runs[moldcast.Range{First: first.First, Next: p.Range().Next}] = map[string]uint64{"packets": uint64(n + 1), "messages": messages, "bits": bytes}
			}
		}
	}
	return runs
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestBurstsAreTheBusiestRuns(t *testing.T) {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true, MinFree: 1})
	check(t, err)
	defer a.Close()
	for round := range envtest.Size(20, 2) {
		maxBack := []int64{100e3, 2e9}[round%2]
		pieces := roughDay(envtest.Rand(4, uint64(round)), maxBack)
		r, err := a.Record(store.Ref{Channel: fmt.Sprint(round), Take: 1})
		check(t, err)
		for _, p := range pieces {
			_, err := r.Append(p)
			check(t, err)
		}
		found, err := FindBursts(t.Context(), r.View(), r.View().Extent(), func(_, _ uint64) {})
		check(t, err)
		if len(found.Bursts) < 3 || len(found.Notes) != 3 {
			t.Fatalf("want bursts, and notes on holes, repairs and steps: %+v", found)
		}
		for _, b := range found.Bursts {
			runs := runsWithin(pieces, b.Window)
			own := runs[moldcast.Range{First: b.FirstSeq, Next: b.LastSeq + 1}]
			if own["packets"] != b.Packets || own["messages"] != b.Messages || own["bits"] != b.WireBytes {
				t.Fatalf("%+v is not a run within its window: %v", b, own)
			}
			for seqs, other := range runs {
				for _, m := range b.Most {
					if other[m] > own[m] && round%2 == 0 { // A long step back divides a burst.
						t.Fatalf("%v has more %s than %+v", seqs, m, b)
					}
				}
			}
		}
		check(t, r.Close())
	}
}

func TestWindowIsBoundedAtAnyRate(t *testing.T) {
	envtest.LongOnly(t)
	const packets = 3 * exactStarts
	w := burstWindow{width: time.Second}
	var at position
	for i := range moldcast.Stamp(packets) {
		before := at
		at.traffic[inPackets]++
		w.add(&before, &at, i)
	}
	if got := w.busiest[inPackets].amount(inPackets); got != packets || len(w.starts) > exactStarts*101/100 {
		t.Errorf("the burst has %d packets, and the window %d starts", got, len(w.starts))
	}
}
