package importer_test

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// These are offsets in a record of captureFile.
const (
	atSeconds, atFraction, atCaptured = 0, 4, 8
	atEtherType, atIP, atUDP          = 16 + 12, 16 + 14, 16 + 34
)

// editedCapture writes ten packets of one message each, and calls edit for each record.
func editedCapture(t *testing.T, edit func(i int, record []byte)) string {
	var ds []dgram
	for i := range 10 {
		ds = append(ds, dataTo(lineA, moldcast.Stamp(i*1000), i+1, 1))
	}
	path := captureFile(t, "a.pcap", ds...)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i, p := range readPackets(t, path) {
		edit(i, b[p.Pos:])
	}
	return tempFile(t, "edited.pcap", b)
}

func TestImportKeepsTheRestOfAnOddCaptureAndReportsIt(t *testing.T) {
	fifth := func(at int, v ...byte) func(int, []byte) {
		return func(i int, record []byte) {
			if i == 4 {
				copy(record[at:], v)
			}
		}
	}
	every := func(at int, v ...byte) func(int, []byte) {
		return func(_ int, record []byte) { copy(record[at:], v) }
	}
	for name, c := range map[string]struct {
		edit   func(int, []byte)
		stored string // the range, and the number of new messages
		report string // is part of a note or a fault
		faulty bool
	}{
		"fraction of 1 s":  {fifth(atFraction, binary.LittleEndian.AppendUint32(nil, 1e9)...), "1..10 10 new", "carried over (frame 5)", false},
		"largest fraction": {fifth(atFraction, 255, 255, 255, 255), "1..10 10 new", "previous frame is used (frame 5)", false},
		"no time":          {fifth(atSeconds, make([]byte, 8)...), "1..10 10 new", "previous frame is used (frame 5)", false},
		"no first time":    {func(i int, record []byte) { clear(record[:8*max(0, 1-i)]) }, "1..10 10 new", "first one in the file", false},
		"captured length":  {fifth(atCaptured, 0, 0, 0, 0x40), "1..4 4 new", "(frame 5): invalid length", true},
		"unknown header":   {fifth(atEtherType, 0x88, 0xe5), "1..10 9 new", "MACsec (EtherType 0x88e5) is not decoded", false},
		"zero checksums":   {every(atUDP+6, 0, 0), "1..10 10 new", "computed no UDP checksum for 10 of 10", false},
		"none right":       {every(atUDP+6, 1, 2), "1..10 10 new", "computed no UDP checksum for 10 of 10", false},
		"most are damaged": {func(i int, record []byte) { record[atUDP+8+22] += byte(i % 9) }, "1..10 2 new", "(frame 9): the UDP checksum is wrong", true},
		"only unknown":     {every(atEtherType, 0x12, 0x34), "", "feed: EtherType 0x1234 is not decoded, so its content was skipped (10 frames", true},
		"only bad headers": {every(atIP, 0x41), "", "feed: no UDP header could be read", true},
		"only ARP":         {every(atEtherType, 0x08, 0x06), "", "no UDP over IP, only ARP", true},
	} {
		r := tryImport(t, archiveDir(t), config{}, editedCapture(t, c.edit))
		var stored string
		for _, s := range r.Sessions {
			stored += fmt.Sprintf("%d..%d %d new", s.FirstSeq, s.HeadSeq-1, s.Messages)
		}
		report := fmt.Sprint(r.Notes, faultsOf(r))
		if (r.Faults > 0) != c.faulty || stored != c.stored || !strings.Contains(report, c.report) {
			t.Errorf("%s: %s; %s", name, stored, report)
		}
	}
	r := mustImport(t, archiveDir(t), config{}, editedCapture(t, fifth(atSeconds, make([]byte, 8)...)))
	want := []dissect.Note{{Kind: "time_interpolated", Frames: 1, FirstFrame: 5}}
	if !slices.Equal(r.Files[0].FrameNotes, want) || r.Streams[0].Checksums != (capfile.Checksums{Right: 10}) {
		t.Errorf("%+v, %+v", r.Files[0], r.Streams)
	}
}

func TestTheNotesOfAPlantDisplaceNoOtherKind(t *testing.T) {
	var ds []dgram
	for i := range 200 {
		line := netip.AddrPortFrom(lineA.Addr(), uint16(20000+i))
		merged := dataOf(fmt.Sprint("S", i), line, 0, 1, 1, "a")
		merged.data = append(merged.data, dataOf(fmt.Sprint("S", i), line, 0, 2, 1, "a").data...)
		ds = append(ds, merged)
	}
	path := captureFile(t, "plant.pcap", ds...)
	file := must(os.ReadFile(path))
	clear(file[readPackets(t, path)[199].Pos+atUDP+6:][:2])
	r := tryImport(t, archiveDir(t), config{DryRun: true}, tempFile(t, "edited.pcap", file))
	notes := fmt.Sprint(r.Notes)
	if !strings.Contains(notes, "split (and 190 more of this kind)") || !strings.Contains(notes, "no UDP checksum for 1 of 1") {
		t.Error(notes)
	}
}

func TestImportSplitsMergedDatagramsButRejectsGarbage(t *testing.T) {
	for session, ds := range map[string][]dgram{
		"S":        {dataTo(lineA, 0, 1, 2), control(lineA, 0, 3, 0), dataTo(lineA, 0, 3, 3), control(lineA, 0, 6, moldcast.EndCount)},
		"0000002a": iexDay(),
	} {
		merged := dgram{at: t0, to: lineA}
		for i := range ds {
			ds[i].at, merged.data = t0, append(merged.data, ds[i].data...)
		}
		apart, together := archiveDir(t), archiveDir(t)
		mustImport(t, apart, config{}, captureFile(t, "apart.pcap", ds...))
		r := mustImport(t, together, config{}, captureFile(t, "merged.pcap", merged))
		if r.Messages != 5 || r.Streams[0].Merged != 1 || !slices.Equal(exported(t, apart, session), exported(t, together, session)) {
			t.Errorf("%s: %+v", session, r)
		}
		garbage := dgram{t0, lineA, slices.Concat(merged.data, []byte("trailing garbage of some length"))}
		r, _ = importFaulty(t, archiveDir(t), config{}, captureFile(t, "garbage.pcap", merged, merged, merged, garbage))
		if r.Faults != 1 || r.FaultList[0].Frame != 4 {
			t.Errorf("%s: %+v", session, r.FaultList)
		}
	}
}

func TestImportAcceptsPortZero(t *testing.T) {
	to := netip.AddrPortFrom(lineA.Addr(), 0)
	file := captureFile(t, "a.pcap", dataTo(to, 0, 1, 3))
	for _, cfg := range []config{{}, {Filter: filter(to)}} {
		if r := mustImport(t, archiveDir(t), cfg, file); r.Messages != 3 || r.Streams[0].Group != to.String() {
			t.Errorf("%v: %+v", cfg.Filter, r)
		}
	}
}

// The checksums of each file are judged apart, although the files are read in the order of time.
func TestImportFindsDamageInWhateverOrderTheFilesAreNamed(t *testing.T) {
	damaged := editedCapture(t, func(i int, record []byte) {
		if i == 4 {
			record[atUDP+8+22]++
		}
	})
	laterWithoutChecksums := editedCapture(t, func(_ int, record []byte) {
		record[atSeconds]++
		copy(record[atUDP+6:], []byte{1, 2})
	})
	for _, files := range [][]string{{damaged, laterWithoutChecksums}, {laterWithoutChecksums, damaged}} {
		if r, errs := importFaulty(t, archiveDir(t), config{}, files...); r.Messages != 10 || r.Faults != 1 || r.Conflicts != 0 {
			t.Errorf("%d messages, %d faults, %d conflicts\n%s", r.Messages, r.Faults, r.Conflicts, errs)
		}
	}
}
