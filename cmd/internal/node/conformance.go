package node

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/recovery"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// ListenScenario opens the request server of a scenario, in the protocol of its feed.
func ListenScenario(s conformance.Service) (conformance.Server, error) {
	limits := admit.Config{Client: admit.Unlimited, Loopback: admit.Unlimited, Total: admit.Unlimited}
	witness := func(x retransmit.Exchange) bool {
		r := conformance.Request{Session: x.Session, Wanted: x.Wanted, Answered: x.Answered}
		if x.Err != nil {
			r.Refusal = x.Err.Error()
		} else if x.Why != retransmit.NoReason {
			r.Refusal = x.Why.String()
		}
		return s.Witness(r)
	}
	if s.Feed != moldcast.DefaultFeed {
		return listenVenueScenario(s, venue.Config{Feed: s.Feed, NoLimits: true, Admit: limits, Witness: witness})
	}
	conn, err := retransmit.Listen(conformance.Loopback, nil)
	if err != nil {
		return nil, err
	}
	return retransmit.New(retransmit.Config{
		Conn: s.Tap.Socket(conn, netip.AddrPort{}), Sessions: scenarioSessions(s.Spaces), Admit: limits, Witness: witness,
	})
}

func listenVenueScenario(s conformance.Service, cfg venue.Config) (conformance.Server, error) {
	cfg.Options.Schema = s.Schema
	if s.Answers.IsValid() {
		cfg.Options.Answers = []recovery.AnswerGroup{{Addr: s.Answers}}
	}
	sockets, err := venue.Listen(s.Feed, conformance.Loopback, cfg.Options.Answers, conformance.SendConfig(s.Answers))
	if err != nil {
		return nil, err
	}
	cfg.Sockets.TCP = s.Tap.Listener(sockets.TCP)
	if sockets.UDP != nil {
		cfg.Sockets.UDP = s.Tap.Socket(sockets.UDP, netip.AddrPort{})
	}
	for _, g := range sockets.Groups {
		cfg.Sockets.Groups = append(cfg.Sockets.Groups, venue.Group{Socket: s.Tap.Socket(g.Socket, s.Answers)})
	}
	recordings := recordingsOf(slices.Collect(maps.Values(s.Spaces)))
	cfg.Recordings = func() []venue.Recording { return recordings }
	return venue.New(cfg)
}

type scenarioSessions map[moldcast.Session]*replay.Space

func (m scenarioSessions) Lookup(s moldcast.Session) (retransmit.View, bool) {
	space, ok := m[s]
	return space, ok
}
