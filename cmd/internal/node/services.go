package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// Services are the servers of requests and of snapshots of one process, for any number of channels.
// Their sockets are open, and each task closes its own.
type Services struct {
	Servers retransmit.Servers
	Tasks   []func(context.Context) error

	options Options
	images  *books.Images
	roles   map[netip.AddrPort]string // what each group is used for
	imaged  []venue.Recording         // those whose books were served at the start
}

func newServices(o Options) *Services {
	return &Services{options: o, images: books.NewImages(o.Log), roles: map[netip.AddrPort]string{}}
}

// An offer is what the servers of one channel serve.
type offer struct {
	keys        config.Services
	feed        string
	recordings  func() []venue.Recording // the current one of each unit
	sessions    retransmit.Sessions      // for the requests of MoldUDP64
	cores       int                      // see retransmit.Config
	requestHook retransmit.RequestHook   // of requests; may be nil
	mayGrow     bool                     // further units may appear later
}

// open binds the servers of one channel, and returns their addresses.
func (s *Services) open(o offer) (ready ReadyChannel, err error) {
	if err := s.check(o); err != nil {
		return ready, err
	}
	c := s.options.Config
	cfg := venue.Config{
		Feed: o.feed, Options: o.keys.Requests.Options(), Recordings: o.recordings, Images: s.images,
		NoLimits: !c.VenueLimits, Admit: c.Admission(), MTU: c.MTU, Log: s.options.Log,
	}
	refresh, err := s.openGroups(o)
	if err != nil {
		return ready, err
	}
	ready.Channel = o.keys.Channel
	if o.keys.Requests != "" {
		if err := readOptions(&cfg); err != nil {
			return ready, s.wrong(o, "retransmit_listen", err)
		}
		server, err := s.listenRequests(o, cfg, refresh)
		if err != nil {
			return ready, err
		}
		ready.Retransmit = s.add(server)
	}
	for _, port := range o.keys.SnapshotListen {
		server, err := s.listenSnapshots(o, port, cfg)
		if err != nil {
			return ready, err
		}
		ready.Snapshot = append(ready.Snapshot, s.add(server))
	}
	return ready, nil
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

func (s *Services) wrong(o offer, key string, err error) error {
	return s.options.Config.Wrong(o.keys.Path+key, err)
}

// snapshotAdvice names the flag that suits each service.
var snapshotAdvice = map[recovery.SnapshotService]string{
	recovery.NoSnapshots:     "moldtape has no snapshot service for %s; remove it",
	recovery.SnapshotPorts:   "the snapshots of %s use TCP; want --snapshot-listen ADDR, or its key",
	recovery.SnapshotRefresh: "the request server of %s sends its snapshots; want that server (--retransmit-listen, or --listen of retransmit), and --snapshot-group G:P without options",
	recovery.SnapshotLoop:    "the snapshots of %s repeat on a group; want --snapshot-group G:P, or its key",
}

// check finds the keys that do not suit the feed, and the groups that have two uses.
func (s *Services) check(o offer) error {
	service := recovery.SnapshotServiceOf(o.feed)
	advice := fmt.Errorf(snapshotAdvice[service], o.feed)
	groups := o.keys.SnapshotGroup
	isRefresh := service == recovery.SnapshotRefresh && o.keys.Requests != "" && !groups.Definitions.IsValid()
	switch {
	case len(o.keys.SnapshotListen) > 0 && service != recovery.SnapshotPorts:
		return s.wrong(o, "snapshot_listen", advice)
	case groups.Snapshots.IsValid() && service != recovery.SnapshotLoop && !isRefresh:
		return s.wrong(o, "snapshot_group", advice)
	}
	for _, g := range groupsOf(o.keys) {
		role := g.role + " of " + cmp.Or(o.keys.Channel, "the server")
		if other, isUsed := s.roles[g.addr]; isUsed && other != role {
			return s.wrong(o, g.key, fmt.Errorf("%v is also %s; want another group", g.addr, other))
		}
		s.roles[g.addr] = role
	}
	return nil
}

// A usedGroup is a group to which a server sends.
type usedGroup struct {
	addr      netip.AddrPort
	key, role string
}

func groupsOf(keys config.Services) (groups []usedGroup) {
	for _, g := range keys.Requests.Options().Answers {
		groups = append(groups, usedGroup{g.Addr, "retransmit_listen", "an answer group"})
	}
	groups = append(groups,
		usedGroup{keys.SnapshotGroup.Snapshots, "snapshot_group", "the snapshot group"},
		usedGroup{keys.SnapshotGroup.Definitions, "snapshot_group", "the definition group"})
	return slices.DeleteFunc(groups, func(g usedGroup) bool { return !g.addr.IsValid() })
}

// readOptions checks the options of a request server, and reads its logins.
func readOptions(cfg *venue.Config) error {
	if err := cfg.Options.Check(cfg.Feed, recovery.Server); err != nil {
		return err
	}
	return readUsers(cfg, cfg.Options.LoginFile)
}

// readUsers replaces the users of cfg, unless file is empty.
func readUsers(cfg *venue.Config, file string) (err error) {
	if file == "" {
		return nil
	}
	cfg.Users, err = retransmit.ReadVenueUsers(cfg.Feed, file, cfg.Log)
	return err
}

func (s *Services) sendConfig(group netip.AddrPort) mcast.SendConfig {
	c := s.options.Config
	return mcast.SendConfig{Addr: group, Interface: c.Defaults.Interface, TTL: c.TTL, Log: s.options.Log}
}

// dial returns a socket that sends to a snapshot group, or nil if the group is not set.
func (s *Services) dial(group netip.AddrPort) (mcast.Socket, error) {
	if !group.IsValid() {
		return nil, nil
	}
	socket, err := mcast.Dial(s.sendConfig(group))
	if err != nil {
		return nil, fmt.Errorf("cannot send snapshots to %v: %w", group, err)
	}
	return socket, nil
}

func (s *Services) listenRequests(o offer, cfg venue.Config, refresh mcast.Socket) (server, error) {
	if o.feed == moldcast.DefaultFeed {
		keys := s.options.Config.Requests
		keys.RetransmitListen = o.keys.Requests
		return ListenRequests(keys, retransmit.Config{Sessions: o.sessions, Cores: o.cores, RequestHook: o.requestHook, Log: cfg.Log})
	}
	addr, err := o.keys.Requests.Address().ResolveUDP()
	if err != nil {
		return nil, s.wrong(o, "retransmit_listen", err)
	}
	cfg.RequestHook = o.requestHook
	cfg.Sockets, err = venue.Listen(o.feed, addr, cfg.Options.Answers, s.sendConfig(netip.AddrPort{}))
	if err != nil {
		return nil, fmt.Errorf("cannot answer requests on %v: %w", addr, err)
	}
	cfg.Sockets.Refresh = refresh
	return venue.New(cfg)
}

func (s *Services) listenSnapshots(o offer, port config.SnapshotPort, cfg venue.Config) (_ server, err error) {
	cfg.Recordings = func() []venue.Recording {
		return slices.DeleteFunc(slices.Clone(o.recordings()), func(r venue.Recording) bool {
			f := r.View.Feed()
			isConverted := f.Name != o.feed
			isOtherUnit := port.Unit != 0 && f.Unit != uint32(port.Unit)
			return isConverted || isOtherUnit
		})
	}
	served := cfg.Recordings()
	switch {
	case len(served) > 1:
		err = fmt.Errorf("one port cannot serve both %v and %v; want UNIT@HOST:PORT for each unit, or a port for each channel", served[0].View.Ref(), served[1].View.Ref())
	case len(served) == 0 && !o.mayGrow:
		err = fmt.Errorf("no replayed recording fits %v; check UNIT@, which is only for Cboe, and do not convert the feed with --as", port)
	default:
		err = readUsers(&cfg, port.Service.Options().LoginFile)
	}
	if err != nil {
		return nil, s.wrong(o, "snapshot_listen", err)
	}
	s.imaged = append(s.imaged, served...)
	cfg.Sockets.TCP, err = listenTCP(port.Service.Address())
	if err != nil {
		return nil, fmt.Errorf("cannot serve snapshots on %s: %w", port.Service.Address(), err)
	}
	return venue.NewSnapshots(cfg)
}

// openGroups opens the snapshot groups. It adds a loop itself, but returns the socket on which
// a request server sends its refreshes. That is nil if there is none.
func (s *Services) openGroups(o offer) (refresh mcast.Socket, err error) {
	socket, err := s.dial(o.keys.SnapshotGroup.Snapshots)
	if socket == nil {
		return nil, err
	}
	if recovery.SnapshotServiceOf(o.feed) == recovery.SnapshotRefresh {
		s.imaged = append(s.imaged, o.recordings()...)
		return socket, nil
	}
	loop := &venue.Loop{Recordings: o.recordings, Snapshots: socket, Log: s.options.Log}
	if number := o.keys.Requests.Options().Channel; number != nil {
		loop.Channel = *number
	}
	loop.Definitions, err = s.dial(o.keys.SnapshotGroup.Definitions)
	s.Tasks = append(s.Tasks, loop.Run)
	return nil, err
}
