// Package compare finds out whether two recordings hold the same messages. It compares
// them directly, or gives hashes that are equal for equal messages.
package compare

import (
	"context"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Views compares the common messages of two recordings within r, up to the first
// block that differs.
func Views(ctx context.Context, x, y *store.View, r moldcast.Range) (total Comparison, err error) {
	var framed []byte
	for block, err := range x.Cursor(r.First).HeldBelow(ctx, r.Next) {
		if err != nil {
			return total, err
		}
		framed = appendFramed(framed[:0], block)
		c, err := Messages(y, block[0].First, moldcast.MessagesOf(framed, int(rangeOf(block).Len())), true)
		c.Same += total.Same
		if err != nil || c.Different > 0 {
			return c, err
		}
		total = c
	}
	return total, nil
}

// An Agreement says how far two recordings are known to be one take. A higher value is a
// better match. Above Incomparable, it is one past their highest common message.
type Agreement moldcast.Seq

// The lowest values of an Agreement.
const (
	Different    Agreement = iota // a common message differs
	Incomparable                  // they have no common message that can be read
)

// Window returns the last sequences below next that Agree compares.
func Window(next moldcast.Seq) moldcast.Range {
	const size = 1 << 16
	return moldcast.Range{First: max(next, size+1) - size, Next: next}
}

// Agree compares the last common messages of two recordings. The first ones prove less,
// because two takes may begin alike.
func Agree(ctx context.Context, x, y *store.View) (Agreement, error) {
	// A damaged message cannot be compared. It leaves the coverage, so the window moves down.
	for previous := ledger.MaxSeq; ; {
		next := endOfCommon(x, y)
		if next == 0 || next == previous {
			return Incomparable, nil
		}
		result, err := Views(ctx, x, y, Window(next))
		switch {
		case err != nil || result.Different > 0:
			return Different, err
		case result.Same > 0:
			return Agreement(next), nil
		}
		previous = next
	}
}

// endOfCommon returns one past the highest message that both recordings hold, or 0.
func endOfCommon(x, y *store.View) (next moldcast.Seq) {
	inY := moldcast.SetOf(y.Coverage())
	for _, r := range x.Coverage() {
		for part := range inY.Parts(r, true) {
			next = part.Next
		}
	}
	return next
}
