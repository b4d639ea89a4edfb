package segment

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/store/internal/record"
)

// A Reader decodes the compressed blocks of a segment. Decoding is the slow part of a long read. So while its caller reads the
// blocks of a table in order, the Reader decodes the following ones on other cores. It belongs to one goroutine.
//
// Reading ahead has no effect but speed. A block that fails is read again when the caller wants it, so faults show in the same
// order with any number of workers.
type Reader struct {
	Workers int  // how many cores may decode blocks; below 2, the caller decodes them itself
	Reuse   bool // the caller needs a block only until it reads another

	// Journal is the memory of the last extent that the caller has read from a journal, if the next one may overwrite it.
	Journal *record.Scratch

	first   *record.Scratch // the memory for the first block, or nil
	current decoded
	ahead   ordered.Queue[decoded] // the blocks that follow current
	planned moldcast.Seq           // the end of the last block in ahead
	depth   int                    // how many blocks to read ahead
	spare   []*record.Scratch      // the memory of finished blocks, if Reuse is set
}

// A decoded is one block with its packets. Its extent says where it lies in the table (the open segment).
type decoded struct {
	table  *Table
	extent *record.Extent
	pieces []moldcast.Piece // none after a failure
	memory *record.Scratch  // nil unless it will be reused
}

// Pieces returns the packets of a block, or none if it is damaged. The extent comes from t.Seek.
func (r *Reader) Pieces(t *Table, e *record.Extent) (_ []moldcast.Piece, err error) {
	switch {
	case e == r.current.extent: // The caller wants the same block again.
	case t == r.current.table && e == t.Seek(r.current.extent.Next): // It wants the following block.
		r.advance()
	default:
		r.restart(t, e)
	}
	if len(r.current.pieces) == 0 { // The block was not read ahead, or that has failed.
		r.current.pieces, err = t.Pieces(*e, r.current.memory)
	}
	return r.current.pieces, err
}

// Borrowed reports whether the memory of the last block will be reused, so that the caller must not keep it. A block that was
// read out of order is never borrowed, so that a cache can serve a caller who alternates between tables.
func (r *Reader) Borrowed() bool { return r.current.memory != nil }

// restart abandons what was read ahead.
func (r *Reader) restart(t *Table, e *record.Extent) {
	r.current = decoded{table: t, extent: e, memory: r.first}
	r.first = nil
	r.ahead = ordered.Queue[decoded]{Workers: r.Workers}
	r.planned = e.Next
	r.depth = 0
}

// advance makes the next block the current one.
func (r *Reader) advance() {
	if r.Borrowed() {
		r.spare = append(r.spare, r.current.memory)
	}
	// Read further ahead only if the caller would have to wait. A slow caller, such as a replay of many recordings at
	// once, thus takes little memory.
	if !r.ahead.Ready() {
		r.depth++
	}
	for r.ahead.Len() < r.depth && !r.ahead.Full() {
		e := r.current.table.Seek(r.planned)
		if e == nil {
			break
		}
		r.start(e)
	}
	r.current = r.ahead.Next()
}

// start begins to decode a block in the background.
func (r *Reader) start(e *record.Extent) {
	d := decoded{table: r.current.table, extent: e, memory: r.takeMemory()}
	r.planned = e.Next
	r.ahead.Go(func() decoded {
		d.pieces, _ = d.table.Pieces(*e, d.memory) // Reader.Pieces reads a failed block again, and reports the error.
		return d
	})
}

func (r *Reader) takeMemory() *record.Scratch {
	if !r.Reuse {
		return nil
	}
	last := len(r.spare) - 1
	if last < 0 {
		return new(record.Scratch)
	}
	memory := r.spare[last]
	r.spare = r.spare[:last]
	return memory
}
