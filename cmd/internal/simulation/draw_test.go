package simulation

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// A profile is a way to draw scripts.
type profile string

const (
	// harsh draws resets and thin sessions far more often than they occur, because most faults hide there.
	harsh profile = "harsh"

	// realistic has a busy opening, each venue's own length of session, and at most one reset.
	realistic profile = "realistic"
)

var profiles = []profile{harsh, realistic}

// drawFeatures switches each feature on or off. It is more often on if the swarm touches it, and always if the swarm needs it.
func drawFeatures(rng *rand.Rand, swarm []*kind) features {
	f := features{"feed": pick(rng, mold, mold, nyse, cboe, iex, cme), "days": fmt.Sprint(pick(rng, 1, 2, 2, 3, 3, 5))}
	if rng.IntN(5) == 0 {
		f["alone"] = "" // There is only site a.
	}

	// Some faults need many features at once, and others are hidden by any one. So some plants have most, and some almost none.
	weight := pick(rng, 0.2, 1, 3)
	maybe := func(oneIn float64, name string, values ...string) {
		isChosen := rng.Float64() < weight/(weight+oneIn-1)
		isNeeded := slices.ContainsFunc(swarm, func(k *kind) bool { return k.needs == name })
		isTouched := slices.ContainsFunc(swarm, func(k *kind) bool { return slices.Contains(strings.Fields(k.touches), name) })
		if isNeeded || isTouched && rng.IntN(3) == 0 || isChosen {
			f[name] = pick(rng, values...)
		}
	}
	maybe(2, "lines", "2")   // Each site has lines A and B.
	maybe(2, "server", "")   // The venue answers requests.
	maybe(4, "week", "")     // One session lasts for all days.
	maybe(2, "extended", "") // The venue also trades outside the hours.
	maybe(2, "repeats", "")  // The venue repeats its end or its last heartbeat until the evening.
	maybe(3, "bucket", "")
	maybe(2, "backups", "") // Each site runs a backup each evening.
	maybe(2, "segment_time", "20s", "50s")
	maybe(6, "keep", "30h")
	maybe(3, "alike", "5", "20", "60") // Each day begins with so many equal messages.
	if f.has("bucket") {
		maybe(2, "keep_local", "30s", "30h")
	}
	if f["feed"] == mold {
		maybe(2, "renames", "") // A reset gives the session another name.
	}
	if f["feed"] == cboe {
		maybe(2, "units", "2")
	}
	return f
}

// draw returns the script of a seed. It uses only some kinds of events, because a few kinds
// meet each other more often than all would. See: Groce and others, "Swarm Testing", 2012.
func draw(rng *rand.Rand, p profile) script {
	var swarm []*kind
	for oneIn := pick(rng, 2, 3, 5); len(swarm) < 2; {
		swarm = slices.DeleteFunc(slices.Clone(kinds), func(*kind) bool { return rng.IntN(oneIn) != 0 })
	}
	s := script{features: drawFeatures(rng, swarm)}
	// Two sites hide most faults of one, and short faults heal at once. So some plants have mostly shared or long ones.
	sharedOneIn, longOneIn := pick(rng, 1, 2, 6), pick(rng, 1, 2, 6)
	for range s.days() * (3 + rng.IntN(6)) {
		k := pick(rng, swarm...)
		e := event{kind: k.name, site: pick(rng, "a", "b"), at: s.drawMoment(rng)}
		if k.isShared {
			e.site = "-"
		} else if s.features.has("alone") {
			e.site = "a"
		}
		if k.args != nil {
			e.arg = pick(rng, k.args...)
		}
		if k.lasts {
			e.until = s.drawEnd(rng, e.at)
		}
		if isLong := rng.IntN(longOneIn) == 0; k.lasts && isLong {
			e = s.lengthen(rng, e)
		}
		s.events = append(s.events, e)
		mayHitBoth := e.site != "-" && !s.features.has("alone") && k.lasts && (!k.lingers || rng.IntN(2) == 0)
		if mayHitBoth && rng.IntN(sharedOneIn) == 0 { // The sites may share a carrier, or an upgrade.
			e.site = map[string]string{"a": "b", "b": "a"}[e.site]
			s.events = append(s.events, e)
		}
	}
	switch {
	case p == realistic:
		s = s.madeRealistic()
	case rng.IntN(4) == 0:
		s = s.withSituation(rng)
	}
	if p == harsh && rng.IntN(6) == 0 {
		s.features["wrong_period"] = "" // The key session_lasts says day for a week, or week for a day.
	}
	s.sort()
	return s
}

func (s script) madeRealistic() script {
	s.features["busy"] = "150" // The rules for an early reset end at 100 messages.
	delete(s.features, "week")
	if s.features["feed"] == cme {
		s.features["week"] = ""
	}
	isReset := func(e event) bool { return e.kind == "reset" }
	if first := slices.IndexFunc(s.events, isReset); first >= 0 {
		later := slices.DeleteFunc(s.events[first+1:], isReset)
		s.events = s.events[:first+1+len(later)]
	}
	return s
}

// drawMoment mostly returns a time near an edge of the day, or near an earlier event, which may be a reset or cause a seal.
func (s script) drawMoment(rng *rand.Rand) moment {
	const grain = 10 * time.Millisecond
	near := moment(rng.IntN(s.days()))*dayLength + pick(rng, 0, venueWakes, venueBegins, opens, opens, closes, closes, venueEnds)
	switch choice := rng.IntN(5); {
	case choice == 0:
		near = moment(rng.Int64N(int64(s.end())))
	case choice <= 2 && len(s.events) > 0:
		e := pick(rng, s.events...)
		near = pick(rng, e.at, max(e.at, e.until))
	}
	spread := pick(rng, 100*time.Millisecond, 3*time.Second, 15*time.Second)
	at := near + moment(rng.Int64N(int64(2*spread))) - spread
	return min(max(at, time.Second), s.end()-time.Second).Truncate(grain)
}

// lengthen mostly lets a fault cover the whole morning or evening. One that lingers may cover whole days.
func (s script) lengthen(rng *rand.Rand, e event) event {
	morning := moment(dayOf(e.at))*dayLength + time.Second
	evening := morning + dayLength - 2*time.Second
	switch choice := rng.IntN(4); {
	case choice > 0 && kindNamed(e.kind).lingers:
		e.at = morning
		e.until = min(evening+moment(rng.IntN(3))*dayLength, s.end())
	case choice == 1:
		e.at = min(e.at, morning)
	case choice > 1:
		e.until = max(e.until, evening)
	}
	return e
}

func (s script) drawEnd(rng *rand.Rand, begin moment) moment {
	if end := s.drawMoment(rng); end > begin && rng.IntN(3) == 0 {
		return end
	}
	longest := pick(rng, 3*time.Second, 20*time.Second, 20*time.Second, 80*time.Second)
	return min(begin+moment(1+rng.Int64N(longest.Milliseconds()/100))*100*time.Millisecond, s.end())
}

func TestDrawnScriptsAreValid(t *testing.T) {
	for _, p := range profiles {
		isDrawn := map[string]bool{}
		for seed := range uint64(200) {
			s := draw(envtest.Rand(seed, 98), p)
			read, err := parseScript(s.String())
			if err != nil || !maps.Equal(read.features, s.features) || !slices.Equal(read.events, s.events) {
				t.Fatalf("%vis read as\n%v%v", s, read, err)
			}
			hasOwnSession := s.features.has("week") == (s.features["feed"] == cme)
			isRealistic := s.features.has("busy") && hasOwnSession && strings.Count(s.String(), " reset ") <= 1
			if p == realistic && !isRealistic {
				t.Fatalf("this script is not realistic:\n%v", s)
			}
			for _, e := range s.events {
				isDrawn[e.kind] = true
			}
		}
		for _, k := range kinds {
			if !isDrawn[k.name] {
				t.Errorf("the profile %s does not draw the event %s", p, k.name)
			}
		}
	}
}
