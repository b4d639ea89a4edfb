package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// These bound what is remembered of one file.
const maxDestinations, maxDays = 1 << 14, 1 << 12

const day = moldcast.Stamp(24 * time.Hour)

// streams is the result of the first pass over the capture files.
type streams struct {
	*capfile.Survey
	targets map[*capfile.Flow]target
}

// A target is where the packets of a stream go.
type target struct {
	channel *channel
	line    uint8  // moldcast.AnswerLine for retransmissions
	unit    uint32 // of a raw feed with several lines, else 0
}

// A sighting is what the first pass found in one file.
type sighting struct {
	file         *file
	destinations map[netip.AddrPort]bool
	damaged      bool          // The second pass reports the damage.
	unassigned   capfile.Fault // of a frame whose UDP header could not be read
}

// survey reads every capture file once to find the streams and their channels.
func (im *importer) survey(ctx context.Context) (*streams, error) {
	s := &streams{capfile.NewSurvey(capfile.SurveyOptions{Only: im.Filter, Feed: im.Feed}), map[*capfile.Flow]target{}}
	var sightings []sighting
	for _, f := range im.files {
		if f.Format.HasFrames() {
			seen, err := im.surveyFile(ctx, f, s)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", f.Name, err)
			}
			sightings = append(sightings, seen)
		}
	}
	s.Finish()
	if n := s.Overflow(); n > 0 {
		im.report.notef("the files have too many flows, so %d datagrams were not examined; --filter G:P selects a flow", n)
	}
	im.assignChannels(s)
	im.report.addFlows(s)
	for _, seen := range sightings {
		im.requireStream(seen, s)
	}
	return s, nil
}

func (im *importer) surveyFile(ctx context.Context, f *file, s *streams) (sighting, error) {
	seen := sighting{file: f, destinations: map[netip.AddrPort]bool{}}
	var recent [2]netip.AddrPort // Nearly all packets go to two lines, so this saves the map access.
	before, today := s.DataPackets(), moldcast.Stamp(0)
	f.days = map[moldcast.Stamp]bool{}
	err := im.readPackets(ctx, f, func(p *capfile.Packet) error {
		s.Add(p)
		if p.NoPort {
			seen.unassigned = p.Fault
			return nil
		}
		if f.began == 0 && s.DataPackets() > before {
			f.began = p.Stamp
		}
		if midnight := p.Stamp - p.Stamp%day; midnight != today && len(f.days) < maxDays {
			f.days[midnight] = true
			today = midnight
		}
		if p.Dst != recent[0] && p.Dst != recent[1] && len(seen.destinations) < maxDestinations {
			seen.destinations[p.Dst] = true
			recent = [2]netip.AddrPort{p.Dst, recent[0]}
		}
		return nil
	})
	for _, note := range f.FrameNotes {
		if note.Kind != capfile.NotUDP {
			im.report.notef("%s: %v", f.Name, note)
		}
	}
	f.began = cmp.Or(f.began, math.MaxInt64)
	seen.damaged = errors.As(err, new(*capfile.FormatError))
	if seen.damaged {
		err = nil
	}
	return seen, err
}

// assignChannels sets the target of each stream.
func (im *importer) assignChannels(s *streams) {
	channels := s.Channels()
	rawLines := im.Feed == feed.Raw{} && im.Channel != "" && len(channels) > 1
	if rawLines {
		// A line must get the same letter from every file, whichever packet comes first.
		slices.SortFunc(channels, func(a, b capfile.Channel) int {
			byFilter := slices.Index(im.Filter, a[0].Dst) - slices.Index(im.Filter, b[0].Dst)
			byAddress := a[0].Dst.Compare(b[0].Dst)
			return cmp.Or(byFilter, byAddress)
		})
	}
	for i, flows := range channels {
		c := im.channel(im.channelName(flows, channels[:i]), flows[0].Feed)
		for _, f := range flows {
			t := target{channel: c, line: moldcast.AnswerLine}
			if !flows.IsAnswer(f) {
				t.line = lineIn(&c.groups, f.Dst.String())
			}
			if rawLines {
				t.unit = uint32(t.line) + 1
			}
			s.targets[f] = t
		}
	}
}

// channelName names the channel of flows. It adds a note if an earlier channel has the same session name,
// or the same unit of a dated feed.
func (im *importer) channelName(flows capfile.Channel, earlier []capfile.Channel) string {
	group := flows[0].Dst
	own := fmt.Sprintf("%v:%d", group.Addr(), group.Port()) // A channel name cannot have the brackets of IPv6.
	relation, other := capfile.Unrelated, netip.AddrPort{}
	for _, c := range earlier {
		if r := c.Relation(flows...); r > relation {
			relation, other = r, c[0].Dst
		}
	}
	const both = "%v and %v have the same session name but "
	switch props := flows[0].Feed.Properties(); {
	case relation == capfile.Unrelated, props.Counts == feed.CountsArrivals:
	case props.Dated() && im.Channel == "":
	case props.Dated() && relation != capfile.Agreeing:
		// Without a session name, only equal messages show that two groups carry one sequence.
		im.report.notef("%v and %v have no equal messages, so %v is a separate channel in spite of --channel", other, group, group)
		return own
	case props.Dated():
	case relation == capfile.Differing:
		im.report.notef(both+"different messages, so they are separate channels", other, group)
		return own
	case im.Channel == "":
		im.report.notef(both+"no common message, so they are separate channels; --channel NAME merges them", other, group)
	default:
		im.report.notef(both+"no common message; they are merged because of --channel", other, group)
	}
	return cmp.Or(im.Channel, own)
}

// requireStream reports a fault if no flow of a file is a stream.
func (im *importer) requireStream(seen sighting, s *streams) {
	var reasons []string
	var advice string
	for _, f := range s.Flows() {
		if !seen.destinations[f.Dst] {
			continue
		}
		if f.Feed != nil || f.Ambiguous { // An ambiguous flow has its own fault.
			return
		}
		reasons = append(reasons, fmt.Sprintf("%v: %s", f.Dst, f.Why))
		if f.Selectable || im.Feed == (feed.Raw{}) && len(im.Filter) == 0 {
			advice = "; --filter G:P imports a flow anyway"
		}
	}
	none := "no stream of a known feed"
	if im.Feed != nil {
		none = "no " + im.Feed.Properties().Name + " stream"
	}
	if im.Feed != (feed.Raw{}) {
		if im.Feed != nil {
			advice += "; without --feed, all known feeds are tried"
		}
		advice += "; --feed raw stores any datagrams"
	}
	switch name := seen.file.Name; {
	case len(reasons) > 0:
		im.report.faultf(name, "%s (%s)%s", none, joinSome(reasons, 3, "; "), advice)
	case seen.damaged:
	case len(seen.destinations) > 0 && len(im.Filter) > 0:
		im.report.faultf(name, "%s matches --filter %v", none, im.Filter)
	default:
		im.report.faultf(name, "%s: %s", none, seen.whyNoFlow())
	}
}

// whyNoFlow explains a file without flows. It denies UDP only if every frame was understood.
func (seen sighting) whyNoFlow() string {
	var reasons, others []string
	for _, note := range seen.file.FrameNotes {
		switch note.Kind {
		case capfile.NotDecoded:
			reasons = append(reasons, note.String())
		case capfile.NotUDP:
			others = append(others, note.Header)
		}
	}
	if seen.unassigned != capfile.Whole {
		reasons = append(reasons, "no UDP header could be read: "+seen.unassigned.String())
	}
	switch {
	case len(seen.destinations) > 0:
		return "its flows were not examined"
	case len(reasons) > 0:
		return joinSome(reasons, 3, "; ")
	case len(others) > 0:
		return "it holds no UDP over IP, only " + joinSome(others, 5, ", ")
	}
	return "it holds no UDP over IP"
}
