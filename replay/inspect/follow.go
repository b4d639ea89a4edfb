package inspect

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/store"
)

// patience is the number of polls after which a gap that holds back the output gets a note.
const patience = 10

// AwaitMessage waits until a recording has a message, or no process records it.
func AwaitMessage(ctx context.Context, v *store.View) error {
	for v.Info().Messages == 0 && isGrowing(v) {
		if err := poll(ctx, v); err != nil {
			return err
		}
	}
	return v.Refresh()
}

func isGrowing(v *store.View) bool {
	info := v.Info()
	return info.State == store.Live || info.Awaited > 0
}

func poll(ctx context.Context, v *store.View) error {
	if err := mcast.Sleep(ctx, pollEvery); err != nil {
		return err
	}
	return v.Refresh()
}

// follow prints until the range or the recording ends.
func (c *cat) follow(ctx context.Context) error {
	rest := c.Range
	idlePolls := 0
	for growing := true; ; {
		if err := c.printRepaired(ctx); err != nil {
			return err
		}
		next, err := c.print(ctx, rest)
		if err != nil || next >= c.Range.Next {
			return err
		}
		if !growing && !isGrowing(c.view) {
			return nil
		}
		idlePolls++
		if next > rest.First || c.firstAwaited(rest) > next {
			idlePolls = 0
		} else if idlePolls == patience {
			c.notef("waiting for message %d, which the capture still requests", next)
		}
		rest.First = next
		// One more poll follows the end, because the capture may have written after the last scan.
		growing = isGrowing(c.view)
		if err := poll(ctx, c.view); err != nil {
			return err
		}
	}
}

// firstAwaited returns the first message of r that Follow must wait for, or else r.Next.
func (c *cat) firstAwaited(r moldcast.Range) moldcast.Seq {
	for _, h := range c.view.Holes() {
		if gap := h.Range.Intersect(r); c.Follow && h.Awaited && !gap.Empty() {
			return gap.First
		}
	}
	return r.Next
}

// printRepaired prints the messages that were stored after their hole was reported.
func (c *cat) printRepaired(ctx context.Context) error {
	var held moldcast.Set
	for _, r := range c.view.Coverage() {
		held.Add(r)
	}
	for _, hole := range slices.Clone(c.missing.Ranges()) {
		for !hole.Empty() {
			part, isHeld := held.Cut(hole)
			hole.First = part.Next
			if !isHeld {
				continue
			}
			c.missing.Remove(part)
			c.notef("%v was repaired, and follows out of order", part)
			if _, err := c.print(ctx, part); err != nil {
				return err
			}
		}
	}
	return nil
}
