package listing

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func TestATakeGivesWayOnlyAtAChangeThatTheSiteHasSeenItself(t *testing.T) {
	const second = moldcast.Stamp(time.Second)
	const reset = 1000 * second
	take := func(next moldcast.Seq, watched store.Times, packets ...store.Observation) *Recording {
		all := moldcast.Range{First: 1, Next: next}
		own := store.Witness{Site: "peer", Packets: packets, Watched: []store.Times{watched}}
		return &Recording{Channel: "feed", Extent: all, Held: []moldcast.Range{all}, Witness: own}
	}
	for name, c := range map[string]struct {
		change   func(old, next *Recording)
		givesWay bool
	}{
		"a confirmed reset":      {func(_, _ *Recording) {}, true},
		"no heartbeat":           {func(old, _ *Recording) { old.Packets = old.Packets[:1] }, false},
		"an outdated heartbeat":  {func(old, _ *Recording) { old.Extent.Next++ }, false},
		"a silence":              {func(_, next *Recording) { next.Packets[0].Time += 10 * second }, false},
		"message 1 is lost":      {func(_, next *Recording) { next.Packets[0].First++ }, false},
		"the capture was down":   {func(old, _ *Recording) { old.Watched[0].To -= second }, false},
		"the old sender goes on": {func(old, _ *Recording) { old.Packets[1].Time += 60 * second }, false},
		"only a standby":         {func(_, next *Recording) { next.Held = nil }, false},
		"another unit":           {func(_, next *Recording) { next.Channel = "feed.2" }, false},
		"copied evidence": {func(old, _ *Recording) {
			old.Relayed = []store.Witness{{Site: "reader", Packets: old.Packets}}
			old.Packets = nil
		}, false},
	} {
		last := store.Observation{First: 90, Next: 100, Time: reset - 2*second}
		heartbeat := store.Observation{First: 100, Next: 100, Time: reset - second}
		old := take(100, store.Times{From: second, To: reset}, last, heartbeat)
		next := take(10, store.Times{From: reset, To: 2 * reset}, store.Observation{First: 1, Next: 10, Time: reset})
		c.change(old, next)
		if givesWay := old.GivesWayTo(next); givesWay != c.givesWay {
			t.Errorf("%s: GivesWayTo returns %v", name, givesWay)
		}
	}
}
