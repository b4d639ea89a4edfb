package importer

import (
	"context"
	"hash/crc32"
	"io"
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

// A scanner adds the datagrams of one file to a Survey, and fills a fileScan.
//
// It also leaves times in the file for the second pass. firstTime is that of the first datagram of any kind, and began that of the
// first message of a feed. days has the UTC midnights before its packets.
type scanner struct {
	fileScan
	survey        *capfile.Survey
	recent        [2]destination // Nearly all packets go to two lines, so this saves the map access.
	dataBefore    int64          // Survey.DataPackets rises with the first packet of the file that has a message.
	today, latest moldcast.Stamp
}

type destination struct {
	dst   netip.AddrPort
	times *period
}

// newScanner resets what an earlier scan has left in f. Its period and its lines are set later, when the feeds are known.
func newScanner(f *file, s *capfile.Survey) *scanner {
	f.firstTime = 0
	f.began = 0
	f.disorder = 0
	f.period.from = math.MaxInt64 // It stays so in a file without a feed, which is then sorted last.
	f.lines = map[*capfile.Flow]period{}
	f.flows = nil
	f.days = map[moldcast.Stamp]bool{}
	scan := fileScan{file: f, destinations: map[netip.AddrPort]*period{}, portless: map[netip.Addr]dissect.Fault{}}
	return &scanner{fileScan: scan, survey: s, dataBefore: s.DataPackets()}
}

func (s *scanner) add(p *dissect.Packet) {
	f := s.file
	s.survey.Add(p)
	if p.Src.Addr() == moldcast.FixtureSender {
		s.hasFixture = true
		s.fixtureSum = crc32.Update(s.fixtureSum, crc32.IEEETable, p.Payload)
	} else {
		s.hasOthers = true
	}
	if f.firstTime == 0 {
		f.firstTime = p.Stamp
	}
	s.latest = max(s.latest, p.Stamp)
	f.disorder = max(f.disorder, s.latest-p.Stamp)
	if p.NoPort {
		s.addPortless(p)
		return
	}
	if f.began == 0 && s.survey.DataPackets() > s.dataBefore {
		f.began = p.Stamp
	}
	if midnight := p.Stamp - p.Stamp%day; midnight != s.today && len(f.days) < maxDays {
		f.days[midnight] = true
		s.today = midnight
	}
	// Move the destination of p to recent[0]: from recent[1] if it is there, and else from the map.
	if p.Dst != s.recent[0].dst {
		s.recent[0], s.recent[1] = s.recent[1], s.recent[0]
	}
	if p.Dst != s.recent[0].dst {
		s.recent[0] = destination{p.Dst, s.periodOf(p)}
	}
	times := s.recent[0].times
	if times.from == 0 {
		times.from = p.Stamp
	}
	times.to = p.Stamp
}

// finish needs the FrameNotes of the file.
func (s *scanner) finish() fileScan {
	s.file.lacksTimes = slices.ContainsFunc(s.file.FrameNotes, func(n dissect.Note) bool {
		return n.Kind == dissect.TimeMissing || n.Kind == dissect.TimeInterpolated
	})
	return s.fileScan
}

// scanFile adds the datagrams of f to a Survey. Damage only ends the scan of this file, and the second pass reports it. A trial
// scans only the beginning.
func (im *importer) scanFile(ctx context.Context, f *file, survey *capfile.Survey) (fileScan, error) {
	s := newScanner(f, survey)
	r := fileReader{im: im, file: f}
	err := r.read(ctx)
	for ; err == nil; err = r.read(ctx) {
		s.add(&r.packet)
		if im.trial != nil && endsBeginning(f, survey, r.packet.Pos) {
			break
		}
	}
	r.close()
	f.damage = damageOf(err)
	return s.finish(), ctx.Err()
}

// damageOf returns nil for the regular end of a file.
func damageOf(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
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
