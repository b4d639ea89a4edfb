package main

import (
	"bytes"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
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

func TestSearchFindsTheLossFreeRate(t *testing.T) {
	const senderTop, precision = 400_000, 0.03
	for _, capacity := range []float64{50_000, 390_000, 900_000} {
		r := rateSearch{high: math.Inf(1)}
		for i := 0; i < 10 && !r.done(precision); i++ {
			sent := min(r.next(), senderTop)
			r.update(sent, sent <= capacity)
		}
		want := min(capacity, senderTop)
		if r.low > want || r.low < (1-precision)*want || r.senderLimited != (capacity > senderTop) {
			t.Errorf("a capacity of %.0f gives %+v", capacity, r)
		}
	}
}

func TestAnswersHaveTheMessagesThatWereSent(t *testing.T) {
	for _, c := range newVenue(&sender{feed: bench.Generate(100, small.messages)}, 7).channels {
		var framed []byte
		for range 300 { // The feed repeats several times.
			framed = append(framed, c.nextPacket().framed...)
		}
		sent := moldcast.MessagesOf(framed, int(c.next-1))
		for skipped := range sent.Len() {
			request := moldcast.Request{Session: c.session, First: moldcast.Seq(1 + skipped), Count: uint16(1 + skipped%90)}
			_, rest := sent.Split(skipped)
			want, _ := rest.Split(rest.Fit(int(request.Count), answerSize-moldcast.HeaderSize))
			got, err := moldcast.Parse(c.answer(nil, request))
			if err != nil || !bytes.Equal(got.Msgs.Framed(), want.Framed()) {
				t.Fatalf("%v: got %d messages and the error %v, want %d", request, got.Msgs.Len(), err, want.Len())
			}
		}
	}
}

func TestSealingCountsOnlyTheJournalsThatAreSealed(t *testing.T) {
	w := newCaptureMonitor()
	for second, journals := range []string{"", "1", "1", "1 2", "1 2", "2", "2 3", "2 3", "2 3 4", "3 4", "3 4"} {
		w.seeJournals(time.Duration(second)*time.Second, strings.Fields(journals))
	}
	if len(w.sealed) != 2 || w.sealedUntil != 6*time.Second || w.sealing != 5*time.Second {
		t.Errorf("got %+v, want 2 journals of 6 s that were sealed in 5 s", w)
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
		{row{figure: "lost", lowerIsBetter: true}, "| lost | 0 | – | – |", true},
	} {
		if got := test.String(); got != test.want || test.row.reached() != test.reached {
			t.Errorf("got %s (reached: %t), want %s", got, test.row.reached(), test.want)
		}
	}
}
