package arbiter_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// undoubted returns the messages of other letters than live that lie in no open discontinuity.
func (t *take) undoubted(live byte) (foreign []Range) {
	var doubted moldcast.Set
	for _, d := range t.discontinuities {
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

// unseenBorders returns the places where the letter changes, and that no open discontinuity touches.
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
		if changes && !slices.ContainsFunc(t.discontinuities, touches) {
			borders = append(borders, border)
		}
	}
	return borders
}

// The line carries one take, with gaps anywhere, also at its head. Each server holds any part of
// that take, of another one, or of both with a discontinuity between them. The node may be killed.
func TestForeignRepairsHaveAnOpenDiscontinuity(t *testing.T) {
	t.Parallel()
	mixed := 0
	for seed := range uint64(envtest.Size(10_000, 300)) {
		sources := [][]gap.Limits{{{}}, {{Reports: true}}, {{}, {}}, {{}, {Reports: true}}}[seed%4]
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: sources, Seed: seed}}, seed)
		if w.random.IntN(4) > 0 {
			w.restart = Seq(100 + w.random.IntN(400))
			w.declared = []Range{{First: w.restart - Seq(1+w.random.IntN(50)), Next: w.restart + 1}}
		}
		live := oneOf[byte](w, 'a', 'b')
		check := func() {
			if foreign := w.takes[0].undoubted(live); len(foreign) > 0 {
				t.Fatalf("seed %d: no discontinuity has %v: %s", seed, foreign, w.summary())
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
			if len(w.takes) == 0 {
				continue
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

// A peer has its own lines, so it may change its take while ours continues.
func TestAPeerThatChangesItsTakeLeavesAnOpenDiscontinuity(t *testing.T) {
	for seed := range uint64(envtest.Size(2000, 100)) {
		isStream := seed%2 == 0
		w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: isStream}}}}, seed)
		changesAt, gapEvery := w.random.IntN(150), oneOf(w, 2, 10, 30)
		w.servers[0] = server{'a', parseRange("1..5000")}
		for i := range 220 {
			if i == changesAt && i < 100 {
				w.servers[0].letter = 'b'
			}
			if i%gapEvery != 1 || i > changesAt+3 {
				w.offer(packet(0, 0, 'a', Range{First: Seq(10*i + 201), Next: Seq(10*i + 211)}))
			}
			w.wait(50 * time.Millisecond)
			if len(w.takes[0].undoubted('a')) > 0 || changesAt >= 100 && len(w.takes[0].discontinuities) > 0 {
				t.Fatalf("seed %d: %s", seed, w.summary())
			}
		}
	}
}

// Take b begins with the same 40 messages as take a. One server has a part of it, and the other all of a.
func TestACommonBeginningLinksNothing(t *testing.T) {
	for _, script := range []string{"A 1..40; A 301..700", "A 301..700"} {
		for _, isStream := range []bool{false, true} {
			w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{Reports: isStream}, {}}}}, 1)
			w.restart = 41
			w.run("server 0 a 1..290;" + script + strings.Repeat("; wait 1s; A heartbeat=701", 12))
			w.restart = 0
			w.run("server 1 a 1..700; wait 1m")
			if got := w.takes[0]; !got.isMixed() || len(got.undoubted('a')) > 0 {
				t.Errorf("%s: %s", script, w.summary())
			}
		}
	}
}

func (w *world) serveFromPeer(r fill.Request) {
	part, isHeld := w.peer.held.Cut(r.Range)
	if !isHeld && w.cfg.Gap.Sources[r.Source].Reports { // A stream begins at the next message that it holds.
		part, isHeld = w.peer.held.Cut(Range{First: part.Next, Next: r.Next})
	}
	if !isHeld {
		part = Range{}
	}
	w.servers[r.Source] = server{'a', part}
	w.declared = nil
	for _, d := range w.peer.discontinuities {
		if d.Reason != moldcast.Skipped { // The archive cuts off the lower neighbour too.
			d.Range.First--
		}
		w.declared = append(w.declared, d.Range)
	}
}

// A node proves nothing within its own discontinuity, so two nodes could wait for each other. They lose adjacent
// packets, at the beginning and after pauses. Their link may be down for some seconds.
func TestPeersThatRepairEachOtherKeepNoDiscontinuity(t *testing.T) {
	for seed := range uint64(envtest.Size(400, 20)) {
		cfg := arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: seed%2 == 0}}}}
		nodes := []*world{newWorld(t, cfg, seed), newWorld(t, cfg, seed)}
		lossEvery, downFor := 3+nodes[0].random.IntN(100), oneOf(nodes[0], 0, 250)
		for i := range 1200 {
			for n, w := range nodes {
				w.peer = nil
				clear(w.servers)
				if other := nodes[1-n]; len(other.takes) > 0 && (i < 100 || i >= 100+downFor) {
					w.peer = other.takes[0]
				}
				if i < 3 || i > 500 || (i-3)%lossEvery != n {
					w.offer(packet(0, 0, 'a', Range{First: Seq(10*i + 1), Next: Seq(10*i + 11)}))
				}
			}
			for turn := range 20 {
				nodes[turn%2].wait(2 * time.Millisecond)
			}
		}
		for _, w := range nodes {
			if got := w.takes[0]; got.held.Count() != 12_000 || len(got.discontinuities) > 0 {
				t.Fatalf("seed %d: %.500s", seed, w.summary())
			}
		}
	}
}

func (w *world) run(script string) {
	for command := range strings.SplitSeq(script, ";") {
		w.execute(strings.Fields(command))
	}
}

// The take has an open discontinuity exactly if the server's own discontinuity divides the repair from its neighbours.
// All messages are fetched in any case.
func TestADoubtOfAServerComesWithItsMessages(t *testing.T) {
	for seed := range uint64(200) {
		w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: seed%2 == 0}}, Seed: seed}}, seed)
		w.requestLoss = 0.2 * float64(seed%2) // A stream loses none.
		first := 190 + Seq(w.random.IntN(40))
		theirs, lost := Range{First: first, Next: first + 2 + Seq(w.random.IntN(30))}, parseRange("201..220")
		w.run(fmt.Sprintf("server 0 a 1..300; A 1..50; A 61..100; wait %dms; A 101..200", w.random.IntN(1200)))
		w.declared = []Range{theirs}
		w.run("A 221..300; A end=301; wait 20s")
		isNeeded, isAllowed := theirs.Intersect(lost).Len() > 1, theirs.Overlaps(lost)
		got := w.takes[0]
		if hasDoubt := len(got.discontinuities) > 0; got.held.Count() != 300 || isNeeded && !hasDoubt || hasDoubt && !isAllowed {
			t.Errorf("seed %d: the server doubts %v: %s", seed, theirs, w.summary())
		}
	}
}

// A server holds one or two takes, with a possible restart between them. The lines carry one of
// the takes, and have gaps anywhere but in that discontinuity. The server comes up at any time.
func TestAComparisonCountsOnlyForItsSideOfAServersDiscontinuity(t *testing.T) {
	for seed := range uint64(600) {
		isStream := seed%3 == 0
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{Reports: isStream}}}}, seed)
		w.declared = []Range{parseRange("295..305")}
		live := byte('a')
		if w.random.IntN(3) > 0 {
			w.restart = 300
			live += byte(w.random.IntN(2))
		}
		isSilentlyMixed := func() bool { return len(w.takes[0].letters) > 1 && len(w.takes[0].discontinuities) == 0 }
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
			if len(w.takes) > 0 && isSilentlyMixed() {
				t.Fatalf("seed %d: a kill would lose the doubt: %s", seed, w.summary())
			}
		}
		w.wait(time.Minute)
		got := w.takes[0]
		isNeedless := w.restart == 0 && len(got.discontinuities) > 0
		if isSilentlyMixed() || isNeedless {
			t.Fatalf("seed %d: %s", seed, w.summary())
		}
	}
}

// Two answers of these servers may never overlap. They still prove their repairs, also after a pause.
func TestEveryKindOfServerLeavesNoDiscontinuity(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(1000, 40)) {
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{}}, Seed: seed}}, seed)
		w.loss, w.requestLoss = 0.05, 0.05
		perPacket := Seq(1)
		if seed%2 == 0 {
			w.padding = oneOf(w, 400, 680, 700, 1380)
		} else {
			perPacket = oneOf[Seq](w, 1, 1, 5, 40)
			w.resends = perPacket
		}
		s := w.sender('a', 0)
		for i := range 600 {
			s.lines = []int{0}
			if i%200 >= 150 { // The line is cut, and the sender may have restarted in this time.
				s.lines = nil
				w.wait(oneOf(w, 0, 50*time.Millisecond))
			}
			s.emit(moldcast.Data, perPacket)
			w.wait(time.Millisecond)
		}
		s.lines = []int{0}
		s.emit(moldcast.Data, perPacket)
		s.idle(moldcast.Heartbeat, 15)
		if got := w.takes[0]; got.held.Count() != uint64(s.next-1) || len(got.discontinuities) > 0 {
			t.Errorf("seed %d, padding %d, packets of %d: %.400s", seed, w.padding, w.resends, w.summary())
		}
	}
}

// A server may hold long parts of a hole. All of them are fetched, and nothing else leaves a discontinuity.
func TestAllThatASourceHoldsIsFetched(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(1000, 30)) {
		w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: seed%2 == 0}}, Seed: seed}}, seed)
		w.peer = new(take)
		w.peer.held.Add(parseRange(oneOf(w, "1..400", "101..300", "50..250", "150..400", "120..280")))
		if first := Seq(185 + w.random.IntN(30)); seed%4 == 1 {
			w.peer.held.Remove(Range{First: first, Next: first + Seq(1+w.random.IntN(5))})
		}
		w.wantAllOfThePeer()
	}
}

// The server holds neither end of the hole, and lacks a few messages in its middle. The seed selects the pauses between the retries.
func TestTwoPartsInTheMiddleOfAHoleAreFetched(t *testing.T) {
	w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{}}, Seed: 805}}, 0)
	w.peer = new(take)
	w.peer.held.Add(parseRange("120..193"))
	w.peer.held.Add(parseRange("198..280"))
	w.wantAllOfThePeer()
}

// wantAllOfThePeer opens the hole 101..300, and checks that all is fetched that the peer holds of it.
func (w *world) wantAllOfThePeer() {
	w.run("A 1..100; A 301..400" + strings.Repeat("; wait 1s; A heartbeat=401", 300))
	got, held := w.takes[0], w.peer.held.Ranges()
	lacksSome := slices.ContainsFunc(held, func(r Range) bool { return !got.held.Includes(r) })
	if lacksSome || w.peer.held.Count() == 400 && len(got.discontinuities) > 0 {
		w.t.Errorf("seed %d: the server has %v: %.400s", w.cfg.Gap.Seed, held, w.summary())
	}
}

// More long gaps are repaired at once than a recording can have discontinuities.
func TestManyDiscontinuitiesAtOnceAllEnd(t *testing.T) {
	w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{}}}}, 1)
	w.requestLoss = 0.4
	w.servers[0] = server{'a', parseRange("1..300000")}
	for q := Seq(1); q < 200_000; q += 200 {
		w.offer(packet(0, 1, 'a', Range{First: q, Next: q + 10}))
	}
	most := 0
	for range 6000 {
		w.offer(packet(0, 1, 'a', Range{First: 199_811, Next: 199_811}))
		w.wait(10 * time.Millisecond)
		most = max(most, len(w.takes[0].discontinuities))
	}
	if got := w.takes[0]; got.held.Len() != 1 || len(got.discontinuities) > 0 || most < 50 || most > 90 {
		t.Errorf("at most %d discontinuities: %.400s", most, w.summary())
	}
}

// A server whose answers never overlap changes its take at any moment. The hole lies anywhere, also at an end.
func TestAdjoiningAnswersOfTwoTakesLeaveAnOpenDiscontinuity(t *testing.T) {
	t.Parallel()
	mixed := 0
	for seed := range uint64(envtest.Size(5000, 300)) {
		w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{}}, Seed: seed}}, seed)
		w.padding, w.requestLoss = 1380, oneOf(w, 0, 0.1)
		if seed%2 == 0 {
			w.padding, w.resends = 0, 1
		}
		before, after := byte('a'), byte('b')
		if w.random.IntN(2) == 0 {
			before, after = after, before
		}
		w.servers[0] = server{before, parseRange("1..60")}
		changesAt := 1 + w.random.IntN(15)
		w.onRequest = func() {
			if changesAt--; changesAt == 0 {
				w.servers[0].letter = after
			}
		}
		lost := parseRange(oneOf(w, "1..10", "21..21", "21..30", "51..60"))
		for q := Seq(1); q <= 60; q++ {
			if !lost.Contains(q) {
				w.offer(packet(0, 1, 'a', moldcast.Only(q)))
			}
		}
		for range 20 {
			w.offer(packet(0, 1, 'a', Range{First: 61, Next: 61}))
			w.wait(time.Second / 2)
			if foreign := w.takes[0].undoubted('a'); len(foreign) > 0 {
				t.Fatalf("seed %d: no discontinuity has %v: %s", seed, foreign, w.summary())
			}
		}
		mixed += len(w.takes[0].letters) - 1
	}
	if mixed == 0 {
		t.Error("no server has supplied another take")
	}
}

// Each message of a long repair needs one request, and the proof of all needs only a few more.
func TestLongRepairsOfLargeMessagesAreProved(t *testing.T) {
	w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{}}}}, 1)
	w.padding = 1380
	w.servers[0] = server{'a', parseRange("1..6000")}
	w.offer(packet(0, 1, 'a', moldcast.Only(6000)))
	w.wait(5 * time.Second)
	if got := w.takes[0]; got.held.Count() != 6000 || len(got.discontinuities) > 0 || w.datagrams > 7500 {
		t.Errorf("%d requests: %.400s", w.datagrams, w.summary())
	}
}

// The first answer for the time before a late join repeats no stored message.
func TestLateJoinIsRepairedFromAnyDistance(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(1000, 40)) {
		name := []string{"", "", "iex-tp"}[seed%3]
		source := gap.Limits{Reports: seed%3 > 0}
		w := newWorld(t, arbiter.Config{From: 1, Feed: propertiesOf(t, name), Gap: gap.Config{Sources: []gap.Limits{source}, Seed: seed}}, seed)
		w.distance = oneOf(w, 0, 20*time.Millisecond, 100*time.Millisecond, 400*time.Millisecond)
		w.servers[0] = server{'a', parseRange(oneOf(w, "1..2100", "1..2100", "1..1000"))}
		w.perRead = 500
		w.run("A 2001..2100" + strings.Repeat("; wait 1s; A heartbeat=2101", 30))
		isHeld := w.servers[0].held.Next > 2001 || name == "" // A peer of a venue's feed must repeat a message.
		if got := w.takes[0]; isHeld && !got.held.Includes(w.servers[0].held) {
			t.Errorf("seed %d, %v away: %.400s", seed, w.distance, w.summary())
		}
	}
}

// After a restart, the server lacks the gaps of the old take, and so it seems silent. Those
// gaps must not use up the few requests that it then gets.
func TestGapsOfAnOldTakeDoNotStarveTheNewOne(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(200, 20)) {
		w := newWorld(t, arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{}}, Seed: seed}}, seed)
		w.run("A 1..3000")
		for q := 3011; q < 3400; q += 20 {
			w.run(fmt.Sprintf("A %d..%d", q, q+9))
		}
		w.run("wait 2s; A 3401..3410; wait 2s; A 3411..3420; A 3431..3440; wait 500ms")
		w.run("server 0 b 1..300; A 1..200 b; A 211..300 b")
		w.wait(6 * time.Second) // New gaps share one request in 2 s, and the last old one may need two more.
		if got := w.takes[1].String(); got != "b[1..300] current" {
			t.Errorf("seed %d: the new take is %s", seed, got)
		}
	}
}
