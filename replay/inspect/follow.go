package inspect

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// patience is the number of polls after which a gap that holds back the output gets a note.
const patience = int(time.Second / store.FollowEvery)

// AwaitMessage waits until a recording has a message, or no process records it.
func AwaitMessage(ctx context.Context, v *store.View) error {
	f := store.Follow(v.Cursor(0), store.CaptureEnds)
	for v.Info().Messages == 0 {
		if err := f.Wait(ctx); err != nil {
			return unlessEOF(err)
		}
	}
	return nil
}

func unlessEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}

// follow prints until the range or the recording ends.
func (c *cat) follow(ctx context.Context) error {
	f := store.Follow(c.view.Scan(c.Range.First), store.CaptureEnds)
	idlePolls := 0
	for {
		if err := c.printRepaired(ctx); err != nil {
			return err
		}
		before := f.Seq()
		if err := c.print(ctx, f, c.Range); err != nil || f.Seq() >= c.Range.Next {
			return err
		}
		idlePolls++
		if f.Seq() > before || !f.IsAtGap() {
			idlePolls = 0
		} else if idlePolls == patience {
			c.notef("waiting for message %d, which the capture still requests", f.Seq())
		}
		if err := f.Wait(ctx); err != nil {
			return unlessEOF(err)
		}
	}
}

// printRepaired prints the messages that were stored after their hole was reported.
func (c *cat) printRepaired(ctx context.Context) error {
	held := moldcast.SetOf(c.view.Coverage())
	for _, hole := range slices.Clone(c.missing.Ranges()) {
		for part := range held.Parts(hole, true) {
			c.missing.Remove(part)
			c.notef("%v was repaired, and follows out of order", part)
			if err := c.print(ctx, c.view.Scan(part.First), part); err != nil {
				return err
			}
		}
	}
	return nil
}
