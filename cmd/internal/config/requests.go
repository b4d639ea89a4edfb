package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/venues"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file handles the key request_server: the servers from which a receiver requests missing messages. It parses and
// checks the value, and turns it into a client of MoldUDP64 or of the venue's own protocol. The servers that moldtape
// itself runs are in service.go.

// Server is a request server. The host "source" means the sender of the feed.
type Server struct {
	Addr   Unicast
	Window uint64 // how many of the newest messages it holds; 0 if unknown

	// These are for a venue's own protocol. Some venues answer on multicast groups (the option answers=), and many limit
	// the requests of a login.
	Interface string // on which the answer groups are joined
	Percent   uint64 // the option quota=: how much of the venue's limits we may use; 0 selects the default
	Options   recovery.Options

	text string // as the user wrote it
}

// ErrNoServer means that a text does not begin with the address of a server.
var ErrNoServer = errors.New("want HOST:PORT or source:PORT, then options such as ,window=N")

// ParseServer reads HOST:PORT and its options.
func ParseServer(text string) (s Server, err error) {
	parts := strings.Split(text, ",")
	addr, ok := ParseUnicast(parts[0])
	if !ok {
		return s, ErrNoServer
	}
	s.Addr = addr
	s.text = text
	var others strings.Builder // the options that package recovery parses
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		n, numberErr := strconv.ParseUint(value, 10, 64)
		isPositive := numberErr == nil && n > 0
		switch key {
		case "window":
			s.Window = n
			if !isPositive {
				return s, errors.New("want window=N with a positive number of messages")
			}
		case "quota":
			s.Percent = n
			if !isPositive || n > 100 {
				return s, errors.New("want quota=N with 1 to 100 percent")
			}
		case "interface":
			s.Interface = value
		default:
			others.WriteString("," + part)
		}
	}
	s.Options, err = recovery.ParseOptions(others.String())
	if err == recovery.ErrUnknownOption {
		err = fmt.Errorf("%w; want answers=G:P, login=FILE, product=N, channel=N, interface=NAME, quota=N or window=N", err)
	}
	if err != nil {
		return s, err
	}
	return s, checkSecretFile(s.Options.LoginFile)
}

func (s Server) String() string { return s.text }

// IsAtSender reports whether the host is "source".
func (s Server) IsAtSender() bool { return strings.HasPrefix(string(s.Addr), "source:") }

// hasVenueProtocol reports whether moldtape implements the venue's own request protocol for a feed.
func hasVenueProtocol(feedName string) bool {
	_, isImplemented := recovery.Published(feedName)
	return isImplemented
}

// check returns an error if the address or the options of s do not suit a feed.
func (s Server) check(feedName string) error {
	if hasVenueProtocol(feedName) && s.IsAtSender() {
		return fmt.Errorf("%s has no server at the sender; want HOST:PORT", feedName)
	}
	return s.Options.Check(feedName, recovery.Client)
}

// checkServers reports the first request server that does not suit a channel.
func (c *Channel) checkServers(f feed.Properties) error {
	isVenue := hasVenueProtocol(f.Name)
	canRequest := f.Requests || isVenue
	isLine := func(g recovery.AnswerGroup) bool {
		return slices.ContainsFunc(c.Lines, func(l capture.Line) bool { return l.Addr == g.Addr })
	}
	for i, s := range c.RequestServers {
		switch err := s.check(f.Name); {
		case !canRequest:
			return fmt.Errorf("channel %s is %s, whose requests moldtape cannot send; remove the key (or set it to [] for this channel), and use a second line or recovery", c.Name, f.Name)
		case !isVenue && s.Options.String() != "":
			return fmt.Errorf("the options are for a venue's protocol, but channel %s is %s; add --feed NAME, or the key feed", c.Name, f.Name)
		case err != nil:
			return err
		case slices.ContainsFunc(s.Options.Answers, isLine):
			return errors.New("a group of answers= is also a line; name it only in answers=")
		case isVenue && slices.ContainsFunc(c.RequestServers[:i], func(o Server) bool { return o.Addr == s.Addr }):
			return fmt.Errorf("%s is listed twice; repeat answers= for several groups", s.Addr)
		}
	}
	return nil
}

// answerInterface is where the groups of answers are joined, unless a server names another interface.
func (c *Channel) answerInterface() string {
	if len(c.Lines) == 0 || c.Lines[0].Tap { // A tap only mirrors traffic, so no IGMP join may be sent to it.
		return c.Interface
	}
	return cmp.Or(c.Lines[0].Interface, c.Interface)
}

// AddServer adds s to cfg.Venues if the feed has a protocol of its venue, and else to cfg.Servers, which speak MoldUDP64.
// It resolves the host and checks the login file.
func (c *Config) AddServer(cfg *receiver.Config, feedName string, s Server) error {
	if err := s.check(feedName); err != nil {
		return err
	}
	cfg.Host = c.Host.Host
	_, port, _ := splitAddress(string(s.Addr))
	if s.IsAtSender() { // The receiver inserts the sender's address.
		cfg.Servers = append(cfg.Servers, receiver.Server{Addr: mcast.At(netip.AddrPortFrom(netip.Addr{}, port)), Window: s.Window})
		return nil
	}
	addr, err := c.remote(s.Addr)
	if err != nil {
		return err
	}
	if !hasVenueProtocol(feedName) {
		cfg.Servers = append(cfg.Servers, receiver.Server{Addr: addr, Window: s.Window})
		return nil
	}
	venue, err := c.venue(venues.Config{
		Feed: feedName, Addr: addr, Options: s.Options, Window: s.Window, Percent: int(s.Percent),
		Interface: cmp.Or(s.Interface, c.Defaults.Interface),
		Login:     func() (recovery.Login, error) { return readLogin(feedName, s.Options.LoginFile) },
	})
	if err != nil {
		return err
	}
	cfg.Venues = append(cfg.Venues, venue)
	return nil
}

// remote returns the address of a server. Most commands resolve its name now. A capture gets an address that is resolved
// later, because a slow or failing DNS must not stop the recording. Its channels share that lookup.
func (c *Config) remote(u Unicast) (mcast.Remote, error) {
	if c.command != "capture" {
		addr, err := mcast.ResolveRemote(string(u))
		return mcast.At(addr), err
	}
	if _, isKnown := c.remotes[u]; !isKnown {
		c.remotes[u] = mcast.Named(string(u))
	}
	return c.remotes[u], nil
}

// venue returns the client of a venue's server. It comes from a pool, so that channels with the same server and login share
// one connection.
func (c *Config) venue(cfg venues.Config) (_ *venues.Server, err error) {
	c.process.venues.Listen = c.Host.Listen
	c.process.venues.Now = c.Host.Now
	c.process.venues.Dial = func(ctx context.Context, addr mcast.Remote) (net.Conn, error) {
		return c.Host.DialStream(ctx, "tcp4", addr.String())
	}
	c.process.venues.Dir, err = c.quotaDir()
	if err != nil {
		return nil, err
	}
	return c.process.venues.Server(cfg)
}

func readLogin(feedName, file string) (recovery.Login, error) {
	logins, err := retransmit.ReadVenueLogins(feedName, file)
	if err != nil {
		return recovery.Login{}, err
	}
	if len(logins) > 1 {
		return recovery.Login{}, fmt.Errorf("%s has %d logins; want one", file, len(logins))
	}
	return logins[0], nil
}

// quotaDir is where files count the requests of each login against the venue's limits. If the archive is in a bucket,
// they go to the user's cache.
func (c *Config) quotaDir() (string, error) {
	if !c.InBucket() {
		return filepath.Join(c.ArchiveName(), "quota"), nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("the quota needs a local directory: %w", err)
	}
	return filepath.Join(cache, "moldtape", "quota"), nil
}
