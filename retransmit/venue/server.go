// Package venue answers requests in the gap recovery protocols of Cboe, NYSE, CME
// and IEX, from an archive or during a replay. Package recovery has their bytes.
//
// One goroutine serves each connection, and answers its requests in order. Nothing
// is queued for a client. An answer keeps the stored packets and their send times.
package venue

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

const (
	maxConnections = 1024
	maxPerAddress  = 128
	diskReads      = 4                      // at the same time
	acceptPause    = 100 * time.Millisecond // after a failure, such as too many open files
	muteTime       = time.Second            // A full server keeps a connection without a login this long.
)

// Config configures a Server.
type Config struct {
	Feed     string
	Options  recovery.Options // checked for the feed and recovery.Server
	Logins   []recovery.Login // Without any, every login is accepted.
	NoLimits bool             // lifts the venue's window and quotas

	// Recordings returns one recording for each unit, or for each session of IEX.
	// It must be safe for concurrent use.
	Recordings func() []Recording

	Sockets Sockets // Run closes them
	Admit   admit.Config
	Witness retransmit.Witness
	MTU     int          // default 1500
	Clock   mcast.Clock  // of the rates and the quotas; may be nil
	Log     *slog.Logger // may be nil
}

// A protocol is what the servers of the venues differ in.
type protocol struct {
	split bufio.SplitFunc
	serve func(*conn) error
	beat  func(unit uint8) []byte // returns a heartbeat for an answer group
}

var protocols = map[string]protocol{
	recovery.Cboe: {recovery.SplitCboe, (*conn).serveCboe, cboeHeartbeat},
	recovery.NYSE: {recovery.SplitNYSE, (*conn).serveNYSE, nyseHeartbeat},
	recovery.CME:  {recovery.SplitCMEClient, (*conn).serveCME, nil},
	recovery.IEX:  {recovery.SplitIEXRequests, (*conn).serveIEX, nil},
}

// Server imitates the recovery service of one venue.
type Server struct {
	*retransmit.Meter

	cfg      Config
	protocol protocol
	limits   recovery.Limits
	denials  *retransmit.Denials
	accounts *accounts
	offsets  offsets
	disk     chan struct{} // holds a token for each read
	reading  chan struct{} // Only its holder may read the UDP socket.

	mu    sync.Mutex
	conns []*conn // oldest first
}

// New returns a Server that does nothing until Run.
func New(cfg Config) (*Server, error) {
	limits, ok := recovery.Published(cfg.Feed)
	if !ok {
		return nil, fmt.Errorf("the recovery protocol of %s is not supported", cfg.Feed)
	}
	if cfg.NoLimits {
		limits = recovery.Limits{MaxMessages: limits.MaxMessages}
	}
	cfg.MTU = cmp.Or(cfg.MTU, moldcast.DefaultMTU)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Clock == nil {
		cfg.Clock = mcast.NewClock()
	}
	return &Server{
		Meter: retransmit.NewMeter(addrOf(cfg.Sockets.TCP.Addr()), cfg.Admit, cfg.Clock, cfg.Log),
		cfg:   cfg, protocol: protocols[cfg.Feed], limits: limits, denials: retransmit.NewDenials(cfg.Clock),
		accounts: newAccounts(limits, cfg.Clock), offsets: newOffsets(),
		disk: make(chan struct{}, diskReads), reading: make(chan struct{}, 1),
	}, nil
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
	tasks.Go(func() error { return s.accept(running, tasks) })
	if s.cfg.Sockets.UDP != nil {
		for range diskReads {
			tasks.Go(func() error { return s.serveIEXDatagrams(running) })
		}
	}
	if s.protocol.beat != nil {
		tasks.Go(func() error { return s.beat(running) })
	}
	<-running.Done()
	s.cfg.Sockets.Close()
	if err := tasks.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

func (s *Server) warnOfRecordings() {
	for _, rec := range s.cfg.Recordings() {
		anyChannel := s.cfg.Feed == recovery.CME && s.cfg.Options.Channel == nil
		if s.cfg.Feed == recovery.NYSE {
			_, known := s.nyseChannel(rec)
			anyChannel = !known
		}
		if anyChannel {
			s.cfg.Log.Warn("the venue's number of the channel is unknown, so requests for any channel are answered",
				"recording", rec.View.Ref().String(), "help", "add channel=N to the address, and for NYSE product=N")
		}
		if joins := rec.View.Unchecked(); !joins.Empty() {
			s.cfg.Log.Warn("a recording has unchecked joins, and only a moldtape client learns that",
				"recording", rec.View.Ref().String(), "messages", joins.String(), "help", "prove them with `moldtape repair`")
		}
		if s.protocol.beat != nil && len(s.groupsOf(rec.unit())) == 0 {
			s.cfg.Log.Warn("a unit has no answer group, so its requests are refused",
				"recording", rec.View.Ref().String(), "help", "add answers=UNIT@G:P to the address")
		}
	}
}

func (s *Server) accept(ctx context.Context, tasks *errgroup.Group) error {
	for number := 1; ; number++ {
		socket, err := s.cfg.Sockets.TCP.Accept()
		if errors.Is(err, net.ErrClosed) {
			return err
		}
		if err != nil {
			s.warn(netip.Addr{}, refuse(retransmit.Full, err.Error()))
			_ = mcast.Sleep(ctx, acceptPause)
			continue
		}
		c := newConn(ctx, s, socket, number)
		if err := s.add(c); err != nil {
			s.count(c.host, moldcast.Request{}, err)
			socket.Close()
			continue
		}
		tasks.Go(func() error {
			defer s.remove(c)
			c.run()
			return nil
		})
	}
}

// add lists a connection, unless it must be refused.
func (s *Server) add(c *conn) error {
	if !admit.Allowed(s.cfg.Admit.Allow, c.host) {
		return errNotAllowed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	rivals := slices.DeleteFunc(slices.Clone(s.conns), func(o *conn) bool { return o.host != c.host })
	full := len(rivals) >= maxPerAddress
	if !full {
		rivals = s.conns
		full = len(rivals) >= maxConnections
	}
	if full {
		// Connections that never log in must not lock out real clients.
		i := slices.IndexFunc(rivals, func(o *conn) bool { return !o.known.Load() })
		if i < 0 || time.Since(rivals[i].since) < muteTime {
			return errFull
		}
		mute := rivals[i]
		mute.socket.Close()
		s.count(mute.host, moldcast.Request{}, errSilent)
		s.conns = slices.DeleteFunc(s.conns, func(o *conn) bool { return o == mute })
	}
	s.conns = append(s.conns, c)
	return nil
}

func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns = slices.DeleteFunc(s.conns, func(o *conn) bool { return o == c })
}
