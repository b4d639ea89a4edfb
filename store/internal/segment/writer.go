package segment

import (
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	pebbleblock "github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/store/internal/block"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// A Writer writes a segment, the compressed and immutable form of what one journal held of one recording.
//
// Pebble needs its keys in ascending order. So the sealer must call AddPieces in sequence order, then AddControls,
// AddSeal and Close. The Writer compresses blocks on several cores, and writes them in order, so the number of cores has no
// effect on the file.
type Writer struct {
	out       *sstable.Writer
	Seal      Seal // the description of the segment, which grows with each packet
	blockSize int
	rows      []indexRow // the kind and the range of each written record
	body      []byte     // memory for a compressed block
	value     []byte     // memory for an encoded record
	packer    record.ControlPacker

	current openBlock                // receives the next packets
	full    ordered.Queue[openBlock] // are being compressed
	spare   []*block.Builder         // of written blocks, for reuse
	kept    *keptPlan
}

// An openBlock is not written yet.
type openBlock struct {
	builder *block.Builder
	header  record.Record
}

// Encoding says how a Writer makes blocks.
type Encoding struct {
	Plan      block.Plan
	BlockSize int // uncompressed bytes
	Workers   int // how many cores may compress blocks

	kept *keptPlan // has the builders of an earlier segment, and gets them back; may be nil
}

// NewWriter begins a segment. The caller must call Close, which closes f.
func NewWriter(f vfs.File, s Summary, e Encoding) *Writer {
	out := sstable.NewWriter(objstorageprovider.NewFileWritable(disk.WithSteadyWriteback(f)), sstable.WriterOptions{
		TableFormat:        sstable.TableFormatPebblev6, // the first with a checksum in the footer
		Compression:        pebbleblock.NoCompression,
		DisableValueBlocks: true,
		BlockSize:          1,       // Each value gets a Pebble block of its own.
		IndexBlockSize:     1 << 30, // Pebble never divides its index.
	})
	w := &Writer{out: out, Seal: Seal{s, traffic.NewCounts()}, blockSize: e.BlockSize}
	w.kept = e.kept
	w.spare = e.kept.takeBuilders(e.Plan)
	w.takeSpare()
	w.full.Workers = e.Workers
	return w
}

// AddPieces adds packets, which must follow all earlier ones. The caller counts
// their traffic in w.Seal, because only it knows whether they were stored before, and so are counted already.
func (w *Writer) AddPieces(pieces []moldcast.Piece) error {
	for i := range pieces {
		p := &pieces[i]
		t, raw := ledger.TimedRangeOf(p), len(p.Msgs.Framed())
		if n := len(w.Seal.Ranges); n > 0 && w.Seal.Ranges[n-1].Next == p.First {
			w.Seal.Ranges[n-1].Include(t)
		} else {
			w.Seal.Ranges = append(w.Seal.Ranges, t)
		}
		w.Seal.Count(t, uint64(raw))
		w.current.header.Include(t)
		w.current.header.Raw += uint32(raw)
		w.current.builder.Add(p)
		if w.current.builder.Size() >= w.blockSize {
			if err := w.nextBlock(); err != nil {
				return err
			}
		}
	}
	return nil
}

// nextBlock passes the current block to a worker, and begins another.
func (w *Writer) nextBlock() error {
	full := w.current
	compress := full.builder.Prepare()
	w.full.Go(func() openBlock {
		compress()
		return full
	})
	// Write the blocks that are finished, and wait for one if too many are queued.
	for w.full.Full() || w.full.Ready() {
		if err := w.writeBlock(w.full.Next()); err != nil {
			return err
		}
	}
	if len(w.spare) == 0 {
		w.spare = append(w.spare, full.builder.Sibling())
	}
	w.takeSpare()
	return nil
}

func (w *Writer) takeSpare() {
	last := len(w.spare) - 1
	w.current = openBlock{builder: w.spare[last]}
	w.spare = w.spare[:last]
}

// finishBlocks writes all packets. No more may follow.
func (w *Writer) finishBlocks() error {
	for w.full.Len() > 0 {
		if err := w.writeBlock(w.full.Next()); err != nil {
			return err
		}
	}
	last := w.current
	w.current = openBlock{}
	switch {
	case last.builder == nil: // An earlier call has written it.
	case last.builder.Size() == 0:
		w.spare = append(w.spare, last.builder)
	default:
		return w.writeBlock(last)
	}
	return nil
}

func (w *Writer) writeBlock(b openBlock) error {
	w.body = b.builder.Finish(w.body[:0])
	w.spare = append(w.spare, b.builder)
	w.Seal.Blocks++
	r := b.header
	r.Kind = record.KindBlock
	r.Body = w.body
	return w.addRecord(keyBlock, uint64(r.First), r)
}

// AddControls adds control packets, which follow all packets. They form one record, unless there are strays among them.
func (w *Writer) AddControls(controls []moldcast.ControlPacket) error {
	if err := w.finishBlocks(); err != nil {
		return err
	}
	w.Seal.Counts.AddControls(controls)
	for len(controls) > 0 {
		r := record.Record{Kind: record.KindOf(controls[0])}
		for ; len(controls) > 0 && record.KindOf(controls[0]) == r.Kind; controls = controls[1:] {
			r.Next = max(r.Next, controls[0].Next)
			r.Body = record.AppendControl(r.Body, controls[0])
			w.Seal.Controls.Count(controls[0])
		}
		if r.Kind == record.KindControls {
			w.Seal.LastControl = max(w.Seal.LastControl, r.Next)
		}
		if err := w.addRecord(keyControls, uint64(len(w.rows)), w.packer.Pack(r)); err != nil {
			return err
		}
	}
	return nil
}

func (w *Writer) addRecord(key byte, number uint64, r record.Record) error {
	w.rows = append(w.rows, indexRow{r.Kind, r.TimedRange})
	w.value = r.AppendTo(w.value[:0], w.Seal.Magic)
	return w.out.Set(be.AppendUint64([]byte{key}, number), w.value)
}

// AddSeal writes the last values of the segment.
func (w *Writer) AddSeal(n ledger.Notes) error {
	if err := w.finishBlocks(); err != nil {
		return err
	}
	w.kept.returnBuilders(w.spare)
	rows, err := binary.Append(nil, be, w.rows)
	if err != nil {
		return err
	}
	if err := w.out.Set([]byte{keyIndex}, rows); err != nil {
		return err
	}
	w.Seal.Notes = n
	sealed, err := w.Seal.encode()
	if err != nil {
		return err
	}
	return w.out.Set([]byte{keySeal}, sealed)
}

// Close syncs and closes the file.
func (w *Writer) Close() error { return w.out.Close() }
