package arbiter_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/envtest"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// undoubted returns the messages of other letters than live that lie in no open join.
func (t *take) undoubted(live byte) (foreign []Range) {
	var doubted moldcast.Set
	for _, d := range t.joins {
		doubted.Add(d.Range)
	}
	for letter, set := range t.letters {
		for _, r := range set.Ranges() {
			if letter != live {
				foreign = append(foreign, doubted.Missing(r)...)
			}
		}
	}
	return foreign
}

// unseenBorders returns the places where the letter changes, and that no open join touches.
func (t *take) unseenBorders() (borders []Range) {
	if !t.isMixed() {
		return nil
	}
	parts := slices.Concat(t.letters['a'].Ranges(), t.letters['b'].Ranges())
	slices.SortFunc(parts, func(a, b Range) int { return int(a.First - b.First) })
	for i, upper := range parts[1:] {
		border := Range{First: parts[i].Next - 1, Next: upper.First + 1}
		changes := t.letters['a'].Contains(border.First) != t.letters['a'].Contains(upper.First)
		touches := func(d moldcast.Doubt) bool { return !d.Range.Intersect(border).Empty() }
		if changes && !slices.ContainsFunc(t.joins, touches) {
			borders = append(borders, border)
		}
	}
	return borders
}

// The line carries one take, with gaps anywhere, also at its head. Each server holds any part of
// that take, of another one, or of both with a join between them. The node may be killed.
func TestForeignRepairsHaveAnOpenJoin(t *testing.T) {
	t.Parallel()
	mixed := 0
	for seed := range uint64(envtest.Scaled(10_000, 500)) {
		sources := [][]gap.Limits{{{}}, {{Reports: true}}, {{}, {}}, {{}, {Reports: true}}}[seed%4]
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: sources, Seed: seed}}, seed)
		w.isDirect = w.random.IntN(4) > 0
		if w.random.IntN(4) > 0 {
			w.restart = Seq(100 + w.random.IntN(400))
			w.declared = Range{First: w.restart - Seq(1+w.random.IntN(50)), Next: w.restart + 1}
		}
		live := oneOf[byte](w, 'a', 'b')
		check := func() {
			if foreign := w.takes[0].undoubted(live); len(foreign) > 0 {
				t.Fatalf("seed %d: no join has %v: %s", seed, foreign, w.summary())
			}
		}
		joinsAt, cut := w.random.IntN(3), 0
		for i := joinsAt; i < 60; i++ {
			if s := &w.servers[w.random.IntN(len(sources))]; s.letter == 0 && w.random.IntN(10) == 0 {
				first := Seq(1 + 10*w.random.IntN(2)*w.random.IntN(50))
				*s = server{oneOf(w, 'a', 'a', live), Range{First: first, Next: first + oneOf[Seq](w, 100, 600)}}
			}
			if cut <= 0 && i > joinsAt+2 && w.random.IntN(7) == 0 {
				cut = 1 + w.random.IntN(4)
			}
			r := Range{First: Seq(10*i + 1), Next: Seq(10*i + 11)}
			switch {
			case cut <= 0:
				w.offer(packet(0, 0, live, r))
			case w.random.IntN(2) == 0:
				w.offer(packet(0, 0, live, Range{First: r.Next, Next: r.Next}))
			}
			cut--
			w.wait(oneOf(w, 10*time.Millisecond, 10*time.Millisecond, 300*time.Millisecond))
			if !w.isDirect || len(w.takes) == 0 {
				continue // Behind a proxy, only the next inquiry shows the joins.
			}
			check()
			if w.random.IntN(100) == 0 {
				w.kill()
				w.start()
			}
		}
		w.wait(20 * time.Second)
		check()
		mixed += len(w.takes[0].letters) - 1
	}
	if mixed == 0 {
		t.Error("no server has supplied another take")
	}
}
