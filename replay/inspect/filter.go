package inspect

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// A UsageError means that the symbols or types do not fit the recording.
type UsageError struct{ error }

// ErrUsage matches each UsageError.
var ErrUsage = errors.New("the symbols or types do not fit")

// Is implements errors.Is.
func (UsageError) Is(target error) bool { return target == ErrUsage }

// fitting returns the types or symbols that the feed can have. If that is none, it returns all, which gives an error.
func (c *cat) fitting(names []string, try func(one []string) (*fields.Selector, error)) []string {
	fit := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, err := try([]string{name})
		return err != nil
	})
	if len(fit) == 0 || len(fit) == len(names) {
		return names
	}
	c.remarkf("of %s, its feed has only %s", strings.Join(names, ","), strings.Join(fit, ","))
	return fit
}

// learnKeys reads the messages outside of the range that say what its keys stand for.
// Usually the directory in the first block gives the keys of all selected symbols.
// The history that some protocols need is read up to a sequence.
func (c *cat) learnKeys(ctx context.Context, history moldcast.Seq) error {
	isKeyless := func() bool { return len(c.selector.Keyless()) > 0 }
	if err := c.learnWhile(ctx, isKeyless, math.MaxUint64); err != nil {
		return err
	}
	if names := c.selector.Keyless(); len(names) > 0 {
		c.remarkf("no stored message gives the %s of %s, so messages that have only this code cannot be found",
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
