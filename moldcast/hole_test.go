package moldcast

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var (
	timedHole = Hole{Range: Range{First: 5, Next: 10}, Reason: Unrecoverable, Time: 1_500_000_001}
	plainHole = Hole{Range: Range{First: 7, Next: 8}, Reason: Damaged}
)

func TestHoleTextHasInclusiveEnds(t *testing.T) {
	for got, want := range map[string]string{
		timedHole.String():                    "5..9 (unrecoverable)",
		(&HoleError{Hole: plainHole}).Error(): "hole 7..7 (damaged); run `moldtape verify`, and then `moldtape repair`",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHoleSurvivesJSON(t *testing.T) {
	for hole, want := range map[Hole]string{
		timedHole: `{"first_seq":5,"last_seq":9,"reason":"unrecoverable","time":"1970-01-01T00:00:01.500000001Z"}`,
		plainHole: `{"first_seq":7,"last_seq":7,"reason":"damaged","time":null}`,
	} {
		if got, err := json.Marshal(hole); err != nil || string(got) != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
		read := Hole{Time: 1, Before: 2}
		if err := json.Unmarshal([]byte(want), &read); err != nil || read != hole {
			t.Errorf("%s was read as %#v, %v", want, read, err)
		}
	}
}

func TestHoleListIsAnArrayWithoutTimes(t *testing.T) {
	for want, list := range map[string]HoleList{
		`[]`: nil,
		`[{"first_seq":5,"last_seq":9,"reason":"unrecoverable"}]`: {timedHole},
	} {
		if got, err := json.Marshal(list); err != nil || string(got) != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
		var read HoleList
		if err := json.Unmarshal([]byte(want), &read); err != nil || len(read) != len(list) {
			t.Errorf("%s was read as %v, %v", want, read, err)
		}
	}
}

// placeAll returns the time of each message of a hole, which arrives in pieces of some size.
// The function timeOf gives the time of the source for the first message of a piece.
func placeAll(h Hole, size int, timeOf func(Seq) Stamp) (times []Stamp) {
	for q := h.Range.First; q < h.Range.Next; q += Seq(size) {
		n := min(size, int(h.Range.Next-q))
		p := Piece{First: q, Msgs: MessagesOf(make([]byte, n*LengthSize), n), Time: timeOf(q), Arrival: h.After + Stamp(time.Hour)}
		for p.Msgs.Len() > 0 {
			placed := h.Place(&p)
			times = append(times, slices.Repeat([]Stamp{placed.Time}, placed.Msgs.Len())...)
		}
	}
	return times
}

func TestRepairedMessagesGetTimesBetweenTheirNeighbours(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const start = Stamp(1000 * time.Hour)
		count := rapid.IntRange(1, 500).Draw(t, "messages")
		size := rapid.IntRange(1, 100).Draw(t, "size")
		h := Hole{Range: Range{First: 100, Next: 100 + Seq(count)}, Before: start}
		h.After = start + Stamp(rapid.Int64Range(0, int64(time.Hour)).Draw(t, "duration"))
		skew := Stamp(rapid.Int64Range(-int64(ClockSkew), int64(ClockSkew)).Draw(t, "skew"))
		spread := placeAll(h, size, func(Seq) Stamp { return 0 })
		ofAnotherDay := placeAll(h, size, func(q Seq) Stamp { return h.TimeAt(q) - Stamp(24*time.Hour) })
		if !slices.Equal(spread, ofAnotherDay) {
			t.Fatalf("the times of another day are used: %v", ofAnotherDay)
		}
		ofPeer := placeAll(h, 1, func(q Seq) Stamp { return h.TimeAt(q) + skew })
		for i := range count {
			even := h.TimeAt(100 + Seq(i))
			if time.Duration(spread[i]-even).Abs() > 2*time.Millisecond || ofPeer[i] != min(max(even+skew, h.Before), h.After) {
				t.Fatalf("message %d has the times %d and %d, and belongs at %d", i, spread[i], ofPeer[i], even)
			}
		}
		if !slices.IsSorted(spread) {
			t.Fatal(spread)
		}
	})
}
