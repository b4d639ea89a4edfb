package arbiter_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
)

func (w *world) run(script string) {
	for command := range strings.SplitSeq(script, ";") {
		w.execute(strings.Fields(command))
	}
}

// The server gets a join before or after its check. The take has that doubt exactly if
// the server has supplied one of those messages. Behind a proxy, the join may also cut off a repair afterwards.
func TestADoubtOfAServerComesWithItsMessages(t *testing.T) {
	for seed := range uint64(200) {
		w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: seed%2 == 0}}}}, seed)
		w.requestLoss = 0.2 * float64(seed%2) // A stream loses none.
		w.isDirect = seed%4 != 1
		first := 190 + Seq(w.random.IntN(40))
		theirs, lost := Range{First: first, Next: first + 2 + Seq(w.random.IntN(30))}, parseRange("201..220")
		if w.random.IntN(2) == 0 {
			w.declared = theirs
		}
		w.run(fmt.Sprintf("server 0 a 1..300; A 1..50; A 61..100; wait %dms; A 101..200", w.random.IntN(1200)))
		w.declared = theirs
		w.run("A 221..300")
		switch seed % 3 {
		case 0:
			w.run("wait 5s")
		case 1:
			w.run("A end=301")
		case 2:
			w.arbiter.BeginStop()
		}
		w.run("wait 2s")
		hasDoubt := slices.ContainsFunc(w.takes[0].joins, func(d moldcast.Doubt) bool {
			return d.Reason == moldcast.Unconfirmed && d.Range.Intersect(theirs) == theirs
		})
		isNeeded := !theirs.Intersect(lost).Empty()
		if isNeeded && !hasDoubt || !isNeeded && hasDoubt && w.isDirect {
			t.Errorf("seed %d: the server doubts %v: %s", seed, theirs, w.summary())
		}
	}
}

// A server holds one or two takes, with an unchecked join between them. The lines carry one of
// the takes, and have gaps anywhere but in that join. The server comes up at any time.
func TestAComparisonCountsOnlyForItsSideOfAServersJoin(t *testing.T) {
	mixed := 0
	for seed := range uint64(600) {
		isStream := seed%3 == 0
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{Reports: isStream}}}}, seed)
		w.isDirect = seed%3 == 1
		w.declared = parseRange("295..305")
		live := byte('a')
		if w.random.IntN(3) > 0 {
			w.restart = 300
			live += byte(w.random.IntN(2))
		}
		isSilentlyMixed := func() bool { return len(w.takes[0].letters) > 1 && len(w.takes[0].joins) == 0 }
		joinsAt, upAt := w.random.IntN(3), w.random.IntN(60)
		for i := joinsAt; i < 60; i++ {
			if i >= upAt {
				w.servers[0] = server{'a', parseRange("1..600")}
			}
			r := Range{First: Seq(10*i + 1), Next: Seq(10*i + 11)}
			mayBeLost := r.Intersect(parseRange("281..320")).Empty() && i < 59
			if !mayBeLost || w.random.IntN(15) > 0 {
				w.offer(packet(0, 0, live, r))
			}
			w.wait(10 * time.Millisecond)
			if len(w.takes) > 0 && (isStream || w.isDirect) && isSilentlyMixed() {
				t.Fatalf("seed %d: a kill would lose the doubt: %s", seed, w.summary())
			}
		}
		w.wait(time.Minute)
		got := w.takes[0]
		mixed += len(got.letters) - 1
		isNeedless := w.restart == 0 && (isStream || w.isDirect) && len(got.joins) > 0
		if isSilentlyMixed() || isNeedless {
			t.Fatalf("seed %d: %s", seed, w.summary())
		}
	}
	if mixed == 0 {
		t.Error("no server has supplied another take")
	}
}
