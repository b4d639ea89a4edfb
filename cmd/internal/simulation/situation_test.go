package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// A situation is a group of events that some rule of the program exists for. Its events must occur in one order and
// within seconds, so independent draws almost never give it. It sets the features that it needs, and returns its events.
type situation func(rng *rand.Rand, s *script) []event

var situations = []situation{copyOfADoubtedDay, answerFromALaterTake}

// withSituation adds a situation to s. It keeps only a few of the other events, because most would prevent that situation.
func (s script) withSituation(rng *rand.Rand) script {
	s.events = slices.DeleteFunc(s.events, func(event) bool { return rng.IntN(6) != 0 })
	added := pick(rng, situations...)(rng, &s)
	s.events = append(s.events, added...)
	return s
}

// between returns a time from low up to high.
func between(rng *rand.Rand, low, high time.Duration) time.Duration {
	return (low + time.Duration(rng.Int64N(int64(high-low)))).Truncate(10 * time.Millisecond)
}

// copyOfADoubtedDay lets site b miss a day, and copy it from site a. That site has died after the close, just when the first
// packets of a reset waited for a decision. So it has a loss of unknown size, which no message carries to the copy.
func copyOfADoubtedDay(rng *rand.Rand, s *script) []event {
	*s = s.without("server").without("lines").without("renames") // Each could decide about those packets at once, or be another source.
	delete(s.features, "alone")
	s.features["extended"] = ""
	morning := moment(rng.IntN(s.days())) * dayLength
	evening := morning + dayLength - time.Second
	resetAt := morning + between(rng, closes, venueEnds-3*time.Second).Truncate(time.Second) // The venue sends just after each full second.
	death := pick(rng, event{kind: "kill"}, event{kind: "power", arg: "0 50"})
	return []event{
		{at: morning + time.Second, until: evening, site: "b", kind: "stop", arg: "TERM"},
		{at: resetAt, site: "-", kind: "reset", arg: "unconfirmed"},
		{at: resetAt + between(rng, 200*time.Millisecond, 1200*time.Millisecond), until: evening, site: "a", kind: death.kind, arg: death.arg},
	}
}

// answerFromALaterTake lets the sites join a week late, and pauses them until the venue has reset on the next day. The server then
// answers their requests for the beginning from the new take. No stored message lies before that hole, so nothing can be compared.
func answerFromALaterTake(rng *rand.Rand, s *script) []event {
	s.features["days"] = fmt.Sprint(max(s.days(), 2))
	s.features["week"] = ""
	s.features["server"] = ""
	delete(s.features, "extended")
	missed := between(rng, 20*time.Second, time.Minute)
	joinAt := opens + missed
	pauseAt := joinAt + between(rng, 2*time.Second, 4*time.Second)
	resetAt := dayLength + between(rng, opens, opens+time.Minute)
	resumeAt := resetAt + missed - between(rng, 0, 15*time.Second) // The new take must not have reached the end of the hole.
	events := []event{
		{at: time.Second, until: pauseAt + time.Second, site: "-", kind: "server-down"},
		{at: resetAt, site: "-", kind: "reset", arg: "confirmed"},
	}
	for _, site := range s.siteNames() {
		events = append(events,
			event{at: time.Second, until: joinAt, site: site, kind: "stop", arg: "TERM"},
			event{at: pauseAt, until: resumeAt, site: site, kind: "pause"})
	}
	return events
}

func (s script) siteNames() []string {
	if s.features.has("alone") {
		return []string{"a"}
	}
	return []string{"a", "b"}
}
