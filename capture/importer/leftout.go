package importer

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// No flow that may be a feed is left out silently. If it could not be examined, that is a
// fault, because messages may be lost. If it was examined and fits no feed, that is a note.
// Unicast is rarely a feed, so it gets a note only if it could not be examined.

// mayBeFeed reports whether dst is selected, or is a group that no common network service uses.
func (im *importer) mayBeFeed(dst netip.AddrPort) bool {
	return slices.Contains(im.Filter, dst) || dst.Addr().IsMulticast() && !isService(dst.Port())
}

func isService(port uint16) bool {
	const ssdp, hsrp, wsDiscovery, mdns, llmnr = 1900, 1985, 3702, 5353, 5355
	return 0 < port && port < 1024 || slices.Contains([]uint16{ssdp, hsrp, wsDiscovery, mdns, llmnr}, port)
}

// reportLeftOut reports the flows that are no streams. The files all have a stream, too.
func (im *importer) reportLeftOut(files []sighting, s *streams) {
	var unknown []*capfile.Flow
	var unknownNames, unicastNames []string
	for _, f := range s.Flows() {
		isLeftOut := f.Feed == nil && !f.Ambiguous
		if !isLeftOut || !slices.ContainsFunc(files, func(seen sighting) bool { return seen.has(f.Dst) }) {
			continue
		}
		switch examined := f.Unreadable == capfile.Whole; {
		case examined && im.Named[f.Dst].Feed != nil:
			im.report.faultf("", "%v was not imported: %s; check the feed of channel %s", f.Dst, f.Why, im.Named[f.Dst].Name)
		case im.mayBeFeed(f.Dst) && examined:
			unknown = append(unknown, f)
			unknownNames = append(unknownNames, f.Dst.String())
		case im.mayBeFeed(f.Dst):
			im.report.faultf("", "%v was not imported: %v (datagrams: %d)", f.Dst, f.Unreadable, f.Datagrams)
		case !examined && !isService(f.Dst.Port()):
			unicastNames = append(unicastNames, f.Dst.String())
		}
	}
	if len(unknown) > 0 {
		none, advice := im.explainRefusal(unknown)
		im.report.notef("not imported: %s (%s)%s", joinSome(unknownNames, 5, ", "), none, advice)
	}
	if len(unicastNames) > 0 {
		im.report.notef("not imported: %s (cut or damaged unicast, which may be no feed)", joinSome(unicastNames, 5, ", "))
	}
	for _, seen := range files {
		im.reportPortless(seen, s)
	}
}

// reportPortless reports the groups of a file of which no UDP header could be read.
func (im *importer) reportPortless(seen sighting, s *streams) {
	for _, addr := range slices.SortedFunc(maps.Keys(seen.portless), netip.Addr.Compare) {
		isReported := slices.ContainsFunc(s.Flows(), func(f *capfile.Flow) bool {
			return f.Dst.Addr() == addr && (f.Feed != nil || f.Unreadable != capfile.Whole)
		})
		selected := len(im.Filter) == 0 || slices.ContainsFunc(im.Filter, func(dst netip.AddrPort) bool { return dst.Addr() == addr })
		if selected && !isReported {
			im.report.faultf(seen.file.Name, "%v was not imported: %v", addr, seen.portless[addr])
		}
	}
}
