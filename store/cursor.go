package store

import (
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Cursor reads the packets of a recording in sequence order. It belongs to one
// goroutine.
type Cursor struct {
	view   *View
	seq    moldcast.Seq
	pieces []moldcast.Piece // read ahead
}

// Cursor begins to read at a sequence. With 0 it begins at the first message
// that was not pruned.
func (v *View) Cursor(from moldcast.Seq) *Cursor {
	if from == 0 {
		from, _ = v.Bounds()
	}
	return &Cursor{view: v, seq: from}
}

// Seq is the sequence at which the next packet or hole begins.
func (c *Cursor) Seq() moldcast.Seq { return c.seq }

// Next returns the next packet, whose messages the caller must not change. For
// each missing, damaged or pruned range it returns a *moldcast.HoleError once,
// and then continues after it. It returns io.EOF until more is stored.
func (c *Cursor) Next() (moldcast.Piece, error) {
	for len(c.pieces) == 0 || c.pieces[0].First > c.seq {
		var err error
		c.pieces, err = c.view.Pieces(c.seq, true)
		switch hole, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole:
			c.seq = hole.Hole.Range.Next
			return moldcast.Piece{}, err
		case err == ErrBelow:
			c.seq, _ = c.view.Bounds()
		case err == ErrBeyond:
			return moldcast.Piece{}, io.EOF
		case err != nil:
			return moldcast.Piece{}, err
		}
	}
	p := record.Clip(c.pieces[0], ledger.Onward(c.seq))
	c.pieces = c.pieces[1:]
	c.seq = p.Range().Next
	return p, nil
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

// SeqAt returns the lowest message at or after from whose time is at or after t. If t is
// not after the earliest message, it returns the first sequence of the recording. If t is
// after the latest message, it returns the head. It never returns less than from.
func (v *View) SeqAt(from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	v.mu.Lock()
	h := &v.holdings
	first := max(h.ledger.First(), from)
	head := max(h.ledger.Head(), from)
	earliest := h.ledger.Bounds.From
	segments := h.segments
	start := head
	if h.recording != nil {
		start = ledger.FirstAbsent(&h.ledger.Synced, first) // The rest may be in no index yet.
	}
	for _, r := range h.runs {
		start = min(start, r.index.FirstAfter(from, t))
	}
	v.mu.Unlock()
	if t <= earliest {
		return first, nil
	}
	for _, s := range segments {
		if s.Messages == 0 || s.Bounds.To < t || s.Bounds.First >= start {
			continue
		}
		if table, err := s.table(); err == nil && table.Fault == nil {
			start = min(start, table.FirstAfter(from, t))
		} else {
			start = s.Bounds.First // The cursor reports the problem.
		}
	}
	return v.Cursor(max(start, from)).skipTo(t, head)
}

// skipTo returns the next message whose time is at or after t, or else head.
func (c *Cursor) skipTo(t moldcast.Stamp, head moldcast.Seq) (moldcast.Seq, error) {
	for {
		p, err := c.Next()
		switch hole, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole && hole.Hole.Reason == moldcast.Damaged:
			return hole.Hole.Range.First, nil // The message may lie in it.
		case isHole:
		case err == io.EOF:
			return head, nil
		case err != nil || p.Time >= t:
			return p.First, err
		}
	}
}
