package steady

import (
	"errors"
	"io"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// RecordedSeqAt returns the lowest message at or after from whose recorded time is at or after t. If t is
// not after the earliest message, it returns the first sequence of the recording. If t is
// after the latest message, it returns the head. It never returns less than from.
func RecordedSeqAt(v *store.View, from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	first, head := v.Bounds()
	if t <= v.Activity().FirstTime {
		return max(first, from), nil
	}
	for c := v.Cursor(v.SkipToTimes(from, t, math.MaxInt64)); ; {
		p, err := c.Next()
		switch hole, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole && hole.Hole.Reason == moldcast.Damaged:
			return hole.Hole.Range.First, nil // The message may lie in it.
		case isHole:
		case err == io.EOF:
			return max(head, from), nil
		case err != nil || p.Time >= t:
			return p.First, err
		}
	}
}

// FirstWithin returns the first stored message of r whose recorded time is in [since, before), or 0.
// The times may be in any order. So it shows what a selection by SeqAt has left out.
func FirstWithin(v *store.View, r moldcast.Range, since, before moldcast.Stamp) (moldcast.Seq, error) {
	for {
		r.First = v.SkipToTimes(r.First, since, before)
		if r.First >= r.Next {
			return 0, nil
		}
		c := v.Cursor(r.First)
		block, err := c.NextBlock()
		switch {
		case err == io.EOF:
			return 0, nil
		case err != nil && !isHole(err):
			return 0, err
		}
		for _, p := range moldcast.Below(block, r.Next) {
			if since <= p.Time && p.Time < before {
				return p.First, nil
			}
		}
		r.First = c.Seq()
	}
}
