package arbiter_test

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/envtest"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// A peer has its own lines, so it may change its take while ours continues.
func TestAPeerThatChangesItsTakeLeavesAnOpenJoin(t *testing.T) {
	for seed := range uint64(envtest.Scaled(2000, 100)) {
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
		}
		isNeedless := changesAt >= 100 && w.arbiter.Counters.UncheckedJoins > 0
		if len(w.takes[0].undoubted('a')) > 0 || isNeedless {
			t.Fatalf("seed %d: %s", seed, w.summary())
		}
	}
}

// Take b begins with the same 40 messages as take a. One server has a part of it, and the other all of a.
func TestACommonBeginningLinksNothing(t *testing.T) {
	for _, script := range []string{"A 1..40; A 301..700", "A 301..700"} {
		for _, isStream := range []bool{false, true} {
			w := newWorld(t, arbiter.Config{From: 1, Gap: gap.Config{Sources: []gap.Limits{{Reports: isStream}, {}}}}, 1)
			w.restart = 41
			w.run("server 0 a 1..300;" + script + "; wait 12s")
			w.restart = 0
			w.run("server 1 a 1..700; wait 1m")
			if got := w.takes[0]; !got.isMixed() || len(got.undoubted('a')) > 0 {
				t.Errorf("%s: %s", script, w.summary())
			}
		}
	}
}

func (w *world) serveFromPeer(r arbiter.Request) {
	part, isHeld := w.peer.held.Cut(r.Range)
	if !isHeld {
		part = Range{}
	}
	w.servers[r.Source] = server{'a', part}
	w.declared = Range{}
	for _, d := range w.peer.joins {
		w.declared = w.declared.Span(d.Range)
	}
}

// Two nodes inherit each other's joins, so even a brief one could stay. They lose adjacent
// packets, at the beginning and after pauses. Their link may be down for some seconds.
func TestPeersThatRepairEachOtherKeepNoJoin(t *testing.T) {
	for seed := range uint64(envtest.Scaled(400, 20)) {
		cfg := arbiter.Config{Gap: gap.Config{Sources: []gap.Limits{{Reports: seed%2 == 0}}}}
		nodes := []*world{newWorld(t, cfg, seed), newWorld(t, cfg, seed)}
		lossEvery, downFor := 3+nodes[0].random.IntN(100), oneOf(nodes[0], 0, 250)
		for i := range 1200 {
			for n, w := range nodes {
				w.isDirect = true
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
			if got := w.takes[0]; got.held.Count() != 12_000 || len(got.joins) > 0 {
				t.Fatalf("seed %d: %.500s", seed, w.summary())
			}
		}
	}
}
