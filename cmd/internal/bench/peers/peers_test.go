package main

import (
	"math"
	"reflect"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

func TestLatenessSeparatesDelayFromDrift(t *testing.T) {
	packets := func(at func(i int) int) (pieces []moldcast.Piece) {
		for i := range 1001 {
			pieces = append(pieces, moldcast.Piece{Time: moldcast.Stamp(at(i))})
		}
		return pieces
	}
	scheduled := packets(func(i int) int { return 7e15 + i*100_000 })
	for name, test := range map[string]struct {
		at   func(i int) int
		want []float64 // p50 in ms, p99 in ms, drift in percent
	}{
		"on time":                    {func(i int) int { return 55 + i*100_000 }, []float64{0, 0, 0}},
		"10 µs late after the first": {func(i int) int { return i*100_000 + min(i, 1)*10_000 }, []float64{0.01, 0.01, 0}},
		"1 % slow":                   {func(i int) int { return i * 101_000 }, []float64{0.5, 0.99, 1}},
	} {
		got := lateness(scheduled, packets(test.at))
		for i, want := range test.want {
			if math.Abs(got[i]-want) > 0.002 {
				t.Fatalf("%s: got %v, want %v", name, got, test.want)
			}
		}
	}
}

func TestMediansAreTakenPerMeasurementAndFigure(t *testing.T) {
	results := [][]float64{{9, 1}, {70}, {1, 2}, {50}, {5, 3}, {60}}
	next := func() (figures []float64) {
		figures, results = results[0], results[1:]
		return figures
	}
	got := (&benchmark{effort: quickEffort}).medians(next, next)
	if want := [][]float64{{5, 2}, {60}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRowsShowTheRatioAndMeetTheirGoal(t *testing.T) {
	for _, test := range []struct {
		row
		want    string
		reached bool
	}{
		{row{figure: "rate", own: 324_321, tool: "a", other: 346_000, limit: 1}, "| rate | 324,000 | a: 346,000 | 0.937 (worse) |", false},
		{row{figure: "late", unit: " ms", own: 0.0225, tool: "b", other: 81, lowerIsBetter: true, limit: 0.001}, "| late | 0.0225 ms | b: 81 ms | 1/3,600 (better) |", true},
		{row{figure: "MB/s", own: 149, limit: 150}, "| MB/s | 149 | – | – |", false},
	} {
		if got := test.String(); got != test.want || test.row.reached() != test.reached {
			t.Errorf("got %s (reached: %t), want %s", got, test.row.reached(), test.want)
		}
	}
}
