package segment

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A Comparer proves that a new segment holds what its journal holds. It is given the
// packets and marks of the journal, in the order in which the Writer got them.
type Comparer struct {
	table   *Table
	reader  Reader
	pieces  []moldcast.Piece // read ahead
	marks   []moldcast.Mark  // likewise
	extents []record.Extent  // of the marks that are not read yet
}

// NewComparer fails if the structure of the table is damaged.
func NewComparer(t *Table, workers int) (*Comparer, error) {
	// The comparison should see the disk, not the page cache. This is only advice.
	_ = t.Use(func(f vfs.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) })
	return &Comparer{table: t, reader: Reader{Workers: workers, Reuse: true}, extents: t.MarkExtents}, t.Fault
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

// Marks fails unless these are the next marks of the segment.
func (c *Comparer) Marks(marks []moldcast.Mark) (err error) {
	for _, want := range marks {
		if len(c.marks) == 0 && len(c.extents) > 0 {
			c.marks, err = c.table.ReadMarks(c.extents[0])
			c.extents = c.extents[1:]
		}
		if err != nil {
			return err
		}
		if len(c.marks) == 0 || !record.SameMark(c.marks[0], want) {
			return fmt.Errorf("the %v packet before message %d differs from the journal", want.Kind, want.Next)
		}
		c.marks = c.marks[1:]
	}
	return nil
}
