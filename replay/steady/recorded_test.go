package steady_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/replay/steady"
)

func TestRecordedTimesAreFoundInAnyDisorder(t *testing.T) {
	const packets = 100
	random := rand.New(rand.NewPCG(testenv.Seed(), 0))
	seconds := make([]int, packets)
	for i := 1; i < packets; i++ {
		seconds[i] = seconds[i-1] + 1
		if random.IntN(8) == 0 {
			seconds[i] = random.IntN(packets)
		}
	}
	seqOf := func(packet int) moldcast.Seq { return moldcast.Seq(2*packet + 1) }
	for _, sealed := range []bool{false, true} {
		v := record(t, sealed, seconds...)
		for range 200 {
			first, since := random.IntN(packets), random.IntN(2*packets)-10
			next, before := first+random.IntN(packets-first+1), since+random.IntN(10)
			var want moldcast.Seq
			if i := slices.IndexFunc(seconds[first:next], func(s int) bool { return since <= s && s < before }); i >= 0 {
				want = seqOf(first + i)
			}
			r := moldcast.Range{First: seqOf(first), Next: seqOf(next)}
			if got, err := steady.FirstWithin(v, r, at(since), at(before)); err != nil || got != want {
				t.Fatalf("%v from %d s to %d s: got %d, %v; want %d", r, since, before, got, err, want)
			}

			want = seqOf(packets)
			if i := slices.IndexFunc(seconds[first:], func(s int) bool { return since <= s }); i >= 0 {
				want = seqOf(first + i)
			}
			if got, err := steady.RecordedSeqAt(v, r.First, at(since)); err != nil || got != want {
				t.Fatalf("%d s after %d: got %d, %v; want %d", since, r.First, got, err, want)
			}
		}
	}
}
