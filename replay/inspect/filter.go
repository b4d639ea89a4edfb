package inspect

import (
	"context"
	"math"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// A UsageError means that the symbols or types do not fit the recording.
type UsageError struct{ error }

// learnKeys reads the messages outside of the range that say what its keys stand for.
// Usually the directory in the first block gives the keys of all selected symbols.
// The history that some protocols need is read up to a sequence.
func (c *cat) learnKeys(ctx context.Context, history moldcast.Seq) error {
	isKeyless := func() bool { return len(c.selector.Keyless()) > 0 }
	if err := c.learnWhile(ctx, isKeyless, math.MaxUint64); err != nil {
		return err
	}
	if names := c.selector.Keyless(); len(names) > 0 {
		c.notef("no stored message gives the %s of %s, so messages that have only this code cannot be found",
			c.protocol.KeyName, strings.Join(names, ", "))
	}
	return c.learnWhile(ctx, c.selector.NeedsHistory, history)
}

// learnWhile reads from the beginning of the recording, but not beyond limit.
func (c *cat) learnWhile(ctx context.Context, isNeeded func() bool, limit moldcast.Seq) error {
	for cursor := c.view.Scan(0); isNeeded() && cursor.Seq() < limit && ctx.Err() == nil; {
		p, err := cursor.NextHeld()
		if err != nil {
			return unlessEOF(err)
		}
		c.learn(p, limit)
	}
	return ctx.Err()
}

func (c *cat) learn(p moldcast.Piece, limit moldcast.Seq) {
	for range p.Range().Intersect(moldcast.Range{Next: limit}).Len() {
		c.selector.Learn(p.Msgs.Next())
	}
}
