package moldcast

import (
	"encoding/json"
	"testing"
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
