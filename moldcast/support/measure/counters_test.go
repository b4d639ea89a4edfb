package measure

import (
	"maps"
	"testing"
)

type Gaps struct {
	Opened uint64 `json:"gaps_opened,omitempty"`
}

type stats struct {
	Requests uint64 `json:"received" total:"requests"`
	Gaps
	Encoded uint64    `json:"encoded"`
	Pending int       `json:"pending"`
	Early   uint64    `json:"-"`
	Ends    [2]uint64 `json:"-"`
}

var sample = stats{Requests: 1, Gaps: Gaps{2}, Encoded: 3, Pending: 4, Early: 5, Ends: [2]uint64{6, 7}}

func TestAddSumsEveryField(t *testing.T) {
	sum := sample
	Add(&sum, sample)
	want := stats{Requests: 2, Gaps: Gaps{4}, Encoded: 6, Pending: 8, Early: 10, Ends: [2]uint64{12, 14}}
	if sum != want {
		t.Errorf("got %+v, want %+v", sum, want)
	}
}

func TestTotalsOmitLevelsAndHiddenFields(t *testing.T) {
	want := map[string]uint64{"requests": 1, "gaps_opened": 2, "encoded": 3}
	if got := Totals(sample); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
