package importer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// The name of a channel never depends on the order of packets. Without --channel, streams continue
// the channel in which the archive has their lines (known.go). A new channel is named after its
// lowest group. If two channels may be lines of one, a note says so.

// rankOf puts live streams first, because an idle or resending one must not take the name of --channel.
func rankOf(flows capfile.Channel) int {
	switch {
	case flows[0].Resends:
		return 2
	case !slices.ContainsFunc(flows, (*capfile.Flow).IsLive):
		return 1
	}
	return 0
}

// lowestGroup returns the group after which a new channel is named.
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

// assignChannels sets the target of each stream.
func (im *importer) assignChannels(s *streams) error {
	channels := s.Channels()
	slices.SortFunc(channels, func(a, b capfile.Channel) int {
		if byRole := rankOf(a) - rankOf(b); byRole != 0 {
			return byRole
		}
		x, y := lowestGroup(a), lowestGroup(b)
		byFilter := slices.Index(im.Filter, x) - slices.Index(im.Filter, y)
		byAddress := compareGroups(x, y)
		return cmp.Or(byFilter, byAddress)
	})
	names, err := im.defaultNames(channels, s)
	if err != nil {
		return err
	}
	rawLines := im.Feed == feed.Raw{} && im.Channel != "" && len(channels) > 1
	for i, flows := range channels {
		name := names[i]
		if im.Channel != "" {
			name = im.givenName(flows, channels[:i])
		} else {
			im.noteSeparate(channels[:i+1], names, s)
		}
		c := im.channel(name, flows[0].Feed)
		// A group that fits none of the lines, or several, is kept as a channel of its own.
		isOrphan := flows[0].Resends && !channels[0][0].Resends
		for _, f := range flows {
			t := target{channel: c, line: moldcast.AnswerLine, isOrphan: isOrphan}
			if isOrphan || !flows.IsAnswer(f) {
				t.line = lineIn(&c.groups, f.Dst.String())
			}
			if isOrphan {
				im.report.notef("%v is a retransmission group, but its lines are unclear, so it is a separate channel; select it and its lines with --filter", f.Dst)
			} else if f.Resends {
				t.resender = len(s.targets)
				im.report.notef("%v is a retransmission group, so it only fills holes; --filter %[1]v --feed raw stores all its packets", f.Dst)
			}
			if rawLines {
				t.unit = uint32(t.line) + 1
			}
			s.targets[f] = t
		}
	}
	return nil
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
			wereLines := i != j && continued[i] == continued[j]
			if wereLines && other.Relation(flows...) == capfile.Differing {
				names[i] = groupName(lowestGroup(flows)) // The venue has reassigned a group.
			}
		}
	}
	return names, nil
}

// closest returns the highest relation of flows to other channels, and the group of that channel.
func closest(flows capfile.Channel, others []capfile.Channel) (relation capfile.Relation, group netip.AddrPort) {
	for _, c := range others {
		if r := c.Relation(flows...); r > relation {
			relation = r
			group = lowestGroup(c)
		}
	}
	return relation, group
}

const sameSession = "%v and %v have the same session name but "

// noteSeparate adds a note if the last channel is kept apart from an earlier one with the
// same session name, or the same unit of a dated feed.
func (im *importer) noteSeparate(channels []capfile.Channel, names []string, s *streams) {
	last := len(channels) - 1
	flows := channels[last]
	group, props := lowestGroup(flows), flows[0].Feed.Properties()
	var others []capfile.Channel
	for i, c := range channels[:last] {
		// All channels of a dated feed have the same names. Lines in one file would have common messages.
		sideBySide := props.Dated() && s.inOneFile(group, lowestGroup(c))
		if names[i] != names[last] && !sideBySide {
			others = append(others, c)
		}
	}
	switch relation, other := closest(flows, others); {
	case relation == capfile.Unrelated, props.Counts == feed.CountsArrivals:
	case relation != capfile.Differing:
		im.report.notef(sameSession+"no common message, so they are separate channels; --channel NAME merges them%s", other, group, oneByOne(props))
	case !props.Dated():
		im.report.notef(sameSession+"different messages, so they are separate channels", other, group)
	}
}

// oneByOne completes the advice to use --channel, which needs separate commands in a dated feed.
func oneByOne(props feed.Properties) string {
	if props.Dated() {
		return " if each file is imported alone"
	}
	return ""
}

// givenName returns the name of --channel, unless flows cannot share it with an earlier channel.
func (im *importer) givenName(flows capfile.Channel, earlier []capfile.Channel) string {
	group, props := lowestGroup(flows), flows[0].Feed.Properties()
	switch relation, other := closest(flows, earlier); {
	case relation == capfile.Unrelated, props.Counts == feed.CountsArrivals:
	case props.Dated() && relation != capfile.Agreeing:
		// Without a session name, only equal messages show that two groups carry one sequence.
		im.report.notef("%v and %v have no equal messages, so %v is a separate channel in spite of --channel", other, group, group)
		return groupName(group)
	case props.Dated():
	case relation == capfile.Differing:
		im.report.notef(sameSession+"different messages, so they are separate channels", other, group)
		return groupName(group)
	default:
		im.report.notef(sameSession+"no common message; they are merged because of --channel", other, group)
	}
	return im.Channel
}

func (s *streams) inOneFile(a, b netip.AddrPort) bool {
	return slices.ContainsFunc(s.sightings, func(seen sighting) bool { return seen.has(a) && seen.has(b) })
}
