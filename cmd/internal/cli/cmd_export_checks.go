package cli

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// A file outlives the notes on stderr, and would look better than its source. So without --allow-holes, an export writes nothing
// that is in doubt. This file has the checks that come before the writing. Package export finds the holes while it reads.

// checkDoubts fails if some messages of a span are in doubt.
func (c *exportCommand) checkDoubts(s span.Span, seqs moldcast.Range) error {
	if c.AllowHoles {
		return nil
	}
	return inspect.CheckDoubts(s.View, seqs)
}

// checkDoubtsOfBooks is checkDoubts for a table whose range ends at a time, or 0. Its books rest on all earlier messages.
func (c *exportCommand) checkDoubtsOfBooks(ctx context.Context, s span.Span, rec *books.Recording, to moldcast.Stamp) error {
	applied := moldcast.Range{First: s.Extent.First, Next: s.Seqs.Next}
	if err := c.checkDoubts(s, applied); err == nil || to == 0 {
		return err
	}
	after, err := rec.FirstWithin(ctx, s.Seqs, to, math.MaxInt64)
	if err != nil {
		return err
	}
	if after != 0 {
		applied.Next = after
	}
	return c.checkDoubts(s, applied)
}

// checkDays fails if a channel is absent on a named date, or if no packet covers a part of the selected hours. No hole shows
// such a loss. With --allow-holes, it only prints a note.
func (c *exportCommand) checkDays(ctx context.Context, names []string, spans []span.Span) error {
	if c.FromSeq != 0 || c.ToSeq != 0 { // The user wants these numbers, and not the date.
		return nil
	}
	if c.errWeekdays != nil && !c.AllowHoles {
		return fmt.Errorf("%w; --allow-holes writes what there is", c.errWeekdays)
	}
	days, err := verify.Days(ctx, spans[0].View.Archive(), c.zone.Now(), names)
	for _, d := range days {
		ofDate := slices.DeleteFunc(slices.Clone(spans), func(s span.Span) bool { return s.Day.Date != d.Date })
		if len(ofDate) == 0 { // No channel has a recording on this date of a range, so all of it counts.
			ofDate = []span.Span{{}}
		}
		isUnproved := slices.ContainsFunc(ofDate, func(s span.Span) bool { return d.MayLack(s.From, s.To) })
		if isUnproved && !c.AllowHoles {
			return fmt.Errorf("%s; `moldtape repair` may fill that, and --allow-holes writes what there is", explain.DayLine(d, c.zone.Location))
		}
		if c.AllowHoles && d.Verdict.IsWorseThan(store.Intact) || c.Partition && d.IsStoredTwice {
			c.notef("note: %s; export it again after a repair", explain.DayLine(d, c.zone.Location))
		}
	}
	return err
}
