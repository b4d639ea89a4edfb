// Package compare finds out whether two recordings hold the same messages. It answers that in four ways:
//
//   - [Messages] and [Views] compare messages with stored ones, up to a difference.
//   - [Takes] and [Agree] decide from samples whether two recordings are the same take, which lasts until the sender restarts.
//   - [Pairs] and [Diff] report every difference between two sites, for `moldtape diff`.
//   - [Hashes] and [DigestOf] give hashes that are equal for equal messages in any archive.
package compare

import (
	"context"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Views compares the common messages of two recordings within r, up to the first
// block that differs.
func Views(ctx context.Context, x, y *store.View, r moldcast.Range) (total Comparison, err error) {
	errDiffers := errors.New("a block differs") // only ends the reading
	err = readBlocks(ctx, x, []moldcast.Range{r}, func(block moldcast.Piece) error {
		c, err := Messages(y, block.First, block.Msgs, mayReadDisk)
		// All earlier blocks were equal, so only their count is carried over.
		c.Same += total.Same
		total = c
		if err == nil && c.Different > 0 {
			return errDiffers
		}
		return err
	})
	if err == errDiffers {
		return total, nil
	}
	return total, err
}
