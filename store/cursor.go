package store

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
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
		c.pieces, err = c.view.pieces(c.seq, true)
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
	p := clip(c.pieces[0], onward(c.seq))
	c.pieces, c.seq = c.pieces[1:], p.Range().Next
	return p, nil
}

// nextHeld is Next without the errors for holes.
func (c *Cursor) nextHeld() (moldcast.Piece, error) {
	for {
		p, err := c.Next()
		if _, isHole := errors.AsType[*moldcast.HoleError](err); !isHole {
			return p, err
		}
	}
}

// SeqAt returns the lowest message whose time is at or after t. If t is not
// after the earliest message, it returns the first sequence of the recording.
// If t is after the latest message, it returns the head.
func (v *View) SeqAt(t moldcast.Stamp) (moldcast.Seq, error) { return v.SeqAtFrom(0, t) }

// SeqAtFrom is SeqAt for the messages at or after from. It never returns less than from.
func (v *View) SeqAtFrom(from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	v.mu.Lock()
	l, stored := &v.ledger, v.files
	first, head, earliest := max(l.first(), from), max(l.head(), from), l.bounds.From
	start := head
	if v.recording != nil {
		start = firstAbsent(&l.synced, first) // The rest may be in no index yet.
	}
	for _, r := range stored.runs {
		start = min(start, r.firstAfter(from, t))
	}
	v.mu.Unlock()
	if t <= earliest {
		return first, nil
	}
	for _, s := range stored.segments {
		if s.Messages == 0 || s.Bounds.To < t || s.Bounds.First >= start {
			continue
		}
		if table, err := s.table(); err == nil && table.fault == nil {
			start = min(start, table.firstAfter(from, t))
		} else {
			start = s.Bounds.First // The cursor reports the problem.
		}
	}
	for c := v.Cursor(max(start, from)); ; {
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

// Root returns a SHA-256 for each range that is held within r. It covers the
// sequence (64 bits), length (16 bits) and payload of each message, big-endian.
// So it is equal for any two archives with the same messages.
func (v *View) Root(ctx context.Context, r moldcast.Range) (hashes []RangeHash, err error) {
	h := sha256.New()
	var hashed moldcast.Range
	var buf []byte
	for c := v.Cursor(r.First); ; {
		p, err := c.nextHeld()
		if err = cmp.Or(ctx.Err(), err); err != nil && err != io.EOF {
			return nil, err
		}
		done := err == io.EOF || p.First >= r.Next
		if done || p.First != hashed.Next {
			if !hashed.Empty() {
				hashes = append(hashes, RangeHash{hashed, [sha256.Size]byte(h.Sum(nil))})
			}
			if done {
				return hashes, nil
			}
			h.Reset()
			hashed = moldcast.Range{First: p.First, Next: p.First}
		}
		buf = buf[:0]
		for msgs := clip(p, r).Msgs; msgs.Len() > 0; hashed.Next++ {
			buf = moldcast.AppendMessage(be.AppendUint64(buf, uint64(hashed.Next)), msgs.Next())
		}
		h.Write(buf)
	}
}
