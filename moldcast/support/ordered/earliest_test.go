package ordered

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestEarliestAgreesWithASearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for n := 1; n < 70; n++ {
		e := NewEarliest[int64](n)
		times := slices.Repeat([]int64{math.MaxInt64}, n)
		for range 1000 {
			source := random.IntN(n)
			times[source] = []int64{math.MaxInt64, random.Int64N(20) - 2}[random.IntN(2)]
			e.Set(source, times[source])
			want := slices.Min(times)
			if e.Time() != want || e.Source() != slices.Index(times, want) {
				t.Fatalf("source %d at %d is not the first of %v", e.Source(), e.Time(), times)
			}
		}
	}
}
