package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file has the keys of the servers that moldtape runs: for requests, recovery streams and snapshots. They may stand at
// the top level, where they serve all channels, or below one channel. The type Services gives both the same form.
// service_check.go checks them, and package node opens them.

// Some feeds are divided into units, each with its own sequence numbers. Unit 3 of the channel cboe is named cboe.3.

// Service is the Address of a request server, followed by the options of a venue's protocol.
type Service string

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Service) UnmarshalText(text []byte) error {
	addr, options, hasOptions := strings.Cut(string(text), ",")
	if _, ok := ParseAddress(addr); !ok || hasOptions && addr == "" {
		return errors.New("want a unicast HOST:PORT, such as 0.0.0.0:26401")
	}
	*s = Service(text)
	_, err := recovery.ParseOptions(options)
	if err == recovery.ErrUnknownOption {
		return fmt.Errorf("%w; want answers=G:P, login=FILE, product=N, channel=N or schema=NAME", err)
	}
	if err != nil {
		return err
	}
	return checkSecretFile(s.Options().LoginFile)
}

// Address returns HOST:PORT.
func (s Service) Address() Address {
	addr, _, _ := strings.Cut(string(s), ",")
	return Address(addr)
}

// Options returns what follows HOST:PORT.
func (s Service) Options() recovery.Options {
	options, _ := recovery.ParseOptions(string(s[len(s.Address()):])) // UnmarshalText has checked them.
	return options
}

// A SnapshotPort is a TCP address at which clients fetch the current order books: [UNIT@]HOST:PORT[,login=FILE].
type SnapshotPort struct {
	Unit    uint8 // 0 if none is named
	Service Service
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *SnapshotPort) UnmarshalText(text []byte) error {
	rest := string(text)
	digits, after, _ := strings.Cut(rest, "@")
	if unit, err := strconv.ParseUint(digits, 10, 8); err == nil {
		p.Unit = uint8(unit)
		rest = after
	}
	err := p.Service.UnmarshalText([]byte(rest))
	others := p.Service.Options()
	others.LoginFile = ""
	hasOtherOptions := others.String() != ""
	if err != nil || rest == "" || hasOtherOptions {
		return errors.New("want [UNIT@]HOST:PORT[,login=FILE], such as 0.0.0.0:26402")
	}
	return nil
}

func (p SnapshotPort) String() string {
	if p.Unit == 0 {
		return string(p.Service)
	}
	return fmt.Sprintf("%d@%s", p.Unit, p.Service)
}

// SnapshotGroups are the multicast groups to which snapshots are sent: GROUP:PORT[,definitions=GROUP:PORT][,orders=GROUP:PORT].
// A group that is left out is the zero AddrPort.
type SnapshotGroups struct {
	Snapshots   netip.AddrPort `json:"group"`
	Definitions netip.AddrPort `json:"definitions,omitzero"`
	Orders      netip.AddrPort `json:"orders,omitzero"`
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (g *SnapshotGroups) UnmarshalText(text []byte) error {
	// The first group has no name. With "=" before it, it is parsed like the others, under the empty name.
	groups := map[string]*netip.AddrPort{"": &g.Snapshots, "definitions": &g.Definitions, "orders": &g.Orders}
	for part := range strings.SplitSeq("="+string(text), ",") {
		name, value, _ := strings.Cut(part, "=")
		group, ok := parseGroup(value)
		if !ok || groups[name] == nil {
			return errors.New("want GROUP:PORT[,definitions=GROUP:PORT][,orders=GROUP:PORT] with IPv4 multicast groups, such as 239.255.0.8:26408")
		}
		*groups[name] = group
		delete(groups, name) // So a name that is given twice is refused.
	}
	return nil
}

// Services are the keys of the servers of one channel, or of those that the other channels share.
type Services struct {
	Channel   string  // empty for the shared ones
	Path      string  // precedes the name of a key in errors, such as "channels[2]."
	Feed      string  // selects the protocols
	Interface string  // on which groups are sent
	Requests  Service // the key retransmit_listen
	Streams   Address // the key recovery_listen
	Snapshots
}

// IsSet reports whether there is a server of requests or of snapshots.
func (s Services) IsSet() bool { return s.Requests != "" || s.Snapshots.IsSet() }

// HasAny is IsSet, but also counts recovery streams.
func (s Services) HasAny() bool { return s.IsSet() || s.Streams != "" }

// IsSet reports whether snapshots are served.
func (s Snapshots) IsSet() bool {
	return len(s.SnapshotListen) > 0 || s.SnapshotGroup.Snapshots.IsValid()
}

// Shared returns the services of the top level.
func (c *Config) Shared() Services {
	return Services{Feed: moldcast.DefaultFeed, Interface: c.Defaults.Interface, Requests: c.RetransmitListen, Streams: c.RecoveryListen, Snapshots: c.Snapshots}
}

// Services returns all services that are set. The shared ones come first.
func (c *Config) Services() []Services {
	all := append([]Services{c.Shared()}, c.ChannelServices()...)
	return slices.DeleteFunc(all, func(s Services) bool { return !s.IsSet() })
}

// ChannelServices returns the services of each of the Channels, even if it has none.
func (c *Config) ChannelServices() (all []Services) {
	for i, channel := range c.Channels {
		s := Services{
			Channel: string(channel.Name), Path: channelPath(i, ""), Feed: channel.Feed, Interface: channel.Interface,
			Requests: channel.RetransmitListen, Streams: channel.RecoveryListen, Snapshots: Snapshots{channel.SnapshotListen, channel.SnapshotGroup},
		}
		if !c.Serve { // Without the key serve, every channel is served in MoldUDP64.
			s.Feed = moldcast.DefaultFeed
		}
		all = append(all, s)
	}
	return all
}

// Protocol names the feed in whose protocol requests are answered. That is MoldUDP64 if the venue's is not supported.
func (s Services) Protocol() string {
	if hasVenueProtocol(s.Feed) {
		return s.Feed
	}
	return moldcast.DefaultFeed
}

// needsVenue reports whether s uses something that only a venue's protocol has: snapshots, or options of the address.
func (s Services) needsVenue() bool {
	return s.Snapshots.IsSet() || s.Requests.Options().String() != ""
}

// includes reports whether s would serve the named channel if that had no servers of its own. That is so if s is shared by
// all channels, or if the name is that of a unit of s.Channel.
func (s Services) includes(channel string) bool {
	return s.Channel == "" || strings.HasPrefix(channel, s.Channel+".")
}

// checkOwnServers finds a channel or a unit that has its own snapshot server, but no request server. The shared request
// server would no longer answer for it, which the user is unlikely to intend.
func (c checker) checkOwnServers() (faults Faults) {
	all := c.Services()
	for _, s := range all {
		wouldAnswer := func(shared Services) bool { return shared.Requests != "" && shared.includes(s.Channel) }
		if s.Requests == "" && slices.ContainsFunc(all, wouldAnswer) {
			faults = append(faults, c.faultf(s.Path+"name", ": %s has its own snapshots, so it would lose the shared request server and its logins; "+
				"give it its own retransmit_listen, or set both keys in one place", s.Channel))
		}
	}
	return faults
}
