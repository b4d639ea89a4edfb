package store

import (
	"cmp"
	"context"
	"io"
	"iter"

	"github.com/moldtape/moldtape/moldcast"
)

// HeldBelow yields the results of NextBlock below a sequence, and skips the holes. It ends
// there, or at the head. An error, also that of ctx, is the last value.
func (c *Cursor) HeldBelow(ctx context.Context, next moldcast.Seq) iter.Seq2[[]moldcast.Piece, error] {
	return func(yield func([]moldcast.Piece, error) bool) {
		for c.Seq() < next {
			block, err := c.NextBlock()
			block = moldcast.Below(block, next)
			switch err = cmp.Or(ctx.Err(), err); {
			case moldcast.IsHole(err):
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

// SampleAt returns the first stored packets from a sequence on that have so many messages, or all of them.
func SampleAt(v *View, from moldcast.Seq, messages int) (sample []moldcast.Piece, _ error) {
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
