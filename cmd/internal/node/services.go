package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/recovery"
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
	keys       config.Services
	feed       string
	recordings func() []venue.Recording // the current one of each unit
	sessions   retransmit.Sessions      // for the requests of MoldUDP64
	cores      int                      // see retransmit.Config
	witness    retransmit.Witness       // of requests; may be nil
	mayGrow    bool                     // further units may appear later
}

// open binds the servers of one channel, and returns their addresses.
func (s *Services) open(o offer) (ready ReadyChannel, err error) {
	if err := s.check(o); err != nil {
		return ready, err
	}
	cfg, err := s.venueConfig(o)
	if err != nil {
		return ready, s.wrong(o, "retransmit_listen", err)
	}
	ready.Channel = o.keys.Channel
	if o.keys.Requests != "" {
		server, err := s.listenRequests(o, cfg)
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
	for _, g := range snapshotGroupsOf(o.keys) {
		ready.Snapshot = append(ready.Snapshot, g.addr.String())
	}
	return ready, s.openLoop(o)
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
	recovery.SnapshotRefresh: "the request server of %s sends its snapshots; want that server, and --snapshot-group G:P without options",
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
		if other := cmp.Or(s.roles[g.addr], role); other != role {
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
	return append(groups, snapshotGroupsOf(keys)...)
}

func snapshotGroupsOf(keys config.Services) []usedGroup {
	groups := []usedGroup{
		{keys.SnapshotGroup.Snapshots, "snapshot_group", "the snapshot group"},
		{keys.SnapshotGroup.Definitions, "snapshot_group", "the definition group"},
	}
	return slices.DeleteFunc(groups, func(g usedGroup) bool { return !g.addr.IsValid() })
}

// venueConfig returns what all servers of a channel have in common.
func (s *Services) venueConfig(o offer) (cfg venue.Config, err error) {
	c := s.options.Config
	cfg = venue.Config{
		Feed: o.feed, Options: o.keys.Requests.Options(), Recordings: o.recordings, Images: s.images,
		NoLimits: !c.VenueLimits, Admit: c.Admission(), MTU: c.MTU, Log: s.options.Log,
	}
	if o.keys.Requests == "" {
		return cfg, nil
	}
	if err := cfg.Options.Check(o.feed, recovery.Server); err != nil {
		return cfg, err
	}
	return cfg, readUsers(&cfg, cfg.Options.LoginFile)
}

// readUsers replaces the users of cfg, unless file is empty.
func readUsers(cfg *venue.Config, file string) error {
	if file == "" {
		return nil
	}
	logins, err := retransmit.ReadVenueLogins(cfg.Feed, file)
	cfg.Users = retransmit.NewUsers(logins...)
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

func (s *Services) listenRequests(o offer, cfg venue.Config) (server, error) {
	if o.feed == moldcast.DefaultFeed {
		keys := s.options.Config.Requests
		keys.RetransmitListen = o.keys.Requests
		return ListenRequests(keys, retransmit.Config{Sessions: o.sessions, Cores: o.cores, Witness: o.witness, Log: cfg.Log})
	}
	addr, err := o.keys.Requests.Address().ResolveUDP()
	if err != nil {
		return nil, s.wrong(o, "retransmit_listen", err)
	}
	cfg.Witness = o.witness
	cfg.Sockets, err = venue.Listen(o.feed, addr, cfg.Options.Answers, s.sendConfig(netip.AddrPort{}))
	if err != nil {
		return nil, fmt.Errorf("cannot answer requests on %v: %w", addr, err)
	}
	if group := o.keys.SnapshotGroup.Snapshots; group.IsValid() && recovery.SnapshotServiceOf(o.feed) == recovery.SnapshotRefresh {
		cfg.Sockets.Refresh, err = s.dial(group)
		if err != nil {
			return nil, err
		}
		s.imaged = append(s.imaged, o.recordings()...)
	}
	return venue.New(cfg)
}

func (s *Services) listenSnapshots(o offer, port config.SnapshotPort, cfg venue.Config) (_ server, err error) {
	cfg.Recordings = func() []venue.Recording {
		return slices.DeleteFunc(slices.Clone(o.recordings()), func(r venue.Recording) bool {
			f := r.View.Feed() // That of a converted recording differs, and so do its messages.
			return f.Name != o.feed || f.Unit != cmp.Or(uint32(port.Unit), f.Unit)
		})
	}
	served := cfg.Recordings()
	switch {
	case len(served) > 1:
		err = fmt.Errorf("one port cannot serve both %v and %v; want UNIT@HOST:PORT for each unit, or a port for each channel", served[0].View.Ref(), served[1].View.Ref())
	case len(served) == 0 && !o.mayGrow:
		err = errors.New("no recording of this unit is sent in the packets of its venue; check UNIT@, and omit --as")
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

// openLoop adds the snapshot loop, if the channel has one.
func (s *Services) openLoop(o offer) (err error) {
	groups := o.keys.SnapshotGroup
	if !groups.Snapshots.IsValid() || recovery.SnapshotServiceOf(o.feed) != recovery.SnapshotLoop {
		return nil
	}
	loop := &venue.Loop{Recordings: o.recordings, Log: s.options.Log}
	if number := o.keys.Requests.Options().Channel; number != nil {
		loop.Channel = *number
	}
	loop.Snapshots, err = s.dial(groups.Snapshots)
	if err != nil {
		return err
	}
	loop.Definitions, err = s.dial(groups.Definitions)
	s.Tasks = append(s.Tasks, loop.Run)
	return err
}
