package term

import (
	"testing"
	"time"
)

func TestForecastGivesRateAndTimeLeft(t *testing.T) {
	f := rateEstimate{amount: Comma[uint64]}
	for second, step := range []struct {
		done int64
		want string
	}{
		{0, ""},
		{500_000, ""}, // The job begins at a checkpoint.
		{502_000, "  2,000/s, 4m9s left"},
		{502_000, "  1,000/s, 8m18s left"},
		{10, ""}, // A second pass begins.
		{100_010, "  100,000/s, 9s left"},
		{2_000_010, "  1,000,000/s, 0s left"}, // The recording has grown.
	} {
		if got := f.next(time.Unix(int64(second), 0), step.done, 1_000_000); got != step.want {
			t.Errorf("second %d: got %q, want %q", second, got, step.want)
		}
	}
}
