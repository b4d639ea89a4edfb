// Package venue answers requests in the gap recovery protocols of Cboe, NYSE, CME
// and IEX, from an archive or during a replay. It also serves the snapshots of Nasdaq,
// Cboe and NYSE, and sends CME's snapshot loop. A feed handler can so recover from moldtape as it would
// from the venue. Package recovery encodes and parses the messages of these protocols.
//
// One goroutine serves each connection, and answers its requests in order. Only NYSE's
// refreshes are queued. A second goroutine sends a snapshot, so that the heartbeats go on.
package venue

import (
	"bufio"
	"cmp"
	"context"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

const (
	maxConnections = 1024
	diskReads      = 4 // at the same time
)

// Config configures a Server.
type Config struct {
	Feed     string            // the name of the venue's framing, which selects the protocol
	Options  recovery.Options  // the venue's settings, such as its channel number; the caller has checked them for Feed
	Users    *retransmit.Users // nil accepts every login
	NoLimits bool              // lifts the venue's window and quotas

	// AnyChannel makes NYSE's server accept every product and channel, even if the recording's sequence reset names others.
	AnyChannel bool

	// Recordings returns one recording for each unit (a part of a feed with its own numbers), or for each session of IEX.
	// It must be safe for concurrent use.
	Recordings func() []Recording

	// Older, if set, loads a session of IEX that Recordings does not list. It may return nil.
	Older func(moldcast.Session) *store.View

	// MayBeEmpty suppresses the warning that there is no recording, as for a capture that has not received anything yet.
	MayBeEmpty bool

	// Images is the source of snapshots. NYSE's server needs it if it has Sockets.Refresh.
	// Other request servers ignore it.
	Images Images

	Sockets     Sockets                // Run closes those that receive.
	Admit       admit.Config           // the allowed networks and the rate limits
	RequestHook retransmit.RequestHook // sees each request, and may withhold its answer; may be nil
	MTU         int                    // default 1500
	Clock       mcast.Clock            // of the rates and the quotas; may be nil
	Log         *slog.Logger
}

// A protocol has everything in which the servers of the venues differ.
type protocol struct {
	split bufio.SplitFunc         // divides the input of a connection into frames
	serve func(*conn) error       // handles a connection until it ends
	beat  func(unit uint8) []byte // returns a heartbeat for the multicast group of the answers; nil if there is none
	burst int                     // packets that are sent to an answer group at once
	lag   time.Duration           // how far behind the feed a requested snapshot may be

	hasUDP bool // The same port also receives requests as datagrams.

	// knowsChannel reports whether the venue's channel number of a recording is known. It is nil if the
	// protocol needs no such number.
	knowsChannel func(*Server, Recording) bool
}

var gapProtocols = map[string]protocol{
	recovery.Cboe: {split: recovery.SplitCboe, serve: (*conn).serveCboe, beat: cboeHeartbeat, burst: mcast.BatchSize},
	recovery.NYSE: {split: recovery.SplitNYSE, serve: (*conn).serveNYSE, beat: nyseHeartbeat, burst: nyseBurst, knowsChannel: (*Server).knowsNYSEChannel},
	recovery.CME:  {split: recovery.SplitCMEClient, serve: (*conn).serveCME, knowsChannel: (*Server).knowsCMEChannel},
	recovery.IEX:  {split: recovery.SplitIEXRequests, serve: (*conn).serveIEX, hasUDP: true},
}

var snapshotProtocols = map[string]protocol{
	moldcast.DefaultFeed: {split: recovery.SplitSoup, serve: (*conn).serveGlimpse},
	recovery.Cboe:        {split: recovery.SplitCboe, serve: (*conn).serveSpin, lag: spinLag},
}

// Server imitates the recovery service or the snapshot service of one venue.
type Server struct {
	*retransmit.Meter // limits the rates, and counts the requests

	cfg      Config
	access   *retransmit.Access // checks addresses and logins
	protocol protocol
	limits   recovery.Limits // the venue's own limits
	accounts *accounts       // the quotas of each login
	offsets  offsets         // computes IEX's stream offsets
	disk     chan struct{}   // holds a token for each running disk read
	reading  chan struct{}   // Only its holder may read the UDP socket.

	hasSnapshots bool
	refreshes    *refreshGroup // NYSE's snapshots, which it calls refreshes; nil without Sockets.Refresh
}

// New returns a Server that does nothing until Run. Package recovery must have the protocol of the feed.
func New(cfg Config) *Server {
	limits, _ := recovery.Published(cfg.Feed)
	if cfg.NoLimits {
		limits = recovery.Limits{MaxMessages: limits.MaxMessages}
	}
	s := newServer(cfg, gapProtocols[cfg.Feed], limits)
	if cfg.Sockets.Refresh != nil {
		s.hasSnapshots = true
		// Each connection tests the length of the queue before it adds a request, so all of them may add one beyond the limit.
		s.refreshes = &refreshGroup{socket: cfg.Sockets.Refresh, waiting: make(chan refresh, maxRefreshes+maxConnections)}
	}
	return s
}

func newServer(cfg Config, p protocol, limits recovery.Limits) *Server {
	cfg.MTU = cmp.Or(cfg.MTU, moldcast.DefaultMTU)
	if cfg.Clock == nil {
		cfg.Clock = mcast.NewClock()
	}
	cfg.Admit.Allow = admit.Networks(cfg.Admit.Allow, cfg.Users.HavePasswords())
	return &Server{
		Meter:  retransmit.NewMeter(retransmit.AddrOf(cfg.Sockets.TCP.Addr()), cfg.Admit, cfg.Clock, cfg.Log),
		access: retransmit.NewAccess(cfg.Admit.Allow, cfg.Users),
		cfg:    cfg, protocol: p, limits: limits,
		accounts: newAccounts(limits, cfg.Clock), offsets: newOffsets(),
		disk: make(chan struct{}, diskReads), reading: make(chan struct{}, 1),
	}
}

// Review applies a reloaded configuration. It replaces Config.Admit, and closes the connections that would not be admitted
// now.
func (s *Server) Review(limits admit.Config) error {
	limits.Allow = admit.Networks(limits.Allow, s.cfg.Users.HavePasswords())
	s.SetLimits(limits)
	return s.access.Review(limits.Allow)
}

// KernelDropped counts the UDP requests for which the socket had no room.
func (s *Server) KernelDropped() uint64 {
	if socket, ok := s.cfg.Sockets.UDP.(*mcast.Conn); ok {
		return socket.Counters().KernelDropped
	}
	return 0
}

// Run serves until ctx is done or a socket fails. Only the latter is an error. Call it once.
func (s *Server) Run(ctx context.Context) error {
	s.warnOfRecordings()
	tasks, running := errgroup.WithContext(ctx)
	acceptor := retransmit.Acceptor{
		Listener: s.cfg.Sockets.TCP, Access: s.access, Limit: maxConnections, Log: s.cfg.Log,
		Serve: s.serveConn, Refuse: s.refuseConn,
	}
	tasks.Go(func() error { return acceptor.Run(running) })
	if s.cfg.Sockets.UDP != nil {
		for range diskReads {
			tasks.Go(func() error { return s.serveIEXDatagrams(running) })
		}
	}
	if s.protocol.beat != nil {
		tasks.Go(func() error { return s.beat(running) })
	}
	if s.hasSnapshots {
		tasks.Go(func() error { return s.prepareImages(running) })
	}
	if s.refreshes != nil {
		tasks.Go(func() error { return s.refreshes.beat(running) })
		tasks.Go(func() error { return s.serveRefreshes(running) })
	}
	<-running.Done()
	s.cfg.Sockets.stopReceiving()
	if err := tasks.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

func (s *Server) warnOfRecordings() {
	recordings := s.cfg.Recordings()
	if len(recordings) == 0 && !s.cfg.MayBeEmpty {
		s.cfg.Log.Warn("a server has no recording yet", "listen", s.Addr(), "help", "compare its channel and unit with `moldtape sessions`")
	}
	for _, rec := range recordings {
		if knows := s.protocol.knowsChannel; knows != nil && !knows(s, rec) {
			s.cfg.Log.Warn("the venue's number of the channel is unknown, so requests for any channel are answered",
				"recording", rec.View.Ref().String(), "help", "add channel=N to the address, and for NYSE product=N")
		}
		needsAnswerGroup := s.protocol.beat != nil
		if needsAnswerGroup && len(s.groupsOf(rec.unit())) == 0 {
			s.cfg.Log.Warn("a unit has no answer group, so its requests are refused",
				"recording", rec.View.Ref().String(), "help", "add answers=UNIT@G:P to the address")
		}
	}
}
