package inspect

import (
	"context"
	"math"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// This file prepares the filter by symbol. Most messages do not name their symbol. They have a key, such as the stock
// locate of ITCH, which a directory message has assigned, or they name only an earlier order. So before a range can be
// filtered, the selector, which is the filter, must learn from messages outside of it.

// keepFitting returns those of the user's types or symbols that this feed can have, since the others may be meant for
// another channel. If none fits, it returns all of them, so that the caller gets the selector's error. try fails for a name
// that the feed cannot have.
func (c *input) keepFitting(names []string, try func(one []string) (*fields.Selector, error)) []string {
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

// learnKeys first reads until the keys of all selected symbols are known, which is usually within the directory in the
// first block. If the protocol also needs the earlier orders, it then reads all messages below historyEnd.
func (c *input) learnKeys(ctx context.Context, historyEnd moldcast.Seq) error {
	lacksKeys := func() bool { return len(c.selector.Keyless()) > 0 } // Keyless lists the symbols whose key is unknown.
	if err := c.learnWhile(ctx, lacksKeys, math.MaxUint64); err != nil {
		return err
	}
	if names := c.selector.Keyless(); len(names) > 0 {
		c.remarkf("no stored message gives the %s of %s, so messages that have only this code cannot be found",
			c.protocol.KeyName, strings.Join(names, ", "))
	}
	return c.learnWhile(ctx, c.selector.NeedsHistory, historyEnd)
}

// learnWhile shows the selector the messages from the beginning of the recording, while isNeeded is true and up to limit.
func (c *input) learnWhile(ctx context.Context, isNeeded func() bool, limit moldcast.Seq) error {
	for cursor := c.view.Scan(0); isNeeded() && cursor.Seq() < limit && ctx.Err() == nil; {
		p, err := cursor.NextHeld() // It skips missing messages.
		if err != nil {
			return unlessEOF(err)
		}
		c.learn(p, limit)
	}
	return ctx.Err()
}

// learn shows the selector the messages of p that are below limit, without selecting them.
func (c *input) learn(p moldcast.Piece, limit moldcast.Seq) {
	for range p.Range().Intersect(moldcast.Range{Next: limit}).Len() {
		c.selector.Learn(p.Msgs.Next())
	}
}
