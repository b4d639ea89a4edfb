package venue

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/retransmit"
)

// A Server imitates the retransmission service of a venue. This file opens the sockets on which it receives requests, and sends
// to its multicast groups. Server.protocol has what differs between the venues: the size of a burst, and the heartbeat packet.

// burstPause separates the batches of an answer. A thousand small datagrams at once
// would overflow a receive buffer of the default size.
const burstPause = time.Millisecond

// Sockets are the open sockets of a Server. Requests arrive on TCP and UDP. Cboe and NYSE do not answer on the connection,
// but on multicast groups that all clients receive: the answer groups.
type Sockets struct {
	TCP    net.Listener
	UDP    mcast.Socket // only for IEX
	Groups []Group

	Refresh mcast.Socket // sends to NYSE's refresh group; may be nil
}

// Group sends to an answer group.
type Group struct {
	Unit   uint8 // the part of the feed whose answers it carries; 0 is every unit that has no group of its own
	Socket mcast.Socket
}

// Listen opens the sockets on which the server of a feed receives. Port 0 selects a free port.
func Listen(feed string, addr netip.AddrPort) (Sockets, error) {
	s, err := bind(feed, addr)
	// A port that is free for TCP may be in use for UDP.
	for tries := 0; tries < 10 && addr.Port() == 0 && errors.Is(err, syscall.EADDRINUSE); tries++ {
		s, err = bind(feed, addr)
	}
	return s, err
}

func bind(feed string, addr netip.AddrPort) (s Sockets, err error) {
	s.TCP, err = net.Listen("tcp4", addr.String())
	if err != nil || !gapProtocols[feed].hasUDP {
		return s, err
	}
	udp, err := mcast.Listen(mcast.ListenConfig{Addr: retransmit.AddrOf(s.TCP.Addr())})
	if err != nil {
		s.TCP.Close()
		return s, err
	}
	s.UDP = udp
	return s, nil
}

// stopReceiving closes the sockets of Listen.
func (s Sockets) stopReceiving() {
	s.TCP.Close()
	if s.UDP != nil {
		s.UDP.Close()
	}
}

// groupsOf returns the answer groups of a unit, or the common ones (unit 0) if it has none of its own.
func (s *Server) groupsOf(unit uint8) []Group {
	all := s.cfg.Sockets.Groups
	if !slices.ContainsFunc(all, func(g Group) bool { return g.Unit == unit }) {
		unit = 0
	}
	return slices.DeleteFunc(slices.Clone(all), func(g Group) bool { return g.Unit != unit })
}

// multicast sends packets to each answer group of a unit.
func (s *Server) multicast(unit uint8, packets ...[]byte) (err error) {
	for _, g := range s.groupsOf(unit) {
		if sendErr := inBursts(packets, s.protocol.burst, g.Socket.Send); sendErr != nil {
			err = sendErr
		}
	}
	return err
}

// inBursts sends at most burst datagrams at once, and pauses for burstPause between them.
func inBursts[T any](datagrams []T, burst int, send func([]T) (int, error)) error {
	var pause time.Duration
	for batch := range slices.Chunk(datagrams, burst) {
		time.Sleep(pause)
		pause = burstPause
		if _, err := send(batch); err != nil {
			return sendError(err)
		}
	}
	return nil
}

// sendError turns the error of a send into a refusal, which has the reason under which the statistics count it.
func sendError(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return errStopped
	}
	if err != nil {
		return refuse(retransmit.SendFailed, err.Error())
	}
	return nil
}

// beat sends heartbeats to the answer groups. Some clients connect only after the first one.
func (s *Server) beat(ctx context.Context) error {
	for ctx.Err() == nil {
		for _, rec := range s.cfg.Recordings() {
			err := s.multicast(rec.unit(), s.protocol.beat(rec.unit()))
			if err != nil && ctx.Err() == nil && s.MayLog(retransmit.SendFailed) {
				s.cfg.Log.Warn("a heartbeat could not be sent to an answer group", "error", err)
			}
		}
		_ = mcast.Sleep(ctx, time.Second) // The loop checks ctx.
	}
	return nil
}
