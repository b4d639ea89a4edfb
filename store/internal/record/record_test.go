package record_test

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

const magic record.Magic = 0x89abcdef

var (
	sample = record.Record{Kind: record.KindBytes, Run: 2, Raw: 3, First: 4, Next: 5, From: 6, To: 7, Body: []byte("hi")}

	// These bytes lie in archives. They must never change.
	goldenRecord = Hex(`89abcdef fc15fef1 00000002 05 0002 00000003
		0000000000000004 0000000000000005 0000000000000006 0000000000000007 6869`)
	goldenControls = Hex(`01 01 0000000000000002 0000000000000003
		83 00 0000000000000004 0000000000000005 0002 6869
		02 00 0000000000000006 0000000000000007`)
	goldenPackets = Hex(`0000000a 0001 00 00 00000000000f4240 0008 0000000000000001
		c000000a 0001 ff 01 00000000001e8480 0000000000000003
		0000000000000004 0000000000000005 00000006 0008 0000000000000002`)
)

func TestRecordFormat(t *testing.T) {
	Equal(t, "bytes", sample.AppendTo(nil, magic), goldenRecord)
	r, ok := record.Parse(goldenRecord, magic)
	Equal(t, "record", r, sample)
	Equal(t, "is valid", ok, true)
	Equal(t, "KindPackets", record.KindPackets, 1)
	Equal(t, "KindBlock", record.KindBlock, 2)
	Equal(t, "KindControls", record.KindControls, 3)
	Equal(t, "KindNotes", record.KindNotes, 4)
}

func TestControlFormat(t *testing.T) {
	want := []moldcast.ControlPacket{
		{Kind: moldcast.Heartbeat, Line: 1, Next: 2, Stamp: 3},
		{Kind: moldcast.Unsequenced, Next: 4, Stamp: 5, Datagram: []byte("hi")},
		{Kind: moldcast.End, Next: 6, Stamp: 7},
	}
	var encoded []byte
	var got []moldcast.ControlPacket
	for m := range record.ParseControls(goldenControls) {
		got = append(got, m)
		encoded = record.AppendControl(encoded, m)
	}
	Equal(t, "marks", got, want)
	Equal(t, "bytes", encoded, goldenControls)
}

func TestPacketFormat(t *testing.T) {
	repaired := Packet(2, 3)
	repaired.Line = moldcast.AnswerLine
	repaired.Flags = moldcast.Repaired
	repaired.Arrival = 3
	repaired.Header = moldcast.Header{Sent: 4, Offset: 5, Flags: 6}
	r := record.Record{First: 1, Body: goldenPackets}
	Equal(t, "packets", slices.Collect(r.Packets(1)), []moldcast.Piece{Packet(1, 2), repaired})
	Equal(t, "from the second", slices.Collect(r.Packets(2)), []moldcast.Piece{repaired})
}

func TestFlippedBitCostsExactlyItsRecord(t *testing.T) {
	size := int64(len(goldenRecord))
	for bit := range 8 * len(goldenRecord) {
		file := slices.Concat(goldenRecord, Flipped(goldenRecord, bit), goldenRecord)
		offsets := slices.Sorted(maps.Keys(maps.Collect(record.All(file, magic))))
		Equal(t, fmt.Sprint("offsets after bit ", bit), offsets, []int64{0, 2 * size})
	}
	for n := range goldenRecord {
		if _, ok := record.Parse(goldenRecord[:n], magic); ok {
			t.Errorf("the first %d bytes pass for a record", n)
		}
	}
}

// Records of all sizes lie across the windows of the scan, between garbage.
func TestScanFindsEveryIntactRecord(t *testing.T) {
	var file []byte
	var want, got []int64
	m, random := record.NewMagic(), envtest.Rand(16, 0)
	for range 60 {
		if random.IntN(5) == 0 {
			file = append(file, make([]byte, random.IntN(3*record.MaxSize))...)
		}
		want = append(want, int64(len(file)))
		file = record.Record{Body: make([]byte, (record.MaxSize-record.HeaderSize)>>random.IntN(8))}.AppendTo(file, m)
	}
	Check(record.Scan(bytes.NewReader(file), m, record.Span{End: int64(len(file))}, func(at int64, _ record.Record) bool {
		got = append(got, at)
		return true
	}))
	Equal(t, "offsets", got, want)
}

func TestControlsAreDividedIntoRecordsWithoutLoss(t *testing.T) {
	all := bytes.Repeat(goldenControls, 1000)
	var joined []byte
	var totals record.ControlTotals
	for _, r := range record.AppendControlRecords(nil, all) {
		if len(r.Body) > 16<<10 || r.Next != 6 {
			t.Errorf("a record has %d bytes, and Next %d", len(r.Body), r.Next)
		}
		joined = append(joined, r.Body...)
		totals.Include(r.ControlTotals())
	}
	Equal(t, "same bytes", bytes.Equal(joined, all), true)
	Equal(t, "totals", totals, record.ControlTotals{
		Unsequenced: 1000,
		From:        5, To: 5,
		UnsequencedTimes: ledger.Times{From: 5, To: 5},
		Announced:        ledger.Announcement{Since: 3, Next: 6, Time: 7},
		Last:             7,
	})
}

// indexed stores records in a file.
func indexed(records ...record.Record) (*record.File, record.Index) {
	index := record.NewIndex()
	var data []byte
	for _, r := range records {
		at := int64(len(data))
		index.Add(r.Kind, r.TimedRange, record.Span{At: at, End: at + r.Size()})
		data = r.AppendTo(data, magic)
	}
	return record.NewFile(vfs.NewMemFile(data), magic), index
}

func recordOf(p moldcast.Piece) record.Record {
	return record.Record{Kind: record.KindPackets, TimedRange: ledger.TimedRangeOf(&p), Body: moldcast.AppendPiece(nil, &p)}
}

func TestIndexServesWhatWasAddedAndNotRemoved(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var records []record.Record
		var want, got moldcast.Set
		for _, i := range rapid.SliceOfDistinct(rapid.IntRange(0, 9), rapid.ID).Draw(t, "packets") {
			p := Packet(moldcast.Seq(5*i+1), moldcast.Seq(5*i+6))
			records = append(records, recordOf(p))
			want.Add(p.Range())
		}
		f, index := indexed(records...)
		first := moldcast.Seq(rapid.IntRange(1, 50).Draw(t, "removed"))
		index.Remove(Between(first, first+3))
		want.Remove(Between(first, first+3))
		for e := index.Seek(0); e != nil; e = index.Seek(e.Next) {
			for _, p := range Must(f.Pieces(*e, nil)) {
				Equal(t, "messages", p.Msgs, Packet(p.First, p.Range().Next).Msgs)
				got.Add(p.Range())
			}
		}
		Equal(t, "ranges", got.Ranges(), want.Ranges())
	})
}

func TestMalformedPacketIsUnreadableAndClosedFileIsStale(t *testing.T) {
	malformed := recordOf(Packet(4, 6))
	malformed.Body = malformed.Body[:len(malformed.Body)-1]
	f, index := indexed(recordOf(Packet(1, 4)), malformed, recordOf(Packet(6, 9)))
	e := *index.Seek(1)
	Equal(t, "unreadable", record.Unreadable(e.Seqs(), Must(f.Pieces(e, nil))), []moldcast.Range{Between(4, 6)})
	f.Close()
	_, err := f.Pieces(e, nil)
	WantError(t, err, record.ErrStale)
}

func TestAnswerKeepsItsLimits(t *testing.T) {
	for _, c := range []struct {
		name        string
		count, size int
		next        moldcast.Seq
	}{
		{"up to the hole", 99, 999, 9},
		{"count", 4, 999, 6},
		{"size", 99, 59, 7},
		{"one message that is too large", 99, 3, 3},
	} {
		a := record.Answer{First: 2, Next: 2, Count: c.count, Size: c.size}
		for _, p := range []moldcast.Piece{Packet(1, 5), Packet(5, 9), Packet(10, 12)} {
			if !a.Add(p) {
				break
			}
		}
		Equal(t, c.name+": next", a.Next, c.next)
		Equal(t, c.name+": framed", a.Framed, Packet(2, c.next).Msgs.Framed())
	}
}

// The input is read as a file, and as the body of records whose checksum is right.
func FuzzRecord(f *testing.F) {
	for _, seed := range [][]byte{goldenRecord, goldenControls, goldenControls[:37], goldenControls[:39], goldenPackets} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for at, r := range record.All(data, magic) {
			Equal(t, "encoded again", r.AppendTo(nil, magic), data[at:at+r.Size()])
		}
		bounds := ledger.TimedRange{First: 1, Next: 9}
		file, index := indexed(
			record.Record{Kind: record.KindPackets, TimedRange: bounds, Body: data},
			record.Record{Kind: record.KindControls, Body: data},
		)
		Must(file.ReadControls(index.ControlExtents[0]))
		for _, p := range Must(file.Pieces(*index.Seek(1), nil)) {
			Must(moldcast.ParseMessages(p.Msgs.Framed(), p.Msgs.Len()))
			Equal(t, "part within the record", p.Range().Intersect(bounds.Seqs()), p.Range())
		}
	})
}
