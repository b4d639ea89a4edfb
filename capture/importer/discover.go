package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file finds the feeds in capture files without importing them. It lets an importer read the files as a dry run, and then
// describes what that has left in it. im.streams has the flows (the datagrams to one address and port), grouped into
// channels, and the traffic of each. im.report.Unread names what was not read.
// A line is one of the redundant copies in which a venue sends a channel, such as A and B.

// maxNoted bounds the senders and the units that are remembered of one stream. A stream is the datagrams to one address and
// port that parse as a feed. A unit is a partition of a feed with its own sequence numbers.
const maxNoted = 256

// A Plant is what capture files show of the feeds on a network: their groups, senders and units. Discover returns it, so that
// a user can get a configuration from a sample of the traffic.
type Plant struct {
	Channels []FoundChannel // by feed and group
	Unknown  []string       // what may be a feed and was not read, with the reasons
	Report   *Report        // has the faults of the files
}

// A FoundChannel has the streams that an import would merge.
type FoundChannel struct {
	Feed    feed.Framing
	Lines   []FoundLine // by address; there is at least one
	Answers []FoundLine // retransmission groups, and unicast answers of a request server
	Units   []uint32    // ascending; nil unless the feed has units

	MayPair netip.AddrPort // if valid, a group of another channel that may be a line of this one
}

// A FoundLine is the destination of a stream.
type FoundLine struct {
	Addr    netip.AddrPort
	Senders []netip.Addr // of its valid packets, ascending; a file that moldtape has exported shows none
}

// traffic is what a dry run has seen in the valid packets of a stream.
type traffic struct {
	senders map[netip.Addr]bool
	units   map[uint32]bool
}

func (t traffic) add(p *merge.Packet) {
	sender := p.Sender.Addr()
	isInvented := capfile.IsWriter(sender) // Our exports have this address.
	if moldcast.IsHost(sender) && !isInvented && len(t.senders) < maxNoted {
		t.senders[sender] = true
	}
	if p.First != 0 && len(t.units) < maxNoted { // An unsequenced packet may belong to no unit.
		t.units[p.Unit] = true
	}
}

// Discover is a dry run of capture files that returns their channels. It needs neither Config.Open nor Config.Seal.
func Discover(ctx context.Context, cfg Config, names []string) (*Plant, error) {
	const wantCaptures = ": want only pcap or pcapng files, because no other format has addresses"
	cfg.DryRun = true
	im := newImporter(cfg)
	defer im.close()
	err := im.openFiles(ctx, names)
	messageFile := slices.IndexFunc(im.files, func(f *file) bool { return !f.Format.HasFrames() })
	switch {
	case len(im.unreadable) > 0:
		return nil, errors.New("cannot read " + brief.List(im.unreadable, 5, "; "))
	case messageFile >= 0:
		return nil, UsageError(im.files[messageFile].Name + wantCaptures)
	case errors.As(err, new(UsageError)):
		return nil, UsageError(brief.List(names, 3, ", ") + wantCaptures)
	case err != nil:
		return nil, err
	}
	if err := im.readFiles(ctx); err != nil {
		return nil, err
	}
	return im.plant(), nil
}

// plant returns what the dry run has found.
func (im *importer) plant() *Plant {
	p := &Plant{Report: &im.report}
	for _, name := range slices.Sorted(slices.Values(im.report.Unread)) {
		dst, _ := netip.ParseAddrPort(name) // An entry that is no address is kept as it is.
		if f := im.streams.Flow(dst); f != nil {
			name = fmt.Sprintf("%v,source=%v (datagrams: %d): %s", dst, f.Src.Addr(), f.Datagrams, f.Why)
		}
		p.Unknown = append(p.Unknown, name)
	}
	channels := im.streams.Channels()
	for _, flows := range channels {
		if flows[0].Resends { // Retransmission groups come last, so this channel has no line.
			p.Unknown = append(p.Unknown, fmt.Sprintf("%v: a retransmission group whose lines are unclear; name it in answers= of a request server", flows[0].Dst))
			continue
		}
		found := im.foundChannel(flows)
		found.MayPair = mayPair(flows, channels)
		p.Channels = append(p.Channels, found)
	}
	slices.SortFunc(p.Channels, func(a, b FoundChannel) int {
		byFeed := cmp.Compare(a.Feed.Properties().FullName(), b.Feed.Properties().FullName())
		byGroup := compareGroups(a.Lines[0].Addr, b.Lines[0].Addr)
		return cmp.Or(byFeed, byGroup)
	})
	return p
}

func (im *importer) foundChannel(flows capfile.Channel) FoundChannel {
	c := FoundChannel{Feed: flows[0].Feed}
	units := map[uint32]bool{}
	for _, f := range flows {
		seen := im.streams.targets[f].seen
		line := FoundLine{f.Dst, slices.SortedFunc(maps.Keys(seen.senders), netip.Addr.Compare)}
		if flows.IsAnswer(f) {
			c.Answers = append(c.Answers, line)
			continue
		}
		c.Lines = append(c.Lines, line)
		maps.Copy(units, seen.units)
	}
	slices.SortFunc(c.Lines, func(a, b FoundLine) int { return compareGroups(a.Addr, b.Addr) })
	if c.Feed.Properties().Covers == feed.CoversUnit {
		c.Units = slices.Sorted(maps.Keys(units))
	}
	return c
}

// mayPair returns the group of another channel that may be the second line of flows, or the zero value. Both must have only
// one line, and the packets must show neither that they belong together nor that they differ.
func mayPair(flows capfile.Channel, all []capfile.Channel) (group netip.AddrPort) {
	if len(flows) > 1 || flows[0].Feed.Properties().Counts == feed.CountsArrivals { // A raw feed has no numbers to compare.
		return group
	}
	others := slices.DeleteFunc(slices.Clone(all), func(c capfile.Channel) bool {
		if len(c) > 1 || c[0] == flows[0] { // It has its second line, or is the channel itself.
			return true
		}
		// A live channel is neither idle, nor a loop of snapshots, nor a retransmission group.
		areLive := rankOf(c) == rankLive && rankOf(flows) == rankLive
		return c.Relation(flows...) == capfile.Differing || areLive && arePlainlySeparate(flows, c)
	})
	_, group = closest(flows, others) // the one whose sessions and messages are most closely related to those of flows
	return group
}
