package node

import (
	"log/slog"
	"net/netip"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// "moldtape conformance" tests a user's feed handler in scenarios, such as a gap whose first answer is lost. Package
// conformance may not import package retransmit, so this file opens the servers of a scenario for it.

// ListenScenario opens the request and snapshot servers of a scenario on the loopback, in the protocols of its feed. It builds
// the keys that a user would configure, so that the servers are the same as those of a node.
func ListenScenario(service conformance.Service) (conformance.Servers, error) {
	noLimits := &config.Config{RatePerClient: new(0.0)} // A rate of 0 is no limit.
	s := newServices(noLimits, slog.New(slog.DiscardHandler))
	s.images = service.Images
	s.tap = service.Tap // lets the scenario see the traffic of the sockets
	// Only the interface and the options for sending are wanted here, so the address stays empty.
	s.send = conformance.SendConfig(netip.AddrPort{})
	addr := config.Service(conformance.Loopback.String())
	keys := config.Services{
		Feed: service.Feed, Interface: s.send.Interface, Requests: addr + config.Service(service.Options.String()),
		SnapshotGroup: config.SnapshotGroups{Snapshots: service.Snapshots, Orders: service.Orders, Definitions: service.Definitions},
	}
	if service.HasSnapshotPort {
		keys.SnapshotListen = []config.SnapshotPort{{Service: addr}}
	}
	recordings, hook := recordingsOf(service.Windows), scenarioRequestHook(service)
	// serve binds the servers that the keys name, and returns their addresses. The offer gives the source of the messages
	// twice: for a MoldUDP64 server, and for one in a venue's own protocol. anyNumber lets a snapshot port serve any recordings.
	ready, err := s.serve(offer{
		keys: keys, checkPort: anyNumber,
		mold:  retransmit.Config{Sessions: scenarioSessions{service.Windows}, RequestHook: hook},
		venue: venue.Config{Recordings: func() []venue.Recording { return recordings }, AnyChannel: service.AnyChannel, RequestHook: hook},
	})
	if err != nil {
		s.Close()
	}
	return conformance.Servers{Requests: ready.Retransmit, Snapshots: strings.Join(ready.Snapshot, ""), Run: s.Run}, err
}

// scenarioRequestHook shows each request to the scenario, which may drop the answer. A snapshot counts as a request for all
// messages that it includes.
func scenarioRequestHook(s conformance.Service) retransmit.RequestHook {
	return func(x retransmit.Exchange) bool {
		r := conformance.Request{Session: x.Session, Wanted: x.Wanted, Answered: x.Answered, IsSnapshot: x.IsSnapshot}
		r.IsSilence = x.Why == retransmit.Silent // The client has connected, but has sent nothing in time.
		// Next is the first message that a snapshot lacks. It is 0 for all other requests, and for a refused snapshot.
		if isServedSnapshot := x.Next > 0; isServedSnapshot {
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

// scenarioSessions finds the sessions for the MoldUDP64 server. A window has the messages of a session that were played so far.
type scenarioSessions struct{ windows conformance.Windows }

func (s scenarioSessions) Lookup(session moldcast.Session) (retransmit.View, bool) {
	window := s.windows.Of(session)
	return window, window != nil
}
