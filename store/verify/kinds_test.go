package verify

import (
	"testing"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Audit logs of version 1.0 have these IDs. With another one, an accepted fault would count again.
func TestFaultsOfStatementsKeepTheirIDs(t *testing.T) {
	for _, c := range []struct {
		kind  verdict.Kind
		found []byte
		id    string
	}{
		{listedVanished, nil, "01bb0c1318271dbc8b913d900014dfe6ec166752a5fcbcd4a67bac94c4c2b01b"},
		{namedVanished, nil, "8dd9a03bac60d59c3c9e42278d97dae4206f6fe406e172540cada1fbbebe4ceb"},
		{otherMessages, []byte{0, 255, 37}, "1238713541bd3bdf348b5d2c69846871f561f0be5517e07fb97d804bc35dda1a"},
		{otherTimes, []byte{0, 255, 37}, "a83c85d96e7675965a704109d602060a31873093d3aacc1c194cf116fd789dd3"},
	} {
		f := store.Fault{Kind: c.kind, Session: "itch/DAY1", File: "evidence/000007.txt", FirstSeq: 11, LastSeq: 20, Problem: "a better sentence"}
		if got := listedID(f, c.found); got != c.id {
			t.Errorf("%s: got %s, want %s", c.kind, got, c.id)
		}
	}
}
