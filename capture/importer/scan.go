package importer

import (
	"context"
	"hash/crc32"
	"math"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// These bound the memory for one file, which may hold any traffic.
const maxDestinations, maxDays = 1 << 14, 1 << 12

// A fileScan is what the first pass has found in one capture file. That pass only looks, and its capfile.Survey decides for all
// files together which flows (the datagrams to one address and port) are feeds. But the second pass, which stores them, also
// needs to know which file has which flow at which times, to order and merge the files. And a file without any feed needs an
// explanation.
type fileScan struct {
	file         *file
	destinations map[netip.AddrPort]*period   // when each flow begins and ends in this file
	portless     map[netip.Addr]dissect.Fault // multicast addresses of datagrams whose UDP header is missing
	headerFault  dissect.Fault                // of the last frame whose UDP header could not be read

	hasFixture, hasOthers bool   // Some datagrams are of a fixture, and some are not.
	fixtureSum            uint32 // the CRC of the former
}

func (scan fileScan) has(dst netip.AddrPort) bool {
	_, found := scan.destinations[dst]
	return found
}

// scanFile adds each datagram of f to the Survey in s. Damage only ends the scan of this file, and the second pass reports it.
//
// It also leaves times in f for the second pass. firstTime is that of the first datagram of any kind, and began that of the
// first message of a feed. days has the UTC midnights before its packets. f.period and f.lines are only reset here, because it
// is not known yet which flows are feeds.
func (im *importer) scanFile(ctx context.Context, f *file, s *streams) (fileScan, error) {
	scan := fileScan{file: f, destinations: map[netip.AddrPort]*period{}, portless: map[netip.Addr]dissect.Fault{}}
	type destination struct {
		dst   netip.AddrPort
		times *period
	}
	var recent [2]destination     // Nearly all packets go to two lines, so this saves the map access.
	dataBefore := s.DataPackets() // The count rises with the first packet of f that has a message.
	var today, latest moldcast.Stamp
	// The files may be scanned more than once.
	f.firstTime = 0
	f.began = 0
	f.disorder = 0
	f.period.from = math.MaxInt64 // It stays so in a file without a feed, which is then sorted last.
	f.lines = map[*capfile.Flow]period{}
	f.days = map[moldcast.Stamp]bool{}
	f.damage = im.readPackets(ctx, f, func(p *dissect.Packet) {
		s.Add(p)
		if p.Src.Addr() == moldcast.FixtureSender {
			scan.hasFixture = true
			scan.fixtureSum = crc32.Update(scan.fixtureSum, crc32.IEEETable, p.Payload)
		} else {
			scan.hasOthers = true
		}
		if f.firstTime == 0 {
			f.firstTime = p.Stamp
		}
		latest = max(latest, p.Stamp)
		f.disorder = max(f.disorder, latest-p.Stamp)
		if p.NoPort {
			scan.addPortless(p)
			return
		}
		if f.began == 0 && s.DataPackets() > dataBefore {
			f.began = p.Stamp
		}
		if midnight := p.Stamp - p.Stamp%day; midnight != today && len(f.days) < maxDays {
			f.days[midnight] = true
			today = midnight
		}
		// Bring the destination of p to recent[0]: from recent[1] if it is there, and else from the map.
		if p.Dst != recent[0].dst {
			recent[0], recent[1] = recent[1], recent[0]
		}
		if p.Dst != recent[0].dst {
			recent[0] = destination{p.Dst, scan.periodOf(p)}
		}
		times := recent[0].times
		if times.from == 0 {
			times.from = p.Stamp
		}
		times.to = p.Stamp
	})
	f.lacksTimes = slices.ContainsFunc(f.FrameNotes, func(n dissect.Note) bool {
		return n.Kind == dissect.TimeMissing || n.Kind == dissect.TimeInterpolated
	})
	return scan, ctx.Err()
}

// periodOf finds or adds the period of the destination of p. If the table is full, the result is not kept.
func (scan *fileScan) periodOf(p *dissect.Packet) *period {
	times := scan.destinations[p.Dst]
	if times == nil {
		times = new(period)
		if len(scan.destinations) < maxDestinations {
			scan.destinations[p.Dst] = times
		}
	}
	return times
}

// addPortless notes a datagram whose UDP header could not be read. If it was only cut short, its IP address is still valid,
// so the group can be reported as not imported.
func (scan *fileScan) addPortless(p *dissect.Packet) {
	scan.headerFault = p.Fault
	partIsMissing := p.Fault == dissect.Cut || p.Fault == dissect.Incomplete
	if partIsMissing && p.Dst.Addr().IsMulticast() && len(scan.portless) < maxDestinations {
		scan.portless[p.Dst.Addr()] = p.Fault
	}
}
