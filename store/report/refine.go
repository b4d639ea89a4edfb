package report

import (
	"context"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file lets the console zoom into a burst. A Timeline normally comes from the stored counts of each second, so it
// cannot show anything shorter. For a window of a few seconds, Refine reads the messages themselves, and counts them again.
//
// A Timeline divides the period t.window into equal steps. Its series, such as Messages and Repaired, have one count for each.

// Limits of a refined Timeline.
const (
	maxShortWindow = 10 * time.Second
	longestStep    = 100 * time.Millisecond
	shortestStep   = time.Microsecond
)

// IsShort reports whether a Timeline of the window can have steps below a second. w.Steps, the most steps, must be set.
func (w Window) IsShort() bool {
	length := w.To.Sub(w.From)
	return length > 0 && length <= min(maxShortWindow, time.Duration(w.Steps)*longestStep)
}

// Refine divides the window of t, for which IsShort must hold, into steps of 1 µs, 10 µs … or 100 ms. The first step begins
// exactly with the window. Refine counts the messages that an export of the window would have, and fails if they are more
// than maxRead. After an error, the timeline is unchanged.
func (t *Timeline) Refine(ctx context.Context, v *store.View, maxRead uint64) error {
	w := t.window
	seqs, err := span.SeqsOf(v, moldcast.StampOf(w.From), moldcast.StampOf(w.To))
	if err != nil {
		return err
	}
	if seqs.Len() > maxRead {
		return fmt.Errorf("the period has more than %d messages; zoom in", maxRead)
	}
	length := w.To.Sub(w.From)
	step := shortestStep
	for step*time.Duration(w.Steps) < length {
		step *= 10
	}
	fine := *t
	fine.From = w.From.UTC()
	steps := int64((length-1)/step) + 1 // rounded up
	fine.setSteps(steps, step.Seconds())
	fine.Peak = fine.Messages // Below a second, the peak of a step is its count, so both share one slice.
	fine.countMissing()       // The holes are known already, and are only assigned to the new steps.
	// This reads the stored packets of seqs, and skips the holes.
	for pieces, err := range v.Scan(seqs.First).HeldBelow(ctx, seqs.Next) {
		if err != nil {
			return err
		}
		fine.addPieces(pieces)
	}
	*t = fine
	return nil
}

func (t *Timeline) addPieces(pieces []moldcast.Piece) {
	for i := range pieces {
		p := &pieces[i]
		step := t.stepAt(p.Time.Time())
		t.Messages[step] += uint64(p.Msgs.Len())
		if p.Flags&moldcast.Repaired != 0 {
			t.Repaired[step] += uint64(p.Msgs.Len())
		}
	}
}
