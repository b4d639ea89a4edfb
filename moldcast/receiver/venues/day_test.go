package venues_test

import (
	"flag"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/recovery/venuetest"
)

// Only NYSE has limits that these days can reach, and each whole day costs about 10 s.
var otherMinutes = flag.Int("minutes", 30, "the length of a trading day at Cboe, CME and IEX")

// In each of these days, the venue itself checks its published limits.
var days = map[string]func(w *world, minutes int){
	"nobody has a message": func(w *world, minutes int) {
		w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q == 30 }})
		w.trade(minutes, 2, func() bool { return w.next == 30 })
		w.wantHoles(moldcast.Unrecoverable, 1)
		if w.config.Feed == recovery.IEX {
			w.wantRequests(20)
		} else {
			w.wantRequests(gap.MaxTries)
		}
	},
	"the server is silent": func(w *world, minutes int) {
		w.SetFaults(venuetest.Faults{Silent: true})
		w.trade(minutes, 1, func() bool { return w.next%100 == 30 })
		w.wantState(receiver.VenueFailing, capture.ReasonRequestServer)
	},
	"it refuses the login": func(w *world, minutes int) {
		if w.config.Feed == recovery.IEX {
			return // It has none.
		}
		w.SetFaults(venuetest.Faults{RefusesLogin: true})
		w.trade(minutes, 1, func() bool { return w.next%100 == 30 })
		w.wantState(receiver.VenueRefused, capture.ReasonRequestServer)
		if n := len(w.Events(venuetest.Connect)); n != 1 {
			w.Errorf("%d connections, want 1", n)
		}
	},
	"it closes every connection": func(w *world, minutes int) {
		if w.config.Feed == recovery.IEX {
			return // It has none.
		}
		w.SetFaults(venuetest.Faults{Closes: true})
		w.trade(minutes, 1, func() bool { return w.next%100 == 30 })
		w.wantState(receiver.VenueFailing, capture.ReasonRequestServer)
	},
	"5 % are lost": func(w *world, minutes int) {
		random, perSecond := envtest.Rand(36, 1), 2
		if w.config.Feed == recovery.NYSE {
			perSecond = 12 // These gaps exceed the published limit of a day.
		}
		w.loseEvery.Store(20)
		w.trade(minutes, perSecond, func() bool { return random.IntN(20) == 0 })
		if w.requests() < 8000 {
			w.wantAll()
		} else if holes := w.holes(); len(holes) != 1 || holes[moldcast.Quota] == 0 || w.requests() != 8000 {
			w.Errorf("missing messages after %d requests: %v", w.requests(), holes)
		}
	},
	"the capture is killed every minute": func(w *world, minutes int) {
		for range minutes {
			w.stop()
			time.Sleep(2 * time.Second)
			w.lose(20)
			w.trade(1, 1, func() bool { return w.next%50 == 0 })
		}
		if logins := len(w.Events(venuetest.Login)); w.config.Feed == recovery.NYSE && logins == 80 {
			w.wantState(receiver.VenueSpent, capture.ReasonQuota)
		} else if holes := w.holes(); len(holes) > 0 {
			w.Errorf("missing messages after %d logins: %v", logins, holes)
		}
	},
}

// trade starts a capture, and sends packets. It loses none at both ends.
func (w *world) trade(minutes, perSecond int, isLost func() bool) {
	w.start()
	for left := 60 * minutes; left > 0; left-- {
		for range perSecond {
			w.step(w.next > 1 && left > 20 && isLost())
		}
		time.Sleep(time.Second)
	}
}

func runDays(t *testing.T, feeds []string, minutes int) {
	for name, day := range days {
		t.Run(name, func(t *testing.T) {
			each(t, feeds, func(w *world) {
				day(w, minutes)
				w.Logf("%d requests, %d connections; missing: %v", w.requests(), len(w.Events(venuetest.Connect)), w.holes())
			})
		})
	}
}

func TestTheFirstMinutesOfATradingDay(t *testing.T) { runDays(t, allFeeds, envtest.Size(2, 1)) }

func TestATradingDayExceedsNoPublishedLimit(t *testing.T) {
	envtest.LongOnly(t)
	runDays(t, []string{recovery.NYSE}, envtest.Size(390, 60))
	runDays(t, []string{recovery.Cboe, recovery.CME, recovery.IEX}, envtest.Size(*otherMinutes, 10))
}
