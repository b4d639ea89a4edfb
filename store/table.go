package store

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	pebbleblock "github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/block"
)

// The first byte of each key in a segment.
const (
	keyBlock = 'b' // and the first sequence
	keyMarks = 'm' // and a counter
	keyIndex = 'r' // the ranges of the records
	keySeal  = 's'
)

// summary is what both the seal and the manifest say about a segment.
type summary struct {
	Recording string       `json:"recording"`
	Number    uint64       `json:"number"` // of its journal
	Magic     magic        `json:"magic"`  // of its journal and of its records
	Sealed    time.Time    `json:"sealed"`
	Node      string       `json:"node,omitempty"`
	Blocks    int          `json:"blocks"`
	LastMark  moldcast.Seq `json:"last_mark,omitempty"` // the highest sequence in a mark
	Ranges    rangeList    `json:"ranges"`
	totals
	notes
}

// rangeList is a JSON array, or a base64 string of varints if it is long. A lossy
// feed without retransmission has very many ranges.
type rangeList []timedRange

func (l rangeList) MarshalJSON() ([]byte, error) {
	if len(l) <= 100 {
		return json.Marshal([]timedRange(l))
	}
	var packed []byte
	var last timedRange
	for _, t := range l {
		for _, step := range [...]int64{int64(t.First - last.Next), int64(t.Next - t.First), int64(t.From - last.To), int64(t.To - t.From)} {
			packed = binary.AppendVarint(packed, step)
		}
		last = t
	}
	return json.Marshal(packed)
}

func (l *rangeList) UnmarshalJSON(data []byte) error {
	if data[0] != '"' {
		return json.Unmarshal(data, (*[]timedRange)(l))
	}
	var packed []byte
	err := json.Unmarshal(data, &packed)
	in := bytes.NewReader(packed)
	step := func() int64 {
		n, bad := binary.ReadVarint(in)
		err = cmp.Or(err, bad)
		return n
	}
	for t := (timedRange{}); in.Len() > 0; *l = append(*l, t) {
		t.First = t.Next + moldcast.Seq(step())
		t.Next = t.First + moldcast.Seq(step())
		t.From = t.To + moldcast.Stamp(step())
		t.To = t.From + moldcast.Stamp(step())
	}
	return err
}

// seal is the last value of a segment.
type seal struct {
	summary
	statistics
}

// encode returns compressed JSON. On a quiet feed, the plain counts of each second
// would be larger than the messages.
func (s *seal) encode() ([]byte, error) {
	var value bytes.Buffer
	w, _ := gzip.NewWriterLevel(&value, gzip.BestSpeed) // It fails only for an invalid level.
	err := cmp.Or(json.NewEncoder(w).Encode(s), w.Close())
	return value.Bytes(), err
}

func (s *seal) decode(value []byte) error {
	r, err := gzip.NewReader(bytes.NewReader(value))
	if err != nil {
		return err
	}
	return json.NewDecoder(r).Decode(s)
}

// table is an open segment.
//
// Pebble's index says where each value lies. The value is then read directly
// and checked as a record, so journals and segments share one way of reading.
type table struct {
	recordFile
	index
	fault error // why Pebble's index was not used, or nil
}

// indexRow is one element of the value of keyIndex. There is a row for each
// record, in the order of the keys.
type indexRow struct {
	Kind  recordKind
	Range timedRange
}

// openTable opens a segment whose records begin with m. If the structure of the
// table is damaged, it finds the records by a scan, as in a journal.
func openTable(open opener, m magic) (*table, error) {
	f, err := open()
	if err != nil {
		return nil, err
	}
	t := &table{recordFile: recordFile{magic: m, f: f}, index: newIndex()}
	if t.fault = withPebble(f, t.readIndex); t.fault == nil {
		return t, nil
	} else if failedRequest(t.fault) {
		return nil, t.fault
	}
	t.index = newIndex()
	err = scanRecords(&sectorReader{file: f}, m, span{0, math.MaxInt64}, func(at int64, r record) bool {
		t.add(r.kind, r.timedRange, span{at, at + r.size()})
		return true
	})
	if err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

func (t *table) readIndex(r *sstable.Reader) error {
	layout, err := r.Layout()
	if err != nil {
		return err
	}
	value, err := valueOf(r, keyIndex)
	if err != nil {
		return err
	}
	rows := make([]indexRow, len(value)/binary.Size(indexRow{}))
	if _, err := binary.Decode(value, be, rows); err != nil {
		return err
	}
	if len(layout.Data) != len(rows)+2 {
		return fmt.Errorf("the table has %d values, want %d", len(layout.Data), len(rows)+2)
	}
	for i, row := range rows {
		h := layout.Data[i]
		if h.Length > 2*maxRecord || row.Kind == kindBlock && row.Range.seqs().Empty() {
			return fmt.Errorf("value %d has an invalid size or range", i)
		}
		t.add(row.Kind, row.Range, span{int64(h.Offset), int64(h.Offset + h.Length)})
	}
	return nil
}

// readSeal reads the seal of a segment.
func readSeal(open opener) (s seal, err error) {
	f, err := open()
	if err != nil {
		return s, err
	}
	defer f.Close()
	err = withPebble(f, func(r *sstable.Reader) error {
		value, err := valueOf(r, keySeal)
		if err != nil {
			return err
		}
		return s.decode(value)
	})
	return s, err
}

// keptOpen keeps Pebble from closing a file.
type keptOpen struct{ vfs.File }

func (keptOpen) Close() error { return nil }

// withPebble runs fn with Pebble's reader of a table.
func withPebble(f vfs.File, fn func(*sstable.Reader) error) (err error) {
	defer func() {
		// Pebble reports some malformed tables with a panic.
		if p := recover(); p != nil {
			err = fmt.Errorf("the table is malformed: %v", p)
		}
	}()
	readable, err := sstable.NewSimpleReadable(keptOpen{f})
	if err != nil {
		return err
	}
	r, err := sstable.NewReader(context.Background(), readable, sstable.ReaderOptions{})
	if err != nil {
		return err
	}
	defer r.Close()
	return fn(r)
}

func valueOf(r *sstable.Reader, key byte) ([]byte, error) {
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return nil, err
	}
	defer it.Close()
	kv := it.SeekGE([]byte{key}, 0)
	if kv == nil || !bytes.Equal(kv.K.UserKey, []byte{key}) {
		return nil, cmp.Or(it.Error(), fmt.Errorf("the table has no key %q", key))
	}
	value, _, err := kv.Value(nil)
	return slices.Clone(value), err
}

// tableWriter writes a segment: packets in sequence order, then marks.
type tableWriter struct {
	out       *sstable.Writer
	seal      seal
	blockSize int
	builder   *block.Builder
	block     record // describes the content of builder
	rows      []indexRow
	value     []byte
}

// newTableWriter begins a segment. The caller must call close, which closes f.
func newTableWriter(f vfs.File, s summary, plan block.Plan, blockSize int) *tableWriter {
	out := sstable.NewWriter(objstorageprovider.NewFileWritable(withSteadyWriteback(f)), sstable.WriterOptions{
		TableFormat:        sstable.TableFormatPebblev6, // the first with a checksum in the footer
		Compression:        pebbleblock.NoCompression,
		DisableValueBlocks: true,
		BlockSize:          1, // Each value gets a Pebble block of its own.
		IndexBlockSize:     1 << 30,
	})
	return &tableWriter{out: out, seal: seal{s, newStatistics()}, blockSize: blockSize, builder: block.NewBuilder(plan)}
}

func (w *tableWriter) addPieces(pieces []moldcast.Piece) error {
	for i := range pieces {
		p := &pieces[i]
		t, raw := timedRangeOf(p), len(p.Msgs.Framed())
		if n := len(w.seal.Ranges); n > 0 && w.seal.Ranges[n-1].Next == p.First {
			w.seal.Ranges[n-1].include(t)
		} else {
			w.seal.Ranges = append(w.seal.Ranges, t)
		}
		w.seal.count(t, uint64(raw))
		w.block.include(t)
		w.block.raw += uint32(raw)
		if w.builder.Add(p); w.builder.Size() >= w.blockSize {
			if err := w.finishBlock(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *tableWriter) finishBlock() error {
	if w.builder.Size() == 0 {
		return nil
	}
	r := w.block
	r.kind, r.body = kindBlock, w.builder.Finish(r.body[:0])
	w.block = record{body: r.body}
	w.seal.Blocks++
	return w.addRecord(keyBlock, uint64(r.First), r)
}

func (w *tableWriter) addMarks(marks []moldcast.Mark) error {
	if err := w.finishBlock(); err != nil || len(marks) == 0 {
		return err
	}
	r := record{kind: kindMarks}
	for _, m := range marks {
		r.Next, r.body = max(r.Next, m.Next), appendMark(r.body, m)
		w.seal.Marks.count(m)
	}
	w.seal.statistics.addMarks(marks)
	w.seal.LastMark = max(w.seal.LastMark, r.Next)
	return w.addRecord(keyMarks, uint64(len(w.rows)), r)
}

func (w *tableWriter) addRecord(key byte, number uint64, r record) error {
	w.rows = append(w.rows, indexRow{r.kind, r.timedRange})
	w.value = r.appendTo(w.value[:0], w.seal.Magic)
	return w.out.Set(be.AppendUint64([]byte{key}, number), w.value)
}

// addSeal writes the last values of the segment.
func (w *tableWriter) addSeal(n notes) error {
	if err := w.finishBlock(); err != nil {
		return err
	}
	w.seal.notes = n
	rows, rowsErr := binary.Append(nil, be, w.rows)
	sealed, sealErr := w.seal.encode()
	return cmp.Or(rowsErr, sealErr, w.out.Set([]byte{keyIndex}, rows), w.out.Set([]byte{keySeal}, sealed))
}

// close syncs and closes the file.
func (w *tableWriter) close() error { return w.out.Close() }
