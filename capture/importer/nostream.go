package importer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// An import that silently stores nothing would look like a success. So a capture file without a stream (a flow of datagrams
// that parses as a feed) is a fault. This file words that fault: what the file holds instead, and which flag may import it.
//
// It works on the results of the first pass, which only examines the files. A fileScan has the flows (the datagrams to one address
// and port) of one file, and streams has what was decided about the flows of all files. Faults go into the importer's report.
// im.Feed and im.Filter are the flags --feed and --filter.

// requireStream reports whether a file has a stream. If not, it adds a fault. A file with nothing but ordinary network
// traffic is only listed as skipped, provided that other files have streams.
func (im *importer) requireStream(scan fileScan, s *streams) bool {
	var refused []*capfile.Flow
	var reasons []string
	for _, f := range s.Flows() {
		if !scan.has(f.Dst) {
			continue
		}
		if f.Feed != nil || f.Ambiguous { // A flow that fits several feeds has its own fault.
			return true
		}
		refused = append(refused, f)
		reasons = append(reasons, fmt.Sprintf("%v: %s", f.Dst, f.Why))
	}
	none, advice := im.explainRefusal(refused)
	othersHaveStreams := len(s.targets) > 0
	switch name := scan.file.Name; {
	case othersHaveStreams && im.hasOnlyOtherTraffic(scan, refused):
		im.report.Skipped = append(im.report.Skipped, name)
	case len(reasons) > 0:
		im.report.faultf(name, "%s (%s)%s", none, brief.List(reasons, 3, "; "), advice)
	case scan.file.damage != nil: // The file is damaged, which is reported when it is read again for storing.
	case len(scan.destinations) > 0 && len(im.Filter) > 0:
		im.report.faultf(name, "%s matches --filter %v", none, im.Filter)
	default:
		im.report.faultf(name, "%s: %s", none, scan.whyNoFlow())
	}
	return false
}

// hasOnlyOtherTraffic reports whether all frames of a file were understood, and none may be of a feed.
func (im *importer) hasOnlyOtherTraffic(scan fileScan, refused []*capfile.Flow) bool {
	mayBeFeed := slices.ContainsFunc(refused, im.mayBeFeed)
	undecoded := slices.ContainsFunc(scan.file.FrameNotes, func(n dissect.Note) bool { return n.Kind == dissect.NotDecoded })
	isDamaged := scan.file.damage != nil || scan.headerFault != dissect.Whole
	return !mayBeFeed && !undecoded && !isDamaged
}

// explainRefusal returns two parts of a message about flows that are no streams: what was not found, such as "no stream of a
// known feed", and the flags that may import them.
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
		// A filter helps if the flow only needs to be selected, or if --feed raw was given without one.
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

// fitsOf returns the packet formats that fit one of the flows, but that the detection has not chosen by itself.
func fitsOf(flows []*capfile.Flow) []feed.Framing {
	return slices.DeleteFunc(slices.Clone(feed.All), func(framing feed.Framing) bool {
		return !slices.ContainsFunc(flows, func(f *capfile.Flow) bool { return slices.Contains(f.Fits, framing) })
	})
}

// whyNoFlow explains a file without flows. It says that the file holds no UDP only if every frame was understood.
func (scan fileScan) whyNoFlow() string {
	var reasons, others []string
	for _, note := range scan.file.FrameNotes {
		switch note.Kind {
		case dissect.NotDecoded:
			reasons = append(reasons, note.String())
		case dissect.NotUDP:
			others = append(others, note.Header)
		}
	}
	if scan.headerFault != dissect.Whole {
		reasons = append(reasons, "no UDP header could be read: "+scan.headerFault.String())
	}
	switch {
	case len(scan.destinations) > 0:
		return "its flows were not examined"
	case len(reasons) > 0:
		return brief.List(reasons, 3, "; ")
	case len(others) > 0:
		return "it holds no UDP over IP, only " + brief.List(others, 5, ", ") +
			"; only feeds over UDP can be read from a file, so capture their multicast groups, as with `tcpdump -i INTERFACE -w new.pcap udp`"
	}
	return "it holds no UDP over IP"
}
