package span_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/span"
)

var marketOpen = time.Date(2026, 3, 2, 14, 30, 0, 0, time.UTC)

func afterOpen(seconds int) moldcast.Stamp {
	return moldcast.StampOf(marketOpen.Add(time.Duration(seconds) * time.Second))
}

// recordSeconds stores packets of two messages, from sequence 1 on, and returns the view.
func recordSeconds(t *testing.T, sealed bool, seconds ...int) *store.View {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	a, err := store.OpenWriter(t.TempDir(), store.Options{BlockSize: 4 << 10, Batch: true})
	check(err)
	t.Cleanup(func() { a.Close() })
	session, _ := moldcast.ParseSession("TAPE")
	w, err := a.Record(store.Ref{Channel: "c", Session: session, Take: 1})
	check(err)
	msgs := moldcast.MessagesOf(moldcast.AppendMessage(moldcast.AppendMessage(nil, make([]byte, 700)), make([]byte, 700)), 2)
	for i, s := range seconds {
		_, err := w.Append(moldcast.Piece{First: moldcast.Seq(2*i + 1), Msgs: msgs, Time: afterOpen(s), Arrival: afterOpen(s)})
		check(err)
	}
	check(w.Close())
	if sealed {
		check(a.Seal(t.Context(), nil))
	}
	v, err := a.LoadOne(w.Ref(), store.FilesOnly)
	check(err)
	return v
}

func TestSearchesIgnoreOutliers(t *testing.T) {
	const far = 18 * 3600
	for name, c := range map[string]struct {
		seconds     []int
		first, last int
		packetAt    map[int]int // from a time to the index of a packet
	}{
		"ahead":             {[]int{0, 1, far, 3, 4, 5, 6, 7, 8}, 0, 8, map[int]int{1: 1, 4: 4, 8: 8, 9: 9}},
		"behind":            {[]int{0, 1, -far, 3, 4}, 0, 4, map[int]int{-5: 0, 3: 3}},
		"first ahead":       {[]int{far, 1, 2, 3}, 1, 3, map[int]int{0: 0, 2: 2}},
		"first behind":      {[]int{-far, 1, 2, 3}, 1, 3, map[int]int{2: 2}},
		"last ahead":        {[]int{0, 1, 2, far}, 0, 2, map[int]int{2: 2, 3: 4}},
		"long pause":        {[]int{0, 1, far, far + 1}, 0, far + 1, map[int]int{2: 2, far + 1: 3}},
		"step":              {[]int{40, 50, 60, 24, 34, 54, 64}, 40, 64, map[int]int{50: 1, 55: 2, 61: 6, 20: 0, 24: 3, 30: 4, 40: 0}},
		"step near the end": {[]int{40, 41, 42, 6, 7, 8}, 40, 8, map[int]int{7: 4, 20: 0, 41: 1}},
	} {
		for _, sealed := range []bool{false, true} {
			v := recordSeconds(t, sealed, c.seconds...)
			if first, last := span.TimeSpan(v, v.Extent()); !first.Equal(afterOpen(c.first).Time()) || !last.Equal(afterOpen(c.last).Time()) {
				t.Errorf("%s: the span is %v to %v", name, first, last)
			}
			for second, packet := range c.packetAt {
				if seq, err := span.SeqAt(v, 0, afterOpen(second)); err != nil || seq != moldcast.Seq(2*packet+1) {
					t.Errorf("%s: second %d is at %d, %v; want %d", name, second, seq, err, 2*packet+1)
				}
			}
		}
	}
}

// The messages 1..30 were sent on the first day, but a supplier has estimated the next day for 11..20. Whichever later packet
// another site has seen, the first day must keep all 30.
func TestEstimatesDoNotEndADayEarly(t *testing.T) {
	const day = 24 * 3600
	ref := storetest.Named("c", "TAPE")
	for witnessed := moldcast.Seq(20); witnessed <= 30; witnessed++ {
		w := storetest.Must(storetest.NewDisk().Writer().Record(ref))
		for q := moldcast.Seq(1); q <= 40; q++ {
			p := storetest.Packet(ref, q, q+1)
			p.Time = afterOpen(int(q))
			if isEstimated := 10 < q && q <= 20; isEstimated {
				p.Flags |= moldcast.Repaired
			}
			if p.Flags != 0 || q > 30 {
				p.Time = afterOpen(day + int(q))
			}
			p.Arrival = afterOpen(2 * day)
			storetest.Must(w.Append(p))
		}
		w.AddWitness(store.Witness{Packets: []store.Observation{{First: witnessed, Next: witnessed + 1, Time: afterOpen(int(witnessed))}}})
		storetest.Equal(t, "the error of Close", w.Close(), nil)
		first := storetest.Must(span.SeqsBetween(w.View(), store.Times{From: afterOpen(0), To: afterOpen(day)}))
		storetest.Equal(t, "the first day", first, storetest.Between(1, 31))
		storetest.Equal(t, "the error of Close", w.View().Archive().Close(), nil)
	}
}

func TestRecordedTimesAreFoundInAnyDisorder(t *testing.T) {
	const packets = 100
	random := rand.New(rand.NewPCG(envtest.Seed(), 0))
	seconds := make([]int, packets)
	for i := 1; i < packets; i++ {
		seconds[i] = seconds[i-1] + 1
		if random.IntN(8) == 0 {
			seconds[i] = random.IntN(packets)
		}
	}
	seqOf := func(packet int) moldcast.Seq { return moldcast.Seq(2*packet + 1) }
	for _, sealed := range []bool{false, true} {
		v := recordSeconds(t, sealed, seconds...)
		for range 200 {
			first, since := random.IntN(packets), random.IntN(2*packets)-10
			next, before := first+random.IntN(packets-first+1), since+random.IntN(10)
			var want moldcast.Seq
			if i := slices.IndexFunc(seconds[first:next], func(s int) bool { return since <= s && s < before }); i >= 0 {
				want = seqOf(first + i)
			}
			r := moldcast.Range{First: seqOf(first), Next: seqOf(next)}
			if got, err := span.FirstWithin(v, r, afterOpen(since), afterOpen(before)); err != nil || got != want {
				t.Fatalf("%v from %d s to %d s: got %d, %v; want %d", r, since, before, got, err, want)
			}

			want = seqOf(packets)
			if i := slices.IndexFunc(seconds[first:], func(s int) bool { return since <= s }); i >= 0 {
				want = seqOf(first + i)
			}
			if got, err := span.RecordedSeqAt(v, r.First, afterOpen(since)); err != nil || got != want {
				t.Fatalf("%d s after %d: got %d, %v; want %d", since, r.First, got, err, want)
			}
		}
	}
}

func TestARangeOfTimeIncludesTheDamageAtItsEnds(t *testing.T) {
	d := storetest.NewDisk()
	a := d.Writer()
	storetest.AddSegment(a, storetest.Day1, 1, 3001)
	storetest.Check(a.Close())
	file := storetest.Day1.File(disk.SegmentName(1))
	d.Flip(file, 8*len(d.Read(file))/3)
	open := func() *store.View { return storetest.Must(d.Reader().LoadOne(storetest.Day1, store.FilesOnly)) }
	v := open()
	storetest.ReadAll(t, v)
	damaged := v.Holes()[0].Range
	within := storetest.Stamp(damaged.First + moldcast.Seq(damaged.Len()/2))

	// Each search gets a View that does not know the damage yet.
	first, next := storetest.Must(span.FirstSince(open(), within)), storetest.Must(span.SeqAt(open(), 0, within))
	storetest.Equal(t, "beginning and end", moldcast.Range{First: first, Next: next}, damaged)
}
