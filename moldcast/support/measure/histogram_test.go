package measure

import (
	"math"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestQuantilesAndOctavesMatchTheValues(t *testing.T) {
	random := envtest.Rand(1, 1)
	var h, other Histogram
	var values []int64
	for i := range 10_000 {
		v := random.Int64N(1 << random.IntN(topBits))
		values = append(values, v)
		[]*Histogram{&h, &other}[i%2].Add(v)
	}
	h.Merge(&other)
	slices.Sort(values)
	for i, want := range values {
		if got := h.Quantile((float64(i) + 0.5) / float64(h.Count())); got < want || got > want+want/32 {
			t.Fatalf("value %d is %d, and its quantile is %d", i, want, got)
		}
	}
	h.Octaves(0, topBits, func(top int64, count uint64) {
		if want, _ := slices.BinarySearch(values, top+1); count != uint64(want) {
			t.Errorf("%d values up to %d, want %d", count, top, want)
		}
	})
}

func TestValuesOutsideTheRange(t *testing.T) {
	var h Histogram
	h.Add(-5)
	h.Add(math.MaxInt64)
	if h.Quantile(0) != 0 || h.Quantile(1) != math.MaxInt64 || h.Max() != math.MaxInt64 {
		t.Errorf("the values lie between %d and %d", h.Quantile(0), h.Quantile(1))
	}
}
