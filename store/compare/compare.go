// Package compare finds out whether two recordings hold the same messages. It compares
// them directly, or gives hashes that are equal for equal messages.
package compare

import (
	"cmp"
	"context"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Views compares the common messages of two recordings within r, up to the first
// packet that differs.
func Views(ctx context.Context, x, y *store.View, r moldcast.Range) (total Comparison, err error) {
	for cursor := x.Cursor(r.First); total.Different == 0; {
		p, err := cursor.NextHeld()
		if err == io.EOF || err == nil && p.First >= r.Next {
			break
		}
		var c Comparison
		if err == nil {
			p = record.Clip(p, r)
			c, err = Messages(y, p.First, p.Msgs, true)
		}
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return total, err
		}
		total = Comparison{Same: total.Same + c.Same, Different: c.Different, At: c.At}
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
	var inY moldcast.Set
	for _, r := range y.Coverage() {
		inY.Add(r)
	}
	for _, r := range x.Coverage() {
		for part := range ledger.Parts(&inY, r, true) {
			next = part.Next
		}
	}
	return next
}
