package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	framing "github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/recovery"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/venue"
	"github.com/moldtape/moldtape/store"
)

// RequestServer is a request server of any protocol.
type RequestServer interface {
	Addr() netip.AddrPort
	Stats() retransmit.Stats
	Run(context.Context) error
}

// Selection says what a Server serves.
type Selection struct {
	Channels []string // empty for all
	Feed     string   // the protocol of requests; empty for MoldUDP64
	Session  string   // SESSION[@TAKE] for a venue's protocol; empty for the current one
}

func usagef(format string, args ...any) error {
	return config.Faults{{Text: fmt.Sprintf(format, args...)}}
}

// serveSelection is serveRequests in the protocol of the selection.
func (n *Server) serveSelection(s Selection) (string, error) {
	listen := n.Config.RetransmitListen
	if s.Feed != "" && s.Feed != moldcast.DefaultFeed {
		return n.serveVenue(s)
	}
	if s.Session != "" || listen.Options().String() != "" {
		return "", usagef("--session and the options of --listen are for a venue's protocol; add --feed NAME")
	}
	return n.serveRequests(listen.Address(), s.Channels)
}

func (n *Server) serveVenue(s Selection) (string, error) {
	switch _, supported := recovery.Published(s.Feed); {
	case !supported:
		return "", usagef("--feed %s: want cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp; without --feed, any recording is served as MoldUDP64", s.Feed)
	case n.Config.RetransmitListen == "" || len(s.Channels) != 1:
		return "", usagef("--feed %s: want --listen ADDR and exactly one --channel NAME", s.Feed)
	}
	// These servers cannot load a recording when it is requested.
	if s.Session != "" || !framing.IsDated(moldcast.Feed{Name: s.Feed}) {
		if _, err := n.Archive.During(s.Channels[0], 0, store.Forever); err != nil {
			return "", err
		}
	}
	catalog := retransmit.NewCatalog(n.Archive, s.Channels, n.Log)
	list := func() []*store.View { return catalog.OfFeed(s.Feed, s.Session) }
	all := catalog.Views()
	switch hasFeed := slices.ContainsFunc(all, func(v *store.View) bool { return v.Feed().Name == s.Feed }); {
	case len(all) > 0 && !hasFeed:
		return "", usagef("--feed %s: %v is of the feed %s", s.Feed, all[0].Ref(), all[0].Feed().Name)
	case s.Session != "" && len(list()) == 0:
		return "", fmt.Errorf("%w: %s/%s; `moldtape sessions` lists the recordings", store.ErrNotFound, s.Channels[0], s.Session)
	}
	server, err := listenVenue(n.Config, venue.Config{Feed: s.Feed, Recordings: venue.Stored(list), Log: n.Log})
	if err != nil {
		return "", err
	}
	n.requests = append(n.requests, server)
	n.addServer(server.Run)
	return server.Addr().String(), nil
}

// listenVenue adds the keys to cfg, and opens the sockets. The server's Run closes them.
func listenVenue(c *config.Config, cfg venue.Config) (_ *venue.Server, err error) {
	cfg.Options = c.RetransmitListen.Options()
	cfg.NoLimits = !c.VenueLimits
	cfg.Admit = c.Admission()
	cfg.MTU = c.MTU
	err = cfg.Options.Check(cfg.Feed, recovery.Server)
	if err == nil && cfg.Options.LoginFile != "" {
		var logins []recovery.Login
		logins, err = retransmit.ReadVenueLogins(cfg.Feed, cfg.Options.LoginFile)
		cfg.Users = retransmit.NewUsers(logins...)
	}
	if err != nil {
		return nil, c.Wrong("retransmit_listen", err)
	}
	addr, err := c.RetransmitListen.Address().ResolveUDP()
	if err != nil {
		return nil, c.Wrong("retransmit_listen", err)
	}
	send := mcast.SendConfig{Interface: c.Defaults.Interface, TTL: c.TTL, Log: cfg.Log}
	cfg.Sockets, err = venue.Listen(cfg.Feed, addr, cfg.Options.Answers, send)
	if err != nil {
		return nil, fmt.Errorf("cannot answer requests on %v: %w", addr, err)
	}
	return venue.New(cfg)
}

// ListenReplay opens the request server of a replay, in the protocol of its packets.
func ListenReplay(c *config.Config, player *replay.Player, log *slog.Logger) (RequestServer, error) {
	feed, err := replayFeed(player.Config().Streams, c.RetransmitListen.Options())
	if err != nil {
		return nil, c.Wrong("retransmit_listen", err)
	}
	witness := func(x retransmit.Exchange) bool {
		isUnderstood := x.Why != retransmit.UnknownSession && x.Why != retransmit.NotAllowed
		if isUnderstood {
			player.Requested(x.Session, x.Wanted, x.Answered)
		}
		return true
	}
	if feed == moldcast.DefaultFeed {
		return ListenRequests(c.Requests, retransmit.Config{Sessions: replaySessions{player}, Witness: witness, Log: log})
	}
	published := func() []venue.Recording { return recordingsOf(player.Current()) }
	return listenVenue(c, venue.Config{Feed: feed, Recordings: published, Witness: witness, Log: log})
}

func recordingsOf(spaces []*replay.Space) (recordings []venue.Recording) {
	for _, space := range spaces {
		recordings = append(recordings, venue.Recording{View: space.View(), Served: space, IsReplayed: true})
	}
	return recordings
}

// replayFeed returns the protocol of a replay's server, and checks its options.
func replayFeed(streams []replay.Stream, options recovery.Options) (string, error) {
	feed, err := replay.RequestFeed(streams)
	if err != nil {
		return "", err
	}
	_, ofVenue := recovery.Published(feed)
	for _, s := range streams {
		if s.Native() && !ofVenue {
			return "", fmt.Errorf("%v is of the feed %s, whose requests moldtape cannot answer; add --as moldudp64", s.View.Ref(), s.View.Feed().Name)
		}
		if slices.ContainsFunc(options.Answers, func(g recovery.AnswerGroup) bool { return slices.Contains(s.Lines, g.Addr) }) {
			return "", errors.New("an answer group is also a line; want another group after answers=")
		}
	}
	return feed, options.Check(feed, recovery.Server)
}

// replaySessions finds the sessions for the MoldUDP64 server of a replay.
type replaySessions struct{ *replay.Player }

func (p replaySessions) Lookup(s moldcast.Session) (retransmit.View, bool) { return p.Space(s) }
