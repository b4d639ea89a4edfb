package node

import (
	"log/slog"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

var noLimits = admit.Config{Client: admit.Unlimited, Loopback: admit.Unlimited, Total: admit.Unlimited}

// ListenScenario opens the request server of a scenario, in the protocol of its feed.
func ListenScenario(s conformance.Service) (conformance.Server, error) {
	if s.Feed != moldcast.DefaultFeed {
		return listenVenueScenario(s)
	}
	conn, err := retransmit.Listen(conformance.Loopback, nil)
	if err != nil {
		return nil, err
	}
	return retransmit.New(retransmit.Config{
		Conn: s.Tap.Socket(conn, netip.AddrPort{}), Sessions: scenarioSessions{s.Windows}, Admit: noLimits, RequestHook: scenarioRequestHook(s),
	})
}

func scenarioRequestHook(s conformance.Service) retransmit.RequestHook {
	return func(x retransmit.Exchange) bool {
		r := conformance.Request{Session: x.Session, Wanted: x.Wanted, Answered: x.Answered, IsSnapshot: x.IsSnapshot}
		if hasBooks := x.Next > 0; hasBooks {
			r.Wanted = moldcast.Range{First: 1, Next: x.Next}
			r.Answered = r.Wanted
		}
		if x.Err != nil {
			r.Refusal = x.Err.Error()
		} else if x.Why != retransmit.NoReason {
			r.Refusal = x.Why.String()
		}
		return s.RequestHook(r)
	}
}

// scenarioConfig lacks the sockets.
func scenarioConfig(s conformance.Service) venue.Config {
	recordings := recordingsOf(s.Windows)
	return venue.Config{
		Feed: s.Feed, Options: recovery.Options{Schema: s.Schema}, NoLimits: true, AnyChannel: s.AnyChannel,
		Recordings: func() []venue.Recording { return recordings }, Images: s.Images, Admit: noLimits, RequestHook: scenarioRequestHook(s),
	}
}

func listenVenueScenario(s conformance.Service) (conformance.Server, error) {
	cfg := scenarioConfig(s)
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
	if s.Refresh.IsValid() {
		refresh, err := mcast.Dial(conformance.SendConfig(s.Refresh))
		if err != nil {
			sockets.Close()
			return nil, err
		}
		cfg.Sockets.Refresh = s.Tap.Socket(refresh, s.Refresh)
	}
	return venue.New(cfg)
}

// ListenScenarioSnapshots opens GLIMPSE, the spin server or CME's loops for a scenario.
func ListenScenarioSnapshots(s conformance.Service) (conformance.Server, error) {
	cfg := scenarioConfig(s)
	if recovery.SnapshotServiceOf(s.Feed) == recovery.SnapshotLoop {
		return dialScenarioLoop(s, cfg)
	}
	sockets, err := venue.Listen(s.Feed, conformance.Loopback, nil, mcast.SendConfig{})
	if err != nil {
		return nil, err
	}
	cfg.Sockets.TCP = s.Tap.Listener(sockets.TCP)
	return venue.NewSnapshots(cfg)
}

func dialScenarioLoop(s conformance.Service, cfg venue.Config) (_ conformance.Server, err error) {
	loop := &venue.Loop{Recordings: cfg.Recordings, Log: slog.New(slog.DiscardHandler)}
	loop.Snapshots, err = mcast.Dial(conformance.SendConfig(s.Snapshots))
	if err != nil {
		return nil, err
	}
	loop.Definitions, err = mcast.Dial(conformance.SendConfig(s.Definitions))
	if err != nil {
		loop.Snapshots.Close()
		return nil, err
	}
	return scenarioLoop{loop, s.Snapshots}, nil
}

type scenarioLoop struct {
	*venue.Loop
	group netip.AddrPort
}

func (l scenarioLoop) Addr() netip.AddrPort { return l.group }

type scenarioSessions struct{ windows conformance.Windows }

func (s scenarioSessions) Lookup(session moldcast.Session) (retransmit.View, bool) {
	window := s.windows.Of(session)
	return window, window != nil
}
