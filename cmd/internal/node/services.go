package node

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// Services are the servers of one process, for any number of channels. The commands capture, retransmit,
// replay and conformance differ only in what they offer. The sockets are open until Close.
type Services struct {
	sockets
	Servers retransmit.Servers
	Tasks   []func(context.Context) error

	config *config.Config
	log    *slog.Logger
	images venue.Images
	rounds *venue.Rounds
	tap    tap
	send   mcast.SendConfig // lacks the group and the interface
	roles  config.Roles
	molds  []*retransmit.Server
	imaged []venue.Recording // those whose books were served at the start
}

func newServices(c *config.Config, log *slog.Logger) *Services {
	return &Services{
		sockets: sockets{hosts: map[string]error{"": nil}},
		config:  c, log: log, images: books.NewImages(c.Opener, log), rounds: venue.NewRounds(),
		tap: noTap{}, send: mcast.SendConfig{TTL: c.TTL, Log: log}, roles: c.ReceivedGroups(),
	}
}

// An offer is what the servers of one channel serve.
type offer struct {
	keys config.Services

	// These name the source of the messages. The method serve adds the sockets and the settings.
	mold  retransmit.Config
	venue venue.Config

	// checkPort returns an error if one port cannot serve the snapshots of these recordings.
	checkPort func(config.SnapshotPort, []venue.Recording) error
}

// serve binds the servers of one channel, and returns their addresses.
func (s *Services) serve(o offer) (ready ReadyChannel, err error) {
	ready.Channel = o.keys.Channel
	if err := s.config.CheckServices(o.keys, s.roles); err != nil {
		return ready, err
	}
	o.venue.Feed = o.keys.Feed
	o.venue.Options = o.keys.Requests.Options()
	o.venue.Images = s.images
	o.venue.NoLimits = !s.config.VenueLimits
	o.venue.Admit = s.config.Admission()
	o.venue.MTU = s.config.MTU
	o.venue.Log = s.log
	if err := readUsers(&o.venue, o.keys.Requests); err != nil {
		return ready, s.config.Wrong(o.keys.Path+"retransmit_listen", err)
	}
	refresh, err := s.openGroups(o)
	if err != nil {
		return ready, err
	}
	if o.keys.Requests != "" {
		server, err := s.listenRequests(o, refresh)
		if err != nil {
			return ready, fmt.Errorf("cannot answer requests on %s: %w", o.keys.Requests.Address(), err)
		}
		ready.Retransmit = s.add(server)
	}
	for _, port := range o.keys.SnapshotListen {
		server, err := s.listenSnapshots(o, port)
		if err != nil {
			return ready, err
		}
		ready.Snapshot = append(ready.Snapshot, s.add(server))
	}
	return ready, nil
}

// Run runs the tasks until ctx is done, closes the sockets, and returns the first error.
func (s *Services) Run(ctx context.Context) error {
	defer s.Close()
	var tasks errgroup.Group
	for _, task := range s.Tasks {
		tasks.Go(func() error { return task(ctx) })
	}
	return tasks.Wait()
}

// Groups returns the addresses to which the servers send, and the lines of a replay.
func (s *Services) Groups() []netip.AddrPort {
	return slices.SortedFunc(maps.Keys(s.roles), netip.AddrPort.Compare)
}

// A server is a request server or a snapshot server, of any protocol.
type server interface {
	Addr() netip.AddrPort
	Stats() retransmit.Stats
	Clients(n int) (list []retransmit.ClientStatus, forgotten uint64)
	KernelDropped() uint64
	Run(context.Context) error
}

func (s *Services) add(x server) (addr string) {
	s.Servers = append(s.Servers, x)
	s.Tasks = append(s.Tasks, x.Run)
	return x.Addr().String()
}

// readUsers replaces the users of cfg if the address names a login file.
func readUsers(cfg *venue.Config, addr config.Service) (err error) {
	if file := addr.Options().LoginFile; file != "" {
		cfg.Users, err = retransmit.ReadVenueUsers(cfg.Feed, file, cfg.Log)
	}
	return err
}

// dial returns a socket that sends to a group, or nil if the group is not set.
func (s *Services) dial(o offer, group netip.AddrPort) (mcast.Socket, error) {
	if !group.IsValid() {
		return nil, nil
	}
	send := s.send
	send.Addr = group
	send.Interface = o.keys.Interface
	socket, err := mcast.Dial(send)
	if err != nil {
		return nil, fmt.Errorf("cannot send to the group %v: %w", group, err)
	}
	s.open = append(s.open, socket)
	return socket, nil
}

func (s *Services) listenRequests(o offer, refresh mcast.Socket) (server, error) {
	addr, err := s.bindableIPv4(o.keys.Requests.Address())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", mcast.ErrAddress, err)
	}
	if o.keys.Protocol() == moldcast.DefaultFeed {
		return s.listenMold(addr, o.mold)
	}
	bound, err := venue.Listen(o.keys.Feed, addr)
	if err != nil {
		return nil, err
	}
	s.open = append(s.open, bound.TCP)
	o.venue.Sockets = venue.Sockets{TCP: s.tap.Listener(bound.TCP), Refresh: refresh}
	if bound.UDP != nil {
		s.open = append(s.open, bound.UDP)
		o.venue.Sockets.UDP = s.tap.Socket(bound.UDP, netip.AddrPort{})
	}
	for _, g := range o.venue.Options.Answers {
		socket, err := s.dial(o, g.Addr)
		if err != nil {
			return nil, err
		}
		o.venue.Sockets.Groups = append(o.venue.Sockets.Groups, venue.Group{Unit: g.Unit, Socket: s.tap.Socket(socket, g.Addr)})
	}
	return venue.New(o.venue), nil
}

func (s *Services) listenMold(addr netip.AddrPort, cfg retransmit.Config) (*retransmit.Server, error) {
	conn, err := retransmit.Listen(addr, s.log)
	if err != nil {
		return nil, err
	}
	s.open = append(s.open, conn)
	cfg.Conn = s.tap.Socket(conn, netip.AddrPort{})
	cfg.Admit = s.config.Admission()
	cfg.MTU = s.config.MTU
	cfg.Log = s.log
	server := retransmit.New(cfg)
	s.molds = append(s.molds, server)
	server.ShareWork(s.molds[0])
	return server, nil
}

func (s *Services) listenSnapshots(o offer, port config.SnapshotPort) (server, error) {
	cfg := o.venue
	cfg.Recordings = func() []venue.Recording {
		return slices.DeleteFunc(slices.Clone(o.venue.Recordings()), func(r venue.Recording) bool {
			f := r.View.Feed()
			isConverted := f.Name != o.keys.Feed
			isOtherUnit := port.Unit != 0 && f.Unit != uint32(port.Unit)
			return isConverted || isOtherUnit
		})
	}
	served := cfg.Recordings()
	err := o.checkPort(port, served)
	if err == nil {
		err = readUsers(&cfg, port.Service)
	}
	if err != nil {
		return nil, s.config.Wrong(o.keys.Path+"snapshot_listen", err)
	}
	s.imaged = append(s.imaged, served...)
	l, err := s.listenTCP(port.Service.Address())
	if err != nil {
		return nil, fmt.Errorf("cannot serve snapshots on %s: %w", port.Service.Address(), err)
	}
	cfg.Sockets.TCP = s.tap.Listener(l)
	return venue.NewSnapshots(cfg), nil
}

// atMostOne is an offer.checkPort.
func atMostOne(_ config.SnapshotPort, served []venue.Recording) error {
	if len(served) > 1 {
		return fmt.Errorf("one port cannot serve both %v and %v; want UNIT@HOST:PORT for each unit, or a port for each channel", served[0].View.Ref(), served[1].View.Ref())
	}
	return nil
}

// anyNumber is an offer.checkPort. The port then serves the first recording, unless a login names another.
func anyNumber(config.SnapshotPort, []venue.Recording) error { return nil }

// openGroups opens the snapshot groups. It adds a loop itself, but returns the socket on which
// a request server sends its refreshes. That is nil if there is none.
func (s *Services) openGroups(o offer) (refresh mcast.Socket, err error) {
	groups := o.keys.SnapshotGroup
	socket, err := s.dial(o, groups.Snapshots)
	if socket == nil {
		return nil, err
	}
	s.imaged = append(s.imaged, o.venue.Recordings()...)
	if recovery.SnapshotServiceOf(o.keys.Feed) == recovery.SnapshotRefresh {
		return s.tap.Socket(socket, groups.Snapshots), nil
	}
	loop := &venue.Loop{Recordings: o.venue.Recordings, Images: forLoops(s.images), Rounds: s.rounds, Snapshots: socket, Log: s.log}
	if number := o.venue.Options.Channel; number != nil {
		loop.Channel = *number
	}
	loop.Orders, err = s.dial(o, groups.Orders)
	if err != nil {
		return nil, err
	}
	loop.Definitions, err = s.dial(o, groups.Definitions)
	s.Tasks = append(s.Tasks, loop.Run)
	return nil, err
}
