package store

import (
	"context"
	"errors"
	"io"
	"iter"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A Cursor reads the packets of a recording in sequence order, wherever they are stored, and reports each hole on the way. It
// keeps only a sequence number as its position, so a seal or a prune during the reading does not disturb it. To wait for the
// messages of a running capture, pass it to [Follow].
//
// It belongs to one goroutine, and decodes the following blocks on other cores.
type Cursor struct {
	view   *View
	seq    moldcast.Seq     // the next message to return
	pieces []moldcast.Piece // the remaining packets of the current block, which is what one read returns
	reader segment.Reader
}

// Cursor begins to read at a sequence. With 0 it begins at the first message
// that was not pruned.
func (v *View) Cursor(from moldcast.Seq) *Cursor {
	if from == 0 {
		from, _ = v.Bounds()
	}
	return &Cursor{view: v, seq: from, reader: segment.Reader{Workers: v.env.workers()}}
}

// Scan returns a Cursor for long reads; from is as for View.Cursor, so 0 reads all. It reuses its memory, so a packet is valid only
// until the next call.
func (v *View) Scan(from moldcast.Seq) *Cursor {
	c := v.Cursor(from)
	c.reader.Reuse = true
	return c
}

// SetWorkers sets the number of cores that decode the blocks. Call it before the first read.
func (c *Cursor) SetWorkers(n int) { c.reader.Workers = n }

// WithLowPriority runs a job that reads an archive, and waits for it. The job has the priority of
// a seal, so a capture gets the CPU first. It runs on another goroutine.
func WithLowPriority(job func()) { background.WithLowPriority(job) }

// Seq is the sequence at which the next packet or hole begins.
func (c *Cursor) Seq() moldcast.Seq { return c.seq }

// Next returns the next packet, whose messages the caller must not change. For
// each missing, damaged or pruned range it returns a *moldcast.HoleError once,
// and then continues after it. It returns io.EOF until more is stored.
func (c *Cursor) Next() (moldcast.Piece, error) {
	if err := c.fill(); err != nil {
		return moldcast.Piece{}, err
	}
	return c.pop(1)[0], nil
}

// NextBlock is Next for one or more packets without a gap between them.
func (c *Cursor) NextBlock() ([]moldcast.Piece, error) {
	if err := c.fill(); err != nil {
		return nil, err
	}
	return c.pop(record.Consecutive(c.pieces)), nil
}

// pop removes and returns up to n packets of the current block. If the cursor stands in the middle of a packet, it returns
// only a clipped copy of that packet, because the block may be shared with the cache and must not be changed.
func (c *Cursor) pop(n int) []moldcast.Piece {
	taken := c.pieces[:n:n]
	if taken[0].First < c.seq {
		taken = []moldcast.Piece{record.Clip(taken[0], ledger.Onward(c.seq))}
	}
	c.pieces = c.pieces[len(taken):]
	c.seq = taken[len(taken)-1].Range().Next
	return taken
}

// fill reads until the first of c.pieces contains c.seq.
func (c *Cursor) fill() (err error) {
	for len(c.pieces) == 0 || c.pieces[0].First > c.seq {
		c.pieces, err = c.view.pieces(c.seq, &c.reader)
		switch hole, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole:
			c.seq = hole.Hole.Range.Next
			return err
		case err == ErrBelow: // The position precedes the recording, so skip to its first message.
			c.seq, _ = c.view.Bounds()
		case err == ErrBeyond: // The position follows all known messages.
			return io.EOF
		case err != nil:
			return err
		}
	}
	return nil
}

// NextHeld is Next without the errors for holes.
func (c *Cursor) NextHeld() (moldcast.Piece, error) {
	for {
		p, err := c.Next()
		if _, isHole := errors.AsType[*moldcast.HoleError](err); !isHole {
			return p, err
		}
	}
}

// SkipToTimes returns where a reader of the times [since, before) should begin. From the sequence from on, it skips the blocks
// whose index shows that they have no such time. It stops at the first block that may have one, or after the highest message.
// It never returns less than from.
func (v *View) SkipToTimes(from moldcast.Seq, since, before moldcast.Stamp) moldcast.Seq {
	v.mu.Lock()
	st := &v.state
	first := max(st.ledger.FirstRetained(), from)
	// The result is the lowest match in any of the recording's files: its sealed segments, and its runs in journals.
	segments := st.segments
	start := st.ledger.Head() // the lowest candidate so far
	if st.writing != nil {
		start = ledger.FirstAbsent(&st.ledger.Synced, first) // Unsynced messages may be in no index yet, so they are not skipped.
	}
	for _, r := range st.runs { // These are its parts of the unsealed journals.
		start = min(start, r.index.FirstWithin(from, since, before))
	}
	v.mu.Unlock()
	for _, s := range segments {
		hasTimes := s.Bounds.To >= since && s.Bounds.From < before
		if !hasTimes || s.Bounds.Next <= from || s.Bounds.First >= start {
			continue
		}
		if table, err := s.table(); err == nil && table.Fault == nil {
			start = min(start, table.FirstWithin(from, since, before))
		} else {
			start = s.Bounds.First // Its index is unusable, so nothing of it is skipped. The cursor reports the problem.
		}
	}
	return max(start, from)
}

// HeldBelow yields the results of NextBlock for the messages below next, and skips the holes. It ends at next, or after the
// highest stored message. An error, also that of ctx, is the last value.
func (c *Cursor) HeldBelow(ctx context.Context, next moldcast.Seq) iter.Seq2[[]moldcast.Piece, error] {
	return func(yield func([]moldcast.Piece, error) bool) {
		for c.Seq() < next {
			block, err := c.NextBlock()
			block = moldcast.Below(block, next)
			if ctx.Err() != nil {
				err = ctx.Err()
			}
			switch {
			case moldcast.IsHole(err): // The cursor has passed the hole.
			case err == io.EOF:
				return
			case err != nil:
				yield(nil, err)
				return
			case len(block) == 0 || !yield(block, nil):
				return
			}
		}
	}
}

// SampleAt returns stored packets from a sequence on, until they have the given number of messages or the recording ends. It
// skips holes.
func (v *View) SampleAt(from moldcast.Seq, messages int) (sample []moldcast.Piece, _ error) {
	for c := v.Cursor(from); messages > 0; {
		p, err := c.NextHeld()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
		sample = append(sample, p)
		messages -= p.Msgs.Len()
	}
	return sample, nil
}
