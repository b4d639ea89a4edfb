package importer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A capture file has many flows (the datagrams to one address and port), and only those that parse as a feed, the streams, are
// imported. This file reports the others, without the noise of NTP, mDNS and the like.
//
// No flow that may be a feed is left out silently. If it could not be examined, that is a fault, because messages may be lost.
// If it was examined and fits no feed, that is a note. Either way it is in Report.Unread, so the import is not complete.
//
// The methods here read the result of the import's first pass over the files: streams has all flows, and a fileScan those of
// one file. A flow is a stream if its Feed is set. The user selects flows in two ways: im.Named has the lines of the configured
// channels, and im.Filter the only destinations to import. Faults and notes go to im.report, and do not end the import.

// minTraffic is the number of packets from which unicast or an undecoded protocol is more than noise.
const minTraffic = 10

// isSelected reports whether the user has named f as a line or with a filter.
func (im *importer) isSelected(f *capfile.Flow) bool {
	_, isLine := im.Named[f.Dst]
	return isLine || slices.Contains(im.Filter, f.Dst)
}

// mayBeFeed reports whether f is selected, or no common network service explains it.
// Unicast is rarely a feed, so it also needs numbers that count up, or traffic other than requests.
func (im *importer) mayBeFeed(f *capfile.Flow) bool {
	switch {
	case im.isSelected(f), f.CountsUp, f.Ambiguous: // Ambiguous means that several feeds fit.
		return true
	case isService(f.Dst):
		return false
	case f.Dst.Addr().IsMulticast():
		return true
	}
	return !isService(f.Src) && f.Datagrams-f.Requests >= minTraffic // Requests for retransmissions do not count.
}

// unreadFeeds returns the flows that may be feeds, but are no streams.
func (im *importer) unreadFeeds(flows []*capfile.Flow) []*capfile.Flow {
	return slices.DeleteFunc(slices.Clone(flows), func(f *capfile.Flow) bool { return f.Feed != nil || !im.mayBeFeed(f) })
}

// listUnread names everything in the files that may be a feed, and is not imported.
func (im *importer) listUnread(s *streams) (unread []string) {
	for _, f := range im.unreadFeeds(s.Flows()) {
		unread = append(unread, f.Dst.String())
	}
	if len(im.Filter) > 0 {
		return unread // The user wants nothing else.
	}
	if n := s.Overflow(); n > 0 {
		unread = append(unread, fmt.Sprintf("%d datagrams of further flows", n))
	}
	for _, f := range im.files {
		for _, note := range f.FrameNotes {
			if note.Kind == dissect.NotDecoded && note.Frames >= minTraffic {
				unread = append(unread, note.Header+" in "+f.Name)
			}
		}
	}
	return unread
}

var (
	// These are of NTP, PTP (2), SLP, Auto-RP, RIP (2), DHCPv6, LDP, SSDP, HSRP, WS-Discovery, BFD (3), mDNS and LLMNR.
	servicePorts = []uint16{123, 319, 320, 427, 496, 520, 521, 547, 646, 1900, 1985, 3702, 3784, 3785, 4784, 5353, 5355}

	serviceGroups = []netip.Prefix{
		netip.MustParsePrefix("224.0.0.0/23"), netip.MustParsePrefix("239.255.255.248/29"), netip.MustParsePrefix("ff00::/12"),
	}
)

// isService reports whether dst belongs to a common network service. A feed may use any port,
// so a group must also have an address that is reserved for services.
func isService(dst netip.AddrPort) bool {
	hasPort := slices.Contains(servicePorts, dst.Port())
	if dst.Addr().IsMulticast() {
		return hasPort && slices.ContainsFunc(serviceGroups, func(p netip.Prefix) bool { return p.Contains(dst.Addr()) })
	}
	return hasPort || 0 < dst.Port() && dst.Port() < 1024
}

// reportLeftOut reports the flows that are no streams. It gets only the files that also have a stream, because a file without
// one has been reported as a whole.
func (im *importer) reportLeftOut(files []fileScan, s *streams) {
	var unknown []*capfile.Flow
	var unknownNames, unicastNames []string
	for _, f := range s.Flows() {
		isLeftOut := f.Feed == nil && !f.Ambiguous // An ambiguous flow has its own fault.
		if !isLeftOut || !slices.ContainsFunc(files, func(scan fileScan) bool { return scan.has(f.Dst) }) {
			continue
		}
		examined := f.Unreadable == dissect.Whole // Otherwise most of its datagrams are cut or damaged.
		switch {
		case examined && im.Named[f.Dst].Feed != nil: // It does not fit the feed that the configuration names.
			im.report.faultf("", "%v was not imported: %s; check the feed of channel %s", f.Dst, f.Why, im.Named[f.Dst].Name)
		case im.mayBeFeed(f) && examined: // It fits no known feed.
			unknown = append(unknown, f)
			unknownNames = append(unknownNames, f.Dst.String())
		case im.isSelected(f), im.mayBeFeed(f) && f.Dst.Addr().IsMulticast(): // It is probably a feed, but could not be examined.
			im.report.faultf("", "%v was not imported: %v (datagrams: %d)", f.Dst, f.Unreadable, f.Datagrams)
		case !examined && !isService(f.Dst):
			unicastNames = append(unicastNames, f.Dst.String())
		}
	}
	if len(unknown) > 0 {
		none, advice := im.explainRefusal(unknown)
		im.report.notef("not imported: %s (%s)%s", brief.List(unknownNames, 5, ", "), none, advice)
	}
	if len(unicastNames) > 0 {
		im.report.notef("not imported: %s (cut or damaged unicast, which may be no feed)", brief.List(unicastNames, 5, ", "))
	}
	for _, scan := range s.scans {
		im.reportPortless(scan, s)
	}
}

// reportPortless reports the groups of a file of which no UDP header could be read.
func (im *importer) reportPortless(scan fileScan, s *streams) {
	for _, addr := range slices.SortedFunc(maps.Keys(scan.portless), netip.Addr.Compare) {
		// If the address has a stream or an unreadable flow, the damage is reported with that.
		isReported := slices.ContainsFunc(s.Flows(), func(f *capfile.Flow) bool {
			return f.Dst.Addr() == addr && (f.Feed != nil || f.Unreadable != dissect.Whole)
		})
		selected := len(im.Filter) == 0 || slices.ContainsFunc(im.Filter, func(dst netip.AddrPort) bool { return dst.Addr() == addr })
		if selected && !isReported {
			im.report.faultf(scan.file.Name, "%v was not imported: %v", addr, scan.portless[addr])
		}
	}
}
