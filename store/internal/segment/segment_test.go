package segment_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

const (
	name               = "000001.sst"
	magic record.Magic = 0x89abcdef
)

var controls = []moldcast.ControlPacket{
	{Kind: moldcast.Heartbeat, Next: 6, Stamp: 7},
	{Kind: moldcast.Unsequenced, Next: 11, Stamp: 8, Datagram: []byte("hi")},
}

// packets returns the messages 1 to 100, without 51 to 55.
func packets() (all []moldcast.Piece) {
	for q := moldcast.Seq(1); q < 100; q += 5 {
		if q != 51 {
			all = append(all, Packet(q, q+5))
		}
	}
	return all
}

// write stores packets and control packets in four blocks and two records of control packets.
func write() (disk.Dir, segment.Seal) {
	d := NewDir()
	w := segment.NewWriter(Must(d.Create(name)), segment.Summary{Recording: "a/DAY1", Magic: magic}, segment.Encoding{BlockSize: 250})
	Check(w.AddPieces(packets()))
	w.Seal.Add(packets())
	Check(w.AddControls(controls[:1]))
	Check(w.AddControls(controls[1:]))
	Check(w.AddSeal(ledger.Notes{LostControls: 2}))
	Check(w.Close())
	return d, w.Seal
}

func read(d disk.Dir) (pieces []moldcast.Piece, controls []moldcast.ControlPacket, fault error) {
	table := Must(segment.Open(d.Opener(name), magic))
	defer table.Close()
	for e := table.Seek(0); e != nil; e = table.Seek(e.Next) {
		pieces = append(pieces, Must(table.Pieces(*e, nil))...)
	}
	for _, e := range table.ControlExtents {
		controls = append(controls, Must(table.ReadControls(e))...)
	}
	return pieces, controls, table.Fault
}

// recordSpans returns where the records of a segment lie.
func recordSpans(file []byte) (spans []record.Span) {
	for at, r := range record.All(file, magic) {
		spans = append(spans, record.Span{At: at, End: at + r.Size()})
	}
	return spans
}

func TestSegmentReturnsWhatWasWritten(t *testing.T) {
	d, written := write()
	pieces, gotControls, fault := read(d)
	Check(fault)
	Equal(t, "packets", pieces, packets())
	Equal(t, "marks", gotControls, controls)
	s := Must(segment.ReadSeal(d.Opener(name)))
	Equal(t, "seal", string(Must(json.Marshal(s))), string(Must(json.Marshal(written))))
	Equal(t, "ranges", s.Ranges, []ledger.TimedRange{{First: 1, Next: 51, From: 1000000, To: 46000000}, {First: 56, Next: 101, From: 56000000, To: 96000000}})
	Equal(t, "blocks", s.Blocks, 4)
	Equal(t, "messages", s.Messages, 95)
	Equal(t, "raw", s.Raw, 950)
	Equal(t, "last control", s.LastControl, 11)
	Equal(t, "controls", s.Controls, record.ControlTotals{
		Unsequenced: 1,
		From:        8, To: 8,
		UnsequencedTimes: ledger.Times{From: 8, To: 8},
		Announced:        ledger.Announcement{Since: 7, Next: 6, Time: 7},
		Last:             8,
	})
	Equal(t, "lost controls", s.LostControls, 2)
}

// Version 1.3 has written this file. It is that of write, with two records under the key "o".
func TestRecordsThatASealHasNotUnderstoodAreSkipped(t *testing.T) {
	d := NewDir()
	WriteFile(d, name, Must(os.ReadFile("testdata/other-records.sst")))
	gotPieces, gotControls, fault := read(d)
	WantError(t, fault, nil)
	plain, _ := write()
	wantPieces, wantControls, _ := read(plain)
	Equal(t, "packets", gotPieces, wantPieces)
	Equal(t, "control packets", gotControls, wantControls)
}

func TestDamagedStructureCostsNoMessage(t *testing.T) {
	d, _ := write()
	file := ReadFile(d, name)
	spans := recordSpans(file)
	end := int(spans[len(spans)-1].End)
	faults := 0
	for at := end; at < len(file); at += 37 {
		WriteFile(d, name, Flipped(file, 8*at))
		pieces, gotControls, fault := read(d)
		Equal(t, fmt.Sprint("packets after byte ", at), pieces, packets())
		Equal(t, fmt.Sprint("control packets after byte ", at), gotControls, controls)
		if fault != nil {
			faults++
		}
	}
	Equal(t, "some flips hit the index", faults > 0, true)

	WriteFile(d, name, file[:end])
	pieces, gotControls, fault := read(d)
	Equal(t, "without an index: pieces", pieces, packets())
	Equal(t, "without an index: control packets", gotControls, controls)
	Equal(t, "without an index: has fault", fault != nil, true)
	_, err := segment.ReadSeal(d.Opener(name))
	Equal(t, "the seal fails", err != nil, true)
	Equal(t, "the comparison fails", compare(d, nil, nil) != nil, true)
}

func TestDamagedBlockCostsOnlyItsMessages(t *testing.T) {
	d, _ := write()
	file := ReadFile(d, name)
	WriteFile(d, name, Flipped(file, 8*int(recordSpans(file)[1].End-1)))
	pieces, _, _ := read(d)
	Equal(t, "packets", pieces, slices.Delete(packets(), 5, 10))
	Equal(t, "the comparison fails", compare(d, packets(), controls) != nil, true)
}

// A scan must not hide that the file could not be reached, even if the next read works.
func TestUnreachableSegmentIsNotDamaged(t *testing.T) {
	d, _ := write()
	failure := disk.ErrUnavailable
	remote := BeforeEachOperation(d, func(op errorfs.Op) (err error) {
		if op.Kind == errorfs.OpFileReadAt {
			err, failure = failure, nil
		}
		return err
	})
	_, err := segment.Open(remote.Opener(name), magic)
	WantError(t, err, disk.ErrUnavailable)
}

func compare(d disk.Dir, pieces []moldcast.Piece, controls []moldcast.ControlPacket) error {
	table := Must(segment.Open(d.Opener(name), magic))
	defer table.Close()
	c, err := segment.NewComparer(table, 2, nil)
	if err != nil {
		return err
	}
	return errors.Join(c.Pieces(pieces), c.Controls(controls))
}

func TestComparerFindsEachKindOfDifference(t *testing.T) {
	d, _ := write()
	Check(compare(d, packets(), controls))
	differs := func(what string, pieces []moldcast.Piece, controls []moldcast.ControlPacket) {
		if compare(d, pieces, controls) == nil {
			t.Errorf("%s: no difference was found", what)
		}
	}
	for what, change := range map[string]func(*moldcast.Piece, *moldcast.ControlPacket){
		"sequence":     func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.First++ },
		"payload":      func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Msgs.Framed()[5]++ },
		"count":        func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Msgs, _ = p.Msgs.Split(4) },
		"time":         func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Time++ },
		"arrival":      func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Arrival++ },
		"line":         func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Line++ },
		"flags":        func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Flags++ },
		"header":       func(p *moldcast.Piece, _ *moldcast.ControlPacket) { p.Header.Offset++ },
		"kind of mark": func(_ *moldcast.Piece, m *moldcast.ControlPacket) { m.Kind = moldcast.End },
		"time of mark": func(_ *moldcast.Piece, m *moldcast.ControlPacket) { m.Stamp++ },
		"line of mark": func(_ *moldcast.Piece, m *moldcast.ControlPacket) { m.Line++ },
		"next of mark": func(_ *moldcast.Piece, m *moldcast.ControlPacket) { m.Next++ },
		"datagram":     func(_ *moldcast.Piece, m *moldcast.ControlPacket) { m.Datagram = []byte("ho") },
	} {
		pieces, controls := packets(), slices.Clone(controls)
		change(&pieces[7], &controls[1])
		differs(what, pieces, controls)
	}
	differs("lost packet", append(packets(), Packet(101, 102)), controls)
	differs("added packet", slices.Delete(packets(), 7, 8), controls)
	differs("lost mark", packets(), slices.Repeat(controls, 2))
	differs("added mark", packets(), controls[1:])
}

func TestRangeListOfAnyLengthSurvivesJSON(t *testing.T) {
	random := envtest.Rand(31, 0)
	for _, count := range []int{1, 100, 101, 1000} {
		var want, got segment.Summary
		for range count {
			want.Ranges = append(want.Ranges, ledger.TimedRange{
				First: moldcast.Seq(random.Uint64()), Next: moldcast.Seq(random.Uint64()),
				From: moldcast.Stamp(random.Uint64()), To: moldcast.Stamp(random.Uint64()),
			})
		}
		data := Must(json.Marshal(want))
		Check(json.Unmarshal(data, &got))
		Equal(t, "same ranges", slices.Equal(got.Ranges, want.Ranges), true)
		Equal(t, "packed", bytes.Contains(data, []byte(`"ranges":"`)), count > 100)
	}
}

func TestPackedRangeFormat(t *testing.T) {
	var s segment.Summary
	Check(json.Unmarshal([]byte(`{"ranges":"AgQGCAICAQA="}`), &s)) // the steps 1 2 3 4, 1 1 -1 0
	Equal(t, "ranges", s.Ranges, []ledger.TimedRange{{First: 1, Next: 3, From: 3, To: 7}, {First: 4, Next: 5, From: 6, To: 6}})
	Equal(t, "half a range fails", json.Unmarshal([]byte(`{"ranges":"AgQ="}`), &s) != nil, true)
}

// The input follows the records of a segment, in the place of its index and seal.
func FuzzStructure(f *testing.F) {
	d, _ := write()
	file := ReadFile(d, name)
	spans := recordSpans(file)
	end := spans[len(spans)-1].End
	f.Add(file[end:])
	f.Add(file[len(file)-80:])
	f.Fuzz(func(t *testing.T, structure []byte) {
		WriteFile(d, name, slices.Concat(file[:end], structure))
		pieces, _, _ := read(d)
		Equal(t, "packets", pieces, packets())
		_, _ = segment.ReadSeal(d.Opener(name)) // It may fail, but not panic.
	})
}
