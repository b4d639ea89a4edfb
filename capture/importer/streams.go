package importer

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// These bound what is remembered of one file.
const maxDestinations, maxDays = 1 << 14, 1 << 12

const day = moldcast.Stamp(24 * time.Hour)

// streams is the result of the first pass over the capture files.
type streams struct {
	*capfile.Survey
	targets   map[*capfile.Flow]target
	sightings []sighting
	families  families

	readsWrongLines bool // The import has reached the misplaced lines, and skips all others.
}

// A target is where the packets of a stream go.
type target struct {
	channel *channel
	line    uint8 // moldcast.AnswerLine for retransmissions

	resender int  // tells the retransmission groups apart, which may have one sender
	isOrphan bool // it is a retransmission group that is stored like a line

	seen traffic // only in a dry run
}

// A sighting is what the first pass found in one file.
type sighting struct {
	file         *file
	destinations map[netip.AddrPort]*period
	portless     map[netip.Addr]capfile.Fault // multicast addresses of datagrams whose UDP header is missing
	unassigned   capfile.Fault                // of a frame whose UDP header could not be read
}

// findStreams reads every capture file once.
func (im *importer) findStreams(ctx context.Context) (*streams, error) {
	options := capfile.SurveyOptions{Only: im.Filter, Feed: im.Feed, Guessed: im.guessed, Known: map[netip.AddrPort]feed.Framing{}}
	for line, c := range im.Named {
		options.Known[line] = cmp.Or(im.Feed, c.Feed)
		if c.Feed == (feed.Loop{Venue: im.Feed}) { // --feed names only the venue.
			options.Known[line] = c.Feed
		}
	}
	s := &streams{Survey: capfile.NewSurvey(options), targets: map[*capfile.Flow]target{}}
	for _, f := range im.files {
		if f.Format.HasFrames() {
			seen, err := im.surveyFile(ctx, f, s)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", f.Name, err)
			}
			s.sightings = append(s.sightings, seen)
		}
	}
	s.Finish()
	return s, nil
}

// guessFeeds returns s, unless a flow that nobody has named fits exactly one further framing.
// Then it repeats the first pass with that framing.
func (im *importer) guessFeeds(ctx context.Context, s *streams) (*streams, error) {
	im.guessed = map[netip.AddrPort]feed.Framing{}
	for _, f := range im.unreadFeeds(s.Flows()) {
		isNamed := im.Feed != nil || im.Named[f.Dst].Feed != nil
		if !isNamed && !f.Ambiguous && len(f.Fits) == 1 {
			im.guessed[f.Dst] = f.Fits[0]
			im.report.notef("%v: the feed is assumed to be %s, because no other one fits", f.Dst, f.Fits[0].Properties().Name)
		}
	}
	if len(im.guessed) == 0 {
		return s, nil
	}
	im.total += im.done
	return im.findStreams(ctx)
}

func (im *importer) isGuessed(group string) bool {
	dst, _ := netip.ParseAddrPort(group) // Anything else was not guessed.
	return im.guessed[dst] != nil
}

// correctClocks returns s, unless a line has a wrong clock. Then it repeats the first pass with corrected times.
func (im *importer) correctClocks(ctx context.Context, s *streams) (*streams, error) {
	clocks := s.WrongClocks(moldcast.StampOf(im.Now()))
	if len(clocks) == 0 {
		return s, nil
	}
	im.wrongClocks = map[netip.AddrPort]*capfile.WrongClock{}
	im.misplaced = map[netip.AddrPort]bool{}
	for _, c := range clocks {
		im.misplaced[c.Line] = c.IsMisplaced
		im.wrongClocks[c.Line] = c
		im.report.notef("%v, so its packets get the times of that line; if both clocks are plausible, the first --filter names the right one", c)
	}
	im.total *= 2 // Both passes are repeated.
	return im.findStreams(ctx)
}

// survey finds the streams of the capture files, and their channels.
func (im *importer) survey(ctx context.Context) (*streams, error) {
	s, err := im.findStreams(ctx)
	if err != nil {
		return nil, err
	}
	s, err = im.guessFeeds(ctx, s)
	if err != nil {
		return nil, err
	}
	s, err = im.correctClocks(ctx, s)
	if err != nil {
		return nil, err
	}
	if im.unusedTimes != "" {
		im.report.notef("the frames have the times of a switch, which are not used; --set timestamps=%s uses them, but only for messages that are not stored yet", im.unusedTimes)
	}
	if n := s.Overflow(); n > 0 {
		im.report.notef("the files have too many flows, so %d datagrams were not examined; --filter G:P selects a flow", n)
	}
	if err := im.assignChannels(s); err != nil {
		return nil, err
	}
	im.report.addFlows(s)
	s.placeFiles()
	var useful []sighting
	for _, seen := range s.sightings {
		if seen.file.began == 0 {
			seen.file.began = seen.file.period.from
		}
		if im.requireStream(seen, s) {
			useful = append(useful, seen)
		}
	}
	im.reportLeftOut(useful, s)
	im.report.Unread = im.listUnread(s)
	for _, f := range im.files { // These come last, because many files may fill the list of notes.
		for _, note := range f.FrameNotes {
			if note.Kind != capfile.NotUDP {
				im.report.addNote(note.Kind, fmt.Sprintf("%s: %v", f.Name, note))
			}
		}
	}
	return s, nil
}

func (seen sighting) has(dst netip.AddrPort) bool {
	_, found := seen.destinations[dst]
	return found
}

func (im *importer) surveyFile(ctx context.Context, f *file, s *streams) (sighting, error) {
	seen := sighting{file: f, destinations: map[netip.AddrPort]*period{}, portless: map[netip.Addr]capfile.Fault{}}
	type destination struct {
		dst   netip.AddrPort
		times *period
	}
	var recent [2]destination // Nearly all packets go to two lines, so this saves the map access.
	before, today := s.DataPackets(), moldcast.Stamp(0)
	f.firstTime = 0
	f.began = 0
	f.period.from = math.MaxInt64 // A file without a stream is sorted last.
	f.lines = map[*capfile.Flow]period{}
	f.days = map[moldcast.Stamp]bool{}
	f.damage = im.readPackets(ctx, f, func(p *capfile.Packet) {
		s.Add(p)
		if f.firstTime == 0 {
			f.firstTime = p.Stamp
		}
		if p.NoPort {
			seen.addPortless(p)
			return
		}
		if f.began == 0 && s.DataPackets() > before {
			f.began = p.Stamp
		}
		if midnight := p.Stamp - p.Stamp%day; midnight != today && len(f.days) < maxDays {
			f.days[midnight] = true
			today = midnight
		}
		if p.Dst != recent[0].dst {
			recent[0], recent[1] = recent[1], recent[0]
		}
		if p.Dst != recent[0].dst {
			recent[0] = destination{p.Dst, seen.periodOf(p)}
		}
		times := recent[0].times
		if times.from == 0 {
			times.from = p.Stamp
		}
		times.to = p.Stamp
	})
	f.lacksTimes = slices.ContainsFunc(f.FrameNotes, func(n capfile.Note) bool {
		return n.Kind == capfile.TimeMissing || n.Kind == capfile.TimeInterpolated
	})
	return seen, ctx.Err()
}

// periodOf finds or adds the period of the destination of p. A full table does not keep it.
func (seen *sighting) periodOf(p *capfile.Packet) *period {
	times := seen.destinations[p.Dst]
	if times == nil {
		times = new(period)
		if len(seen.destinations) < maxDestinations {
			seen.destinations[p.Dst] = times
		}
	}
	return times
}

// addPortless notes a datagram whose UDP header could not be read.
func (seen *sighting) addPortless(p *capfile.Packet) {
	seen.unassigned = p.Fault
	partIsMissing := p.Fault == capfile.Cut || p.Fault == capfile.Incomplete
	if partIsMissing && p.Dst.Addr().IsMulticast() && len(seen.portless) < maxDestinations {
		seen.portless[p.Dst.Addr()] = p.Fault
	}
}

// requireStream reports whether a flow of a file is a stream. If none is, it adds a fault,
// unless the file is only an idle one among others.
func (im *importer) requireStream(seen sighting, s *streams) bool {
	var refused []*capfile.Flow
	var reasons []string
	for _, f := range s.Flows() {
		if !seen.has(f.Dst) {
			continue
		}
		if f.Feed != nil || f.Ambiguous { // An ambiguous flow has its own fault.
			return true
		}
		refused = append(refused, f)
		reasons = append(reasons, fmt.Sprintf("%v: %s", f.Dst, f.Why))
	}
	none, advice := im.explainRefusal(refused)
	switch name := seen.file.Name; {
	case len(s.targets) > 0 && im.isIdle(seen, refused):
		im.report.Skipped = append(im.report.Skipped, name)
	case len(reasons) > 0:
		im.report.faultf(name, "%s (%s)%s", none, brief.List(reasons, 3, "; "), advice)
	case seen.file.damage != nil:
	case len(seen.destinations) > 0 && len(im.Filter) > 0:
		im.report.faultf(name, "%s matches --filter %v", none, im.Filter)
	default:
		im.report.faultf(name, "%s: %s", none, seen.whyNoFlow())
	}
	return false
}

// isIdle reports whether all frames of a file were understood, and none may be of a feed.
func (im *importer) isIdle(seen sighting, refused []*capfile.Flow) bool {
	mayBeFeed := slices.ContainsFunc(refused, im.mayBeFeed)
	undecoded := slices.ContainsFunc(seen.file.FrameNotes, func(n capfile.Note) bool { return n.Kind == capfile.NotDecoded })
	return !mayBeFeed && !undecoded && seen.file.damage == nil && seen.unassigned == capfile.Whole
}

// explainRefusal returns what the flows are not, and the flags that may import them.
func (im *importer) explainRefusal(refused []*capfile.Flow) (none, advice string) {
	fits := fitsOf(refused)
	switch {
	case im.Feed != nil:
		none = "no " + im.Feed.Properties().Name + " stream"
	case len(fits) > 0:
		none = "no stream was recognized"
	default:
		none = "no stream of a known feed"
	}
	if len(fits) > 0 {
		return none, "; the packets fit `--feed " + strings.Join(feed.Names(fits), "` or `--feed ") + "`, and --feed raw stores any datagrams"
	}
	for _, f := range refused {
		if f.Selectable || im.Feed == (feed.Raw{}) && len(im.Filter) == 0 {
			advice = "; `moldtape import --filter G:P` imports a flow anyway"
		}
	}
	if im.Feed != (feed.Raw{}) {
		if im.Feed != nil {
			advice += "; without --feed, the feed is detected"
		}
		advice += "; name one of `moldtape config feeds` with --feed NAME; --feed raw stores any datagrams"
	}
	return none, advice
}

// fitsOf returns the framings that were not tried, but fit one of the flows that are no streams.
func fitsOf(flows []*capfile.Flow) []feed.Framing {
	return slices.DeleteFunc(slices.Clone(feed.All), func(framing feed.Framing) bool {
		return !slices.ContainsFunc(flows, func(f *capfile.Flow) bool { return slices.Contains(f.Fits, framing) })
	})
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
		return brief.List(reasons, 3, "; ")
	case len(others) > 0:
		return "it holds no UDP over IP, only " + brief.List(others, 5, ", ")
	}
	return "it holds no UDP over IP"
}
