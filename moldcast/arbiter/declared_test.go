package arbiter_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// The server gets a join before or after its check. The take has that doubt exactly if
// the server has supplied one of those messages.
func TestADoubtOfAServerComesWithItsMessages(t *testing.T) {
	for seed := range uint64(200) {
		w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: seed%2 == 0}}}}, seed)
		w.requestLoss = 0.2 * float64(seed%2) // A stream loses none.
		run := func(script string) {
			for command := range strings.SplitSeq(script, ";") {
				w.execute(strings.Fields(command))
			}
		}
		first := 190 + Seq(w.random.IntN(40))
		theirs, lost := Range{First: first, Next: first + 2 + Seq(w.random.IntN(30))}, parseRange("201..220")
		if w.random.IntN(2) == 0 {
			w.declared = theirs
		}
		run(fmt.Sprintf("server 0 a 1..300; A 1..50; A 61..100; wait %dms; A 101..200", w.random.IntN(1200)))
		w.declared = theirs
		run("A 221..300")
		switch seed % 3 {
		case 0:
			run("wait 5s")
		case 1:
			run("A end=301")
		case 2:
			w.arbiter.BeginStop()
		}
		run("wait 2s")
		hasDoubt := slices.Contains(w.takes[0].joins, moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: theirs})
		if hasDoubt == theirs.Intersect(lost).Empty() {
			t.Errorf("seed %d: the server doubts %v: %s", seed, theirs, w.summary())
		}
	}
}
