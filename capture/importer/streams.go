package importer

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file is the first pass over the capture files. A capture of a network holds much besides market data, and no single
// packet shows which feed it is of, or which groups are the lines A and B. So all files are read once before anything is
// stored. These words describe what is found:
//
//	flow      all datagrams to one address and port       239.1.1.1:26400, 239.1.2.1:26400, 224.0.1.129:319
//	stream    a flow that parses as a known feed          the first two; the third is PTP
//	channel   the streams that are lines of one feed      the first two together, if their messages agree
//
// capfile.Survey makes these decisions. This file runs it, repeats it if a result changes how the files must be read, and
// gives each stream its target. The second pass then reads the files again, and stores the messages.
//
// The importer is the state of the whole import, with the user's Config. This file leaves im.recognized, im.wrongClocks and
// im.isReadLast there for later reads of the files. What the user must know goes to im.report, and does not stop the import.

const day = moldcast.Stamp(24 * time.Hour)

// streams is the result of the first pass. The second pass uses it to find the target of each datagram.
type streams struct {
	*capfile.Survey
	targets  map[*capfile.Flow]target // has only the flows that are streams
	scans    []fileScan               // one for each capture file
	families families                 // groups the streams that share a session or a file

	// The second pass has two rounds, because some lines with a wrong clock are read after all others (importer.isReadLast).
	// readsLastLines is set during the round for those.
	readsLastLines bool
}

// A target is where the packets of a stream go.
type target struct {
	channel *channel
	line    uint8 // its number in the channel, or moldcast.AnswerLine for retransmissions

	resendGroup     int  // distinguishes the retransmission groups, which may all have one sender
	hasUnknownLines bool // it is a retransmission group whose lines are unknown, so it is stored like a line

	seen traffic // its senders and units; only a dry run collects them
}

// unitOf returns the unit under which a packet of the venue's unit is stored. In a feed whose numbers cover only one line, the
// lines cannot be merged. So each becomes a unit with its own recording.
func (to *target) unitOf(unit uint32) uint32 {
	if to.channel.feed.Covers == feed.CoversLine && len(to.channel.groups) > 1 {
		return uint32(to.line) + 1
	}
	return unit
}

// newSurvey returns streams that have seen no datagram.
func (im *importer) newSurvey() *streams {
	options := capfile.SurveyOptions{Only: im.Filter, Feed: im.Feed, Recognized: im.recognized, Known: map[netip.AddrPort]feed.Framing{}}
	for line, c := range im.Named { // These are the groups that the configuration file assigns to a channel.
		options.Known[line] = cmp.Or(im.Feed, c.Feed)
		// --feed overrides the configuration, except where that names the snapshot loop of the same feed.
		if c.Feed == (feed.Loop{Venue: im.Feed}) {
			options.Known[line] = c.Feed
		}
	}
	return &streams{Survey: capfile.NewSurvey(options), targets: map[*capfile.Flow]target{}}
}

// scanAll reads every capture file once into a new Survey.
func (im *importer) scanAll(ctx context.Context) (*streams, error) {
	s := im.newSurvey()
	for _, f := range im.files {
		if f.Format.HasFrames() {
			scan, err := im.scanFile(ctx, f, s.Survey)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", f.Name, err)
			}
			s.scans = append(s.scans, scan)
		}
	}
	s.Finish()
	return s, nil
}

// recognizeFeeds handles the flows that fit none of the framings that a Survey tries by itself. If the user has named no feed for
// one, and its packets are evidently of another framing, the files are scanned again with that. Otherwise it returns s.
func (im *importer) recognizeFeeds(ctx context.Context, s *streams) (*streams, error) {
	before := len(im.recognized)
	for _, f := range im.unreadFeeds(s.Flows()) {
		isNamed := im.Feed != nil || im.Named[f.Dst].Feed != nil
		if !isNamed && !f.Ambiguous && f.Evident != nil {
			im.recognized[f.Dst] = f.Evident
		}
	}
	if len(im.recognized) == before {
		return s, nil
	}
	im.total += im.done // The progress must allow for the repeated scan.
	return im.scanAll(ctx)
}

func (im *importer) isRecognized(group string) bool {
	dst, _ := netip.ParseAddrPort(group) // Anything else was not recognized.
	return im.recognized[dst] != nil
}

// correctClocks handles a line whose times disagree with those of its partner, as when two hosts have captured A and B. Such
// times would put the packets into a wrong order, so the files are scanned again with corrected ones. If all clocks agree, it
// returns s.
func (im *importer) correctClocks(ctx context.Context, s *streams) (*streams, error) {
	clocks := s.WrongClocks(moldcast.StampOf(im.Now()))
	if len(clocks) == 0 || im.trial != nil { // The survey of the whole file finds them again, and the trial then fails.
		return s, nil
	}
	im.wrongClocks = map[netip.AddrPort]*capfile.WrongClock{}
	im.isReadLast = map[netip.AddrPort]bool{}
	for _, c := range clocks {
		im.isReadLast[c.Line] = c.IsMisplaced // The corrected times may not fit the order of its file.
		im.wrongClocks[c.Line] = c
		im.report.notef("%v, so its packets get the times of that line; if both clocks are plausible, the first --filter names the right one", c)
	}
	im.total *= 2 // Both passes are repeated.
	return im.scanAll(ctx)
}

// firstPass finds the streams of the capture files, assigns each to a channel, and reports what will not be imported.
func (im *importer) firstPass(ctx context.Context) (*streams, error) {
	s, err := im.scanAll(ctx)
	if err != nil {
		return nil, err
	}
	return im.plan(ctx, s)
}

// plan is firstPass after the scan.
func (im *importer) plan(ctx context.Context, s *streams) (*streams, error) {
	if err := im.checkFixtures(s.scans); err != nil {
		return nil, err
	}
	s, err := im.recognizeFeeds(ctx, s)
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
	s.placeFiles() // It finds the streams and the period of each file, which decide what the second pass reads together.
	var useful []fileScan
	for _, scan := range s.scans {
		if scan.file.began == 0 { // The file has no message, so its first heartbeat places it.
			scan.file.began = scan.file.period.from
		}
		if im.requireStream(scan, s) { // It reports a file without a stream as a fault, or as skipped.
			useful = append(useful, scan)
		}
	}
	im.reportLeftOut(useful, s)
	im.report.Unread = im.listUnread(s)
	for _, f := range im.files { // These come last, because many files may fill the list of notes.
		for _, note := range f.FrameNotes {
			if note.Kind != dissect.NotUDP {
				im.report.addNote(note.Kind, fmt.Sprintf("%s: %v", f.Name, note))
			}
		}
	}
	if skipped := im.report.Skipped; len(skipped) > 0 {
		im.report.notef("skipped, because they are empty or no capture of a feed: %s; import a message file by its name", brief.List(skipped, 5, ", "))
	}
	return s, nil
}
