package segment_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/store/internal/segment"
)

func TestACopyOfASummaryMayLackOnlyTheMembersOfLaterVersions(t *testing.T) {
	const (
		doubts    = `"doubts":[{"first_seq":5,"last_seq":6,"reason":"skipped"}],`
		holes     = `"holes":[{"first":7,"next":8,"reason":"quota","time":1800000000000000001}],`
		witnesses = `"witnesses":[{"source":"peer"}],`
		deleted   = `"provenance":{"deleted":true},`
		facts     = `"facts":{` + doubts + deleted + `"copy_of":"x","revision":3},`
		sealed    = `{` + facts + holes + witnesses + `"number":1}`
	)
	parse := func(text string) *segment.Summary {
		s := new(segment.Summary)
		if err := json.Unmarshal([]byte(text), s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	for name, c := range map[string]struct {
		old, new string
		isCopy   bool
	}{
		"unchanged":              {"", "", true},
		"an unknown member":      {holes, holes + `"later":1,`, true},
		"without a newer list":   {witnesses, "", true},
		"without a newer fact":   {`"copy_of":"x",`, "", true},
		"without a newer object": {deleted, "", true},
		"without the doubts":     {doubts, "", false},
		"without the facts":      {facts, "", false},
		"without the holes":      {holes, "", false},
		"a proved doubt":         {`"skipped"`, `"skipped","state":"proved"`, false},
		"an added end":           {doubts, doubts + `"end":9,`, false},
		"another witness":        {"peer", "other", false},
		"another nanosecond":     {"0001}", "0002}", false},
	} {
		copied := parse(strings.Replace(sealed, c.old, c.new, 1))
		if got := copied.IsCopyOf(parse(sealed)); got != c.isCopy {
			t.Errorf("%s: IsCopyOf is %v, want %v", name, got, c.isCopy)
		}
	}
}
