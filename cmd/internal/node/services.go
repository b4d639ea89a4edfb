package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
)

// Services are servers that start and stop together: all those of a replay, or one part of a node. The commands capture,
// retransmit, replay and conformance all open their request and snapshot servers here. They differ only in their offer,
// which says where the messages come from.
//
// Opening a server binds its sockets and adds its Tasks, but starts nothing, so a wrong address fails before any work
// begins. Run then runs the tasks. The sockets are open until Close.
type Services struct {
	sockets
	*shared
	Servers retransmit.Servers
	Tasks   []func(context.Context) error

	// updates apply the settings that can change while a server runs, such as who may use it.
	updates []func(*config.Config) error

	config      *config.Config
	log         *slog.Logger
	ready       Ready             // collects the addresses of the opened servers
	tap         tap               // lets a conformance scenario see the traffic
	send        mcast.SendConfig  // for sending to groups; dial adds the group and the interface
	roles       config.Roles      // what each multicast group is used for, so that none is used twice; only for the method serve
	snapshotted []venue.Recording // the recordings with a snapshot service; a replay prepares their books

	streams retransmit.StreamServers
	live    *live.Server // may be nil
}

// shared is what all servers of a process share, so that their limits do not grow with the channels.
type shared struct {
	opener *books.Opener // only of a node
	books  *books.Images // only of a node; the source of images
	images venue.Images  // builds the state of all order books at a message, for snapshots
	rounds *venue.Rounds // limits how often CME's snapshot loops repeat

	// Later servers share the limits on disk reads of these first ones, even after they have stopped.
	firstMold   *retransmit.Server
	firstStream *retransmit.StreamServer
}

func newShared(images venue.Images) *shared {
	return &shared{images: images, rounds: venue.NewRounds()}
}

func (sh *shared) newServices(c *config.Config, log *slog.Logger, names *resolver) *Services {
	return &Services{host: mcast.HostOrSystem(c.Host.Host), resolver: names, shared: sh, config: c, log: log, tap: noTap{}, send: mcast.SendConfig{TTL: c.TTL, Log: log}}
}

// newServices returns the Services of a process that is no node, such as a replay. They have nobody to share limits with.
func newServices(c *config.Config, log *slog.Logger) *Services {
	s := newShared(books.NewImages(c.Opener, log)).newServices(c, log, newResolver(context.Background()))
	s.roles = c.ReceivedGroups()
	return s
}

// An offer is what the servers of one channel, or of the top level, serve: their configuration keys, and the source of
// their messages.
type offer struct {
	keys config.Services

	// These name the source of the messages, for MoldUDP64 and for a venue's own protocol. The method withSettings fills in
	// the rest.
	mold  retransmit.Config
	venue venue.Config

	// checkPort returns an error if one port cannot serve the snapshots of these recordings.
	checkPort func(config.SnapshotPort, []venue.Recording) error
}

// serve binds the servers of one channel, and returns their addresses.
func (s *Services) serve(o offer) (ReadyChannel, error) {
	if err := s.config.CheckServices(o.keys, s.roles); err != nil {
		return ReadyChannel{}, err
	}
	s.ready = Ready{}
	for _, p := range o.parts(s.config) {
		if err := p.open(s); err != nil {
			return ReadyChannel{}, err
		}
	}
	return s.ready.asChannel(o.keys.Channel), nil
}

// parts returns the servers of requests and snapshots, not yet opened. A part is a server that opens, fails and stops without the
// others. Its settings are a text of the values that it depends on, and a reload replaces the part if that text has changed. The
// keys must have passed Config.CheckServices.
func (o offer) parts(c *config.Config) (parts []part) {
	keys, options := o.keys, o.keys.Requests.Options()
	add := func(name string, open func(*Services, offer) error, settings ...any) {
		p := part{channel: keys.Channel, name: name, kind: health.NotServing, settings: settingsOf(keys.Feed, settings)}
		p.open = func(s *Services) error { return open(s, s.withSettings(o)) }
		parts = append(parts, p)
	}
	// These settings stay empty unless a server uses them, so that their change replaces no other server.
	var sending, refreshing string
	sendsToGroups := len(options.Answers) > 0 || keys.SnapshotGroup.Snapshots.IsValid()
	if sendsToGroups {
		sending = settingsOf(keys.Interface)
		if c.TTL != nil {
			sending += settingsOf(*c.TTL)
		}
	}
	if o.sendsRefreshes() {
		refreshing = settingsOf(keys.SnapshotGroup, c.BookChanges)
	} else if keys.SnapshotGroup.Snapshots.IsValid() {
		add("snapshot_group", (*Services).openLoop, keys.SnapshotGroup, options.String(), sending, c.BookChanges)
	}
	if keys.Requests != "" {
		add("retransmit_listen", (*Services).openRequests, keys.Requests, sending, refreshing, c.MTU, c.VenueLimits)
	}
	// The ports are numbered within each unit (one of Cboe's sequences), so that a port keeps its name, and with it its clients,
	// if the port of another unit is removed.
	ofUnit := map[uint8]int{}
	for _, port := range keys.SnapshotListen {
		ofUnit[port.Unit]++
		name := fmt.Sprintf("snapshot_listen %d of unit %d", ofUnit[port.Unit], port.Unit)
		open := func(s *Services, o offer) error { return s.openSnapshots(o, port) }
		add(name, open, port, options.LoginFile, c.MTU, c.VenueLimits, c.BookChanges)
	}
	return parts
}

// sendsRefreshes reports whether the request server also sends the snapshots, as NYSE's does.
func (o offer) sendsRefreshes() bool {
	return o.keys.SnapshotGroup.Snapshots.IsValid() && recovery.SnapshotServiceOf(o.keys.Feed) == recovery.SnapshotRefresh
}

// withSettings returns o with the settings of the process filled in.
func (s *Services) withSettings(o offer) offer {
	o.venue.Feed = o.keys.Feed
	o.venue.Options = o.keys.Requests.Options()
	o.venue.Images = s.images
	o.venue.NoLimits = !s.config.VenueLimits
	o.venue.Admit = s.config.Admission()
	o.venue.MTU = s.config.MTU
	o.venue.Log = s.log
	return o
}

// addJob adds a task that cannot fail.
func (s *Services) addJob(run func(context.Context)) {
	s.Tasks = append(s.Tasks, func(ctx context.Context) error {
		run(ctx)
		return nil
	})
}

// update runs all updates, even if one fails.
func (s *Services) update(c *config.Config) (err error) {
	for _, update := range s.updates {
		err = errors.Join(err, update(c))
	}
	return err
}

// Run runs the tasks until ctx is done or one fails. It closes the sockets, and returns the first error.
func (s *Services) Run(ctx context.Context) error {
	defer s.Close()
	tasks, ctx := errgroup.WithContext(ctx)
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
	Review(admit.Config) error
	Run(context.Context) error
}

// add enters a server, and returns its address. At a reload, Review gives the server the new rules of who may use it.
func (s *Services) add(x server) (addr string) {
	s.Servers = append(s.Servers, x)
	s.Tasks = append(s.Tasks, x.Run)
	s.updates = append(s.updates, func(c *config.Config) error { return x.Review(c.Admission()) })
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

// openRequests opens the request server. For NYSE, it also opens the group to which that server sends snapshots.
func (s *Services) openRequests(o offer) error {
	if err := readUsers(&o.venue, o.keys.Requests); err != nil {
		return s.config.Wrong(o.keys.Path+"retransmit_listen", err)
	}
	var refresh mcast.Socket
	if group := o.keys.SnapshotGroup.Snapshots; o.sendsRefreshes() {
		socket, err := s.dial(o, group)
		if err != nil {
			return err
		}
		s.snapshotted = append(s.snapshotted, o.venue.Recordings()...)
		refresh = s.tap.Socket(socket, group)
	}
	server, err := s.listenRequests(o, refresh)
	if err != nil {
		return fmt.Errorf("cannot answer requests on %s: %w", o.keys.Requests.Address(), err)
	}
	s.ready.Retransmit = s.add(server)
	return nil
}

// listenRequests binds a request server in the protocol of the feed. refresh is the socket for NYSE's snapshots, or nil.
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
	for _, g := range o.venue.Options.Answers { // Some venues send their answers to multicast groups.
		socket, err := s.dial(o, g.Addr)
		if err != nil {
			return nil, err
		}
		o.venue.Sockets.Groups = append(o.venue.Sockets.Groups, venue.Group{Unit: g.Unit, Socket: s.tap.Socket(socket, g.Addr)})
	}
	return venue.New(o.venue), nil
}

func (s *Services) listenMold(addr netip.AddrPort, cfg retransmit.Config) (*retransmit.Server, error) {
	conn, err := retransmit.Listen(s.host, addr, s.log)
	if err != nil {
		return nil, err
	}
	s.open = append(s.open, conn)
	cfg.Conn = s.tap.Socket(conn, netip.AddrPort{})
	cfg.Admit = s.config.Admission()
	cfg.MTU = s.config.MTU
	cfg.Log = s.log
	server := retransmit.New(cfg)
	s.firstMold = cmp.Or(s.firstMold, server)
	server.ShareWork(s.firstMold)
	return server, nil
}

// openSnapshots opens one TCP port for snapshots: Nasdaq's GLIMPSE, or Cboe's spin server. Without a login file of its own, it
// uses that of the request server.
func (s *Services) openSnapshots(o offer, port config.SnapshotPort) error {
	cfg := o.venue
	cfg.Recordings = func() []venue.Recording {
		return slices.DeleteFunc(slices.Clone(o.venue.Recordings()), func(r venue.Recording) bool {
			f := r.View.Feed()
			isConverted := f.Name != o.keys.Feed // as in a replay with --as
			isOtherUnit := port.Unit != 0 && f.Unit != uint32(port.Unit)
			return isConverted || isOtherUnit
		})
	}
	logins := port.Service
	if logins.Options().LoginFile == "" {
		logins = o.keys.Requests
	}
	served := cfg.Recordings()
	err := o.checkPort(port, served)
	if err == nil {
		err = readUsers(&cfg, logins)
	}
	if err != nil {
		return s.config.Wrong(o.keys.Path+"snapshot_listen", err)
	}
	s.snapshotted = append(s.snapshotted, served...)
	l, err := s.listenTCP(port.Service.Address())
	if err != nil {
		return fmt.Errorf("cannot serve snapshots on %s: %w", port.Service.Address(), err)
	}
	cfg.Sockets.TCP = s.tap.Listener(l)
	s.ready.Snapshot = append(s.ready.Snapshot, s.add(venue.NewSnapshots(cfg)))
	return nil
}

// atMostOne is the offer.checkPort of a node that only serves.
func atMostOne(_ config.SnapshotPort, served []venue.Recording) error {
	if len(served) > 1 {
		return fmt.Errorf("one port cannot serve both %v and %v; want UNIT@HOST:PORT for each unit, or a port for each channel", served[0].View.Ref(), served[1].View.Ref())
	}
	return nil
}

// anyNumber is an offer.checkPort that accepts everything. The port then serves the first recording, unless a login names
// another.
func anyNumber(config.SnapshotPort, []venue.Recording) error { return nil }

// openLoop opens the groups of CME's snapshot loop, which keeps sending the order books without any request.
func (s *Services) openLoop(o offer) error {
	groups := o.keys.SnapshotGroup
	socket, err := s.dial(o, groups.Snapshots)
	if err != nil {
		return err
	}
	s.snapshotted = append(s.snapshotted, o.venue.Recordings()...)
	loop := &venue.Loop{Recordings: o.venue.Recordings, Images: forLoops(s.images), Rounds: s.rounds, Snapshots: socket, Log: s.log}
	if number := o.venue.Options.Channel; number != nil {
		loop.Channel = *number
	}
	loop.Orders, err = s.dial(o, groups.Orders)
	if err != nil {
		return err
	}
	loop.Definitions, err = s.dial(o, groups.Definitions)
	s.Tasks = append(s.Tasks, loop.Run)
	return err
}
