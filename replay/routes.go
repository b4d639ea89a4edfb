package replay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// This file decides to which addresses each stream of a replay goes, from the user's flags and configuration file. Each
// address is a line of the stream; the first two are called A and B. CheckSilence guards against sending into groups that a
// production feed is using.
//
// A Stream is one recording (s.View) in a replay, and this file fills its list of addresses, s.Lines. s.placeIn returns the index
// of the stream's channel in a list of names, or -1.

// Destination is a group or a unicast address, optionally for one channel only.
type Destination struct {
	Channel string
	Addr    netip.AddrPort
}

// UnmarshalText reads [CHANNEL=]ADDRESS:PORT.
func (d *Destination) UnmarshalText(text []byte) (err error) {
	channel, addr, named := strings.Cut(string(text), "=")
	if !named {
		channel, addr = "", channel
	}
	d.Channel = channel
	d.Addr, err = netip.ParseAddrPort(addr)
	ip := d.Addr.Addr()
	validAddr := err == nil && ip.Is4() && !ip.IsUnspecified() && d.Addr.Port() != 0
	validChannel := !named || store.ValidChannel(channel)
	if !validAddr || !validChannel {
		return errors.New("want [CHANNEL=]GROUP:PORT, such as 239.255.0.1:26400")
	}
	return nil
}

// Routes say where the streams go. For each stream, the first field that applies to it counts.
//
// A channel such as pitch may have several recordings, such as pitch.1 and pitch.2: one for each sequence (unit) of the
// venue, or for each line if it is recorded raw. Such a recording uses the address of its channel, unless it has its own.
type Routes struct {
	// Group has one destination for all streams, one for each stream in their order, or one for
	// each of some channels.
	Group []Destination

	Recorded bool                        // send each stream to the groups on which it was recorded
	Channels map[string][]netip.AddrPort // the lines of each channel
}

// Apply sets Stream.Lines. It returns the streams whose address comes from Group, to which the caller may add a line B.
func (r Routes) Apply(streams []Stream) (given []*Stream, err error) {
	named, listed := channelsOf(r.Group), slices.Collect(maps.Keys(r.Channels))
	groupIsForAll := slices.Contains(named, "") // A destination names no channel.
	for i := range streams {
		s := &streams[i]
		switch place := s.placeIn(listed); {
		case groupIsForAll || s.placeIn(named) >= 0:
			given = append(given, s)
		case r.Recorded:
			s.recordedLines = len(s.View.Groups())
			s.Lines, err = recordedGroups(s.View)
		case place >= 0: // Channels has the stream's channel.
			s.Lines = OwnLines(s.View, r.Channels[listed[place]])
		default:
			err = s.noAddress()
		}
		if err != nil {
			return nil, err
		}
	}
	return given, AddLine(given, r.Group)
}

func channelsOf(to []Destination) (channels []string) {
	for _, d := range to {
		channels = append(channels, d.Channel)
	}
	return channels
}

func (s *Stream) noAddress() error {
	return fmt.Errorf("the channel %s has no address; want %[1]s=GROUP:PORT, or its key to in a file whose channels have no lines", s.View.Ref().Channel)
}

// AddLine gives each stream one more line, unless to is empty. Routes.Group describes the destinations.
func AddLine(streams []*Stream, to []Destination) error {
	if len(to) == 0 {
		return nil
	}
	byChannel := slices.ContainsFunc(to, func(d Destination) bool { return d.Channel != "" })
	if !byChannel && len(to) != 1 && len(to) != len(streams) {
		return fmt.Errorf("there are %d addresses; want one for all recordings, or one for each (%d)", len(to), len(streams))
	}
	used := make([]bool, len(to))
	for i, s := range streams {
		place := i % len(to) // A single address serves all streams; otherwise each has its own.
		if byChannel {
			place = s.placeIn(channelsOf(to))
		}
		if place < 0 {
			return s.noAddress()
		}
		s.Lines = append(s.Lines, to[place].Addr)
		used[place] = true
	}
	if i := slices.Index(used, false); i >= 0 {
		return fmt.Errorf("%v would not be used; want one CHANNEL=GROUP:PORT for each replayed channel", to[i].Addr)
	}
	return nil
}

// A Source is the sender's address in the packets of a replay. The zero value is that of this host.
type Source struct {
	addr       netip.Addr
	isRecorded bool // Each stream has the first stored sender of its recording.
}

// UnmarshalText reads an IPv4 address, or the word recorded.
func (o *Source) UnmarshalText(text []byte) error {
	o.addr, _ = netip.ParseAddr(string(text))
	o.isRecorded = string(text) == "recorded"
	if !o.isRecorded && !isHost(o.addr) {
		return errors.New("want the IPv4 address of one host, without a port, or recorded")
	}
	return nil
}

func isHost(a netip.Addr) bool {
	return a.Is4() && moldcast.IsHost(a)
}

// IsSet reports whether o is not the zero value.
func (o Source) IsSet() bool { return o != Source{} }

// Apply sets Stream.Source. It refuses a unicast line, because that follows the routing table and cannot be checked for
// silence, so it could reach production.
func (o Source) Apply(streams []Stream) error {
	if !o.IsSet() {
		return nil
	}
	for i := range streams {
		s := &streams[i]
		s.Source = o.addr
		senders := slices.DeleteFunc(slices.Clone(s.View.Senders().Addrs), capfile.IsWriter) // An export makes its sender up.
		if o.isRecorded && len(senders) > 0 {
			s.Source = senders[0]
		}
		if !isHost(s.Source) {
			return fmt.Errorf("%v has no stored IPv4 sender of the venue; want an address", s.View.Ref())
		}
		if at := slices.IndexFunc(s.Lines, func(l netip.AddrPort) bool { return !l.Addr().IsMulticast() }); at >= 0 {
			return fmt.Errorf("%v is unicast; want multicast groups", s.Lines[at])
		}
	}
	return nil
}

// OwnLines returns those of a channel's lines that carry a recording. That is all of them, except for a raw recording,
// which holds the datagrams of a single line.
func OwnLines[T any](v *store.View, lines []T) []T {
	if line := lineOf(v); isRaw(v) && line < len(lines) {
		return lines[line : line+1]
	}
	return lines
}

// lineOf returns the line of a raw recording, from 0. The recording stores it in Feed.Unit, from 1.
func lineOf(raw *store.View) int { return int(max(raw.Feed().Unit, 1) - 1) }

// recordedGroups returns the multicast groups that have delivered a recording. A capture lists all lines of its channel in
// each recording, even a standby line and the lines of other units. So the stored packet counts of the lines decide, if
// there are any.
func recordedGroups(v *store.View) (groups []netip.AddrPort, err error) {
	var lines []string
	measured := report.LinesOf(v, report.Window{Steps: 1}).Lines // A single step covers the whole recording.
	for _, l := range slices.DeleteFunc(measured, func(l report.LineSeries) bool { return l.Total.Packets == 0 }) {
		lines = append(lines, l.Group)
	}
	if len(lines) == 0 {
		lines = OwnLines(v, v.Groups())
	}
	for _, line := range lines {
		group, _ := netip.ParseAddrPort(line)
		isRepeat := slices.Contains(groups, group) // Lines may differ only in their interface or their sender.
		if group.Addr().IsMulticast() && !isRepeat {
			groups = append(groups, group)
		}
	}
	if len(groups) == 0 {
		return nil, fmt.Errorf("%v was recorded on no known multicast group; want %s=GROUP:PORT", v.Ref(), v.Ref().Channel)
	}
	return groups, nil
}

// LinesOf returns the addresses of all streams. They may repeat.
func LinesOf(streams []Stream) (lines []netip.AddrPort) {
	for _, s := range streams {
		lines = append(lines, s.Lines...)
	}
	return lines
}

// ProductionInterface returns the interface on which a replay sends a group that its messages were recorded on, or "" if
// there is none that leads to other hosts. The argument iface is "" if the routing table decides.
func ProductionInterface(streams []Stream, groups []netip.AddrPort, iface string) string {
	for _, s := range streams {
		for _, recorded := range s.View.Groups() {
			group, _ := netip.ParseAddrPort(recorded)
			if !group.Addr().IsMulticast() || !slices.Contains(groups, group) {
				continue
			}
			if out := mcast.OutgoingInterface(iface, group.Addr()); out.Flags&net.FlagLoopback == 0 {
				return out.Name
			}
		}
	}
	return ""
}

// silenceTime is how long CheckSilence listens. An idle feed sends two heartbeats within it.
const silenceTime = 2*moldcast.DefaultHeartbeat + 500*time.Millisecond

// CheckSilence joins the groups among addrs, which must have no duplicates. It returns an error that names
// the group and the sender if any datagram arrives within 2.5 seconds.
func CheckSilence(ctx context.Context, addrs []netip.AddrPort, iface string, log *slog.Logger) error {
	groups := slices.DeleteFunc(slices.Clone(addrs), func(a netip.AddrPort) bool { return !a.Addr().IsMulticast() })
	log.Info("checking that the groups are silent", "groups", len(groups), "interface", iface, "for", silenceTime)
	watch, err := mcast.OpenWatch(iface, groups)
	if err != nil {
		return fmt.Errorf("cannot check that the groups are silent: %w", err)
	}
	defer watch.Close()
	sender, group, err := watch.First(ctx, silenceTime)
	if len(watch.Skipped) > 0 {
		log.Warn("some groups are not checked, because another program has their port", "groups", len(watch.Skipped), "first", watch.Skipped[0],
			"help", "set SO_REUSEADDR in that program, or give moldtape CAP_NET_RAW")
	}
	if err != nil {
		return fmt.Errorf("cannot check that the groups are silent: %w", err)
	}
	if group.IsValid() {
		return fmt.Errorf("the group %v has traffic from %v on %s, so nothing was sent; use a network that production does not reach", group, sender, iface)
	}
	return nil
}
