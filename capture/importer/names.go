package importer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file gives each stream (a flow of datagrams that parses as a feed) the name of its channel. The name never depends on
// the order of the packets. The first of these that applies is used:
//
//   1. --channel, unless that would mix two sequences in one channel
//   2. the channel of the configuration that has the stream as a line
//   3. the channel in which the archive has the stream's lines already (known.go)
//   4. the lowest group of its lines, such as 239.1.1.1:26400
//
// If two channels may be lines of one, a note says so.

// Channels are named in the order of these ranks, so that a live one gets the name of --channel.
const (
	rankLive       = iota
	rankIdleOrLoop // It has only heartbeats, or repeats snapshots or definitions.
	rankResends    // It has only retransmission groups.
)

// rankOf looks at the streams of one channel, which has its retransmission groups last.
func rankOf(flows capfile.Channel) int {
	switch {
	case flows[0].Resends:
		return rankResends
	case flows[0].Loops, !slices.ContainsFunc(flows, (*capfile.Flow).IsLive):
		return rankIdleOrLoop
	}
	return rankLive
}

// lowestGroup returns the group after which a new channel is named. A retransmission group counts only if there is no line.
func lowestGroup(flows capfile.Channel) netip.AddrPort {
	if i := slices.IndexFunc(flows, func(f *capfile.Flow) bool { return f.Resends }); i > 0 {
		flows = flows[:i]
	}
	return slices.MinFunc(flows, func(a, b *capfile.Flow) int { return compareGroups(a.Dst, b.Dst) }).Dst
}

// compareGroups sorts by address, with multicast first.
func compareGroups(a, b netip.AddrPort) int {
	if a.Addr().IsMulticast() == b.Addr().IsMulticast() {
		return a.Compare(b)
	} else if a.Addr().IsMulticast() {
		return -1
	}
	return 1
}

// groupName omits the brackets of IPv6, which a channel name cannot have.
func groupName(group netip.AddrPort) string { return fmt.Sprintf("%v:%d", group.Addr(), group.Port()) }

// assignChannels sets the target of each stream: its channel, and its line in that.
func (im *importer) assignChannels(s *streams) error {
	channels := s.Channels()
	slices.SortFunc(channels, func(a, b capfile.Channel) int {
		byRole := rankOf(a) - rankOf(b)
		x, y := lowestGroup(a), lowestGroup(b)
		byFilter := slices.Index(im.Filter, x) - slices.Index(im.Filter, y)
		byAddress := compareGroups(x, y)
		return cmp.Or(byRole, byFilter, byAddress)
	})
	names, err := im.defaultNames(channels, s)
	if err != nil {
		return err
	}
	for i, flows := range channels {
		if im.Channel != "" {
			names[i] = im.givenName(channels[:i+1])
		} else {
			im.noteSeparate(channels[:i+1], names)
		}
		// A retransmission group that fits the lines of no channel, or of several, is stored like a line of its own channel.
		// That does not apply if the files have nothing but retransmissions, which then fill gaps in the archive.
		hasUnknownLines := flows[0].Resends && !channels[0][0].Resends
		for _, f := range flows {
			t := target{channel: im.channelOf(f, names[i]), line: moldcast.AnswerLine, hasUnknownLines: hasUnknownLines}
			t.seen = traffic{senders: map[netip.Addr]bool{}, units: map[uint32]bool{}}
			if hasUnknownLines || !flows.IsAnswer(f) {
				t.line = lineIn(&t.channel.groups, f.Dst.String())
			}
			if f.Resends {
				t.resendGroup = len(s.targets) // Any number that is unique will do.
			}
			im.noteRole(f, t)
			s.targets[f] = t
		}
	}
	return nil
}

// channelOf returns the channel of the configuration that has f as a line, or else that of a name.
func (im *importer) channelOf(f *capfile.Flow, name string) *channel {
	if im.Channel == "" {
		name = cmp.Or(im.Named[f.Dst].Name, name)
	}
	c := im.channel(im.apartFromVenue(name), f.Feed)
	if c.groups == nil {
		c.groups = slices.Clone(im.Lines[name]) // The lines get the same letters as in a live capture.
	}
	return c
}

// noteRole adds a note if f is not stored like an ordinary line.
func (im *importer) noteRole(f *capfile.Flow, t target) {
	switch {
	case t.hasUnknownLines:
		im.report.notef("%v is a retransmission group, but its lines are unclear, so it is a separate channel; select it and its lines with --filter", f.Dst)
	case f.Resends:
		im.report.notef("%v is a retransmission group, so it only fills holes; --filter %[1]v --feed raw stores all its packets", f.Dst)
	case f.Loops:
		im.report.notef("%v is a loop of snapshots or definitions, so it is stored as %s and numbered by arrival", f.Dst, t.channel.feed.FullName())
	}
}

// defaultNames returns the name that each channel has without --channel.
func (im *importer) defaultNames(channels []capfile.Channel, s *streams) ([]string, error) {
	known, err := im.knownRecordings(channels)
	if err != nil {
		return nil, err
	}
	var continued []string
	for _, flows := range channels {
		continued = append(continued, im.continuedName(flows, known, s))
	}
	names := slices.Clone(continued)
	for i, flows := range channels {
		for j, other := range channels {
			wereLines := continued[i] == continued[j] // The archive has both in one channel.
			if wereLines && other.Relation(flows...) == capfile.Differing {
				names[i] = groupName(lowestGroup(flows)) // The venue has reassigned a group.
			}
		}
		for _, f := range flows {
			names[i] = cmp.Or(im.Named[f.Dst].Name, names[i]) // A line that is not listed joins those that are.
		}
	}
	return names, nil
}

// closest returns the highest relation of flows to one of the other channels, and the lowest group of that channel. The order is
// Unrelated (no common session name), Disjoint, Interleaved, Complementary (one continues the other), Agreeing, Differing.
func closest(flows capfile.Channel, others []capfile.Channel) (relation capfile.Relation, group netip.AddrPort) {
	for _, c := range others {
		if r := c.Relation(flows...); r > relation {
			relation = r
			group = lowestGroup(c)
		}
	}
	return relation, group
}

// sameSession begins several notes.
const sameSession = "%v and %v have the same session name but "

// toMerge ends a note with the advice that works for any two groups.
const toMerge = "if they are lines of one channel, list them as its lines in a file for --config"

// noteSeparate adds a note if the last channel is kept apart from an earlier one with the
// same session name, or the same partition of a feed without session names.
func (im *importer) noteSeparate(channels []capfile.Channel, names []string) {
	last := len(channels) - 1
	flows := channels[last]
	group, props := lowestGroup(flows), flows[0].Feed.Properties()
	var others []capfile.Channel
	for i, c := range channels[:last] {
		if names[i] != names[last] && !arePlainlySeparate(flows, c) {
			others = append(others, c)
		}
	}
	switch relation, other := closest(flows, others); {
	// No note is needed if they share nothing, if a raw feed has no numbers to compare, or if the configuration has decided.
	case relation == capfile.Unrelated, props.Counts == feed.CountsArrivals, im.Named[group].Name != "":
	case relation == capfile.Complementary:
		im.report.notef("%v and %v complement each other, but another group fits as well, so they are separate channels; %s", other, group, toMerge)
	case relation == capfile.Differing:
		im.report.notef(sameSession+"different messages, so they are separate channels", other, group)
	default:
		im.report.notef(sameSession+"no common message, so they are separate channels; --channel NAME merges them", other, group)
	}
}

// arePlainlySeparate reports whether a and b are two channels of a feed without session names. There all channels get the same
// names, so a common name means nothing. Two lines of one channel that run at the same time would have equal messages, or
// complement each other.
func arePlainlySeparate(a, b capfile.Channel) bool {
	relation := a.Relation(b...)
	areUnlinked := relation == capfile.Disjoint || relation == capfile.Interleaved
	return a[0].Feed.Properties().Dated() && (relation == capfile.Differing || areUnlinked && a.RunsBeside(b))
}

// givenName returns the name of --channel for the last channel, unless it would be mixed with another sequence there.
func (im *importer) givenName(channels []capfile.Channel) string {
	last := len(channels) - 1
	flows, earlier := channels[last], channels[:last]
	group := lowestGroup(flows)
	isApart := slices.ContainsFunc(earlier, func(c capfile.Channel) bool { return arePlainlySeparate(flows, c) })
	switch relation, other := closest(flows, earlier); {
	case flows[0].Loops && flows[0].Feed != channels[0][0].Feed:
		im.report.notef("%v is a loop beside other streams, so it is a separate channel in spite of --channel", group)
		return groupName(group)
	case relation == capfile.Unrelated, flows[0].Feed.Properties().Counts == feed.CountsArrivals: // No numbers can collide.
	case relation >= capfile.Complementary, isApart:
		im.report.notef(sameSession+"do not carry one sequence, so %[2]v is a separate channel in spite of --channel; %s", other, group, toMerge)
		return groupName(group)
	default:
		im.report.notef(sameSession+"no common message; they are merged because of --channel", other, group)
	}
	return im.Channel
}
