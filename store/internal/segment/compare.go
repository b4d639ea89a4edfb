package segment

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A Comparer proves that a new segment holds what its journal holds. The journal is deleted afterwards, so a fault of the
// codec or of the disk would otherwise lose messages for good.
//
// The sealer passes the packets and control packets of the journal once more, in the order in which the Writer got them. The
// Comparer reads the segment back alongside.
type Comparer struct {
	table    *Table // the new segment
	reader   Reader
	pieces   []moldcast.Piece         // read from the segment, and not compared yet
	controls []moldcast.ControlPacket // read from the segment, and not compared yet
	extents  []record.Extent          // of the control packets that are not read yet
}

// NewComparer fails if the structure of the segment is damaged, which Open has noted in t.Fault. It decodes into memory, which
// may be nil.
func NewComparer(t *Table, workers int, memory *record.Scratch) (*Comparer, error) {
	// The comparison should see the disk, not the page cache. This is only advice.
	_ = t.Use(func(f vfs.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) })
	return &Comparer{table: t, reader: Reader{Workers: workers, Reuse: true, first: memory}, extents: t.ControlExtents}, t.Fault
}

// Pieces fails unless these are the next packets of the segment.
func (c *Comparer) Pieces(pieces []moldcast.Piece) (err error) {
	for i := range pieces {
		want := &pieces[i]
		if len(c.pieces) == 0 {
			if e := c.table.Seek(want.First); e != nil {
				c.pieces, err = c.reader.Pieces(c.table, e)
			}
		}
		if err != nil {
			return err
		}
		if len(c.pieces) == 0 || !record.SamePiece(&c.pieces[0], want) {
			return fmt.Errorf("messages %v differ from the journal", want.Range())
		}
		c.pieces = c.pieces[1:]
	}
	return nil
}

// Controls fails unless these are the next control packets of the segment.
func (c *Comparer) Controls(controls []moldcast.ControlPacket) (err error) {
	for _, want := range controls {
		if len(c.controls) == 0 && len(c.extents) > 0 {
			c.controls, err = c.table.ReadControls(c.extents[0])
			c.extents = c.extents[1:]
		}
		if err != nil {
			return err
		}
		if len(c.controls) == 0 || !record.SameControl(c.controls[0], want) {
			return fmt.Errorf("the %v packet before message %d differs from the journal", want.Kind, want.Next)
		}
		c.controls = c.controls[1:]
	}
	return nil
}
