package inspect

import (
	"context"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file implements `cat --follow`, which prints the messages of recordings while a capture is still writing them.
//
// The lines of several recordings must appear in the order of time, but one recording may be stored a little later than
// another. So the output stays mergeDelay behind the newest message. A gap that the capture still requests holds back its
// own recording, and for a while the others too.
//
// A Cat has one reading for each recording: a cursor, and the filter for its messages. While it follows, r.follower reads that
// cursor, and stops at a gap that may still be filled. m.merge prints the stored packets of some readings up to a time, the
// earliest first, so store.Forever prints all of them. c.missing has the ranges that were reported as holes.

// These durations are numbers of polls of the archive.
const (
	// After a second at a gap, the user gets a note. New recordings are looked for once a second too.
	pollsPerSecond = int(time.Second / store.FollowEvery)

	// mergeDelay is how long a message waits for earlier ones of other recordings. It exceeds a second, so that a recording
	// that has just begun is found in time.
	mergeDelay = pollsPerSecond * 3 / 2

	// gapDelay is how long a gap holds back the other recordings. It exceeds the default of a capture's gap timeout.
	gapDelay = 15 * pollsPerSecond
)

// Follow is like Run, but waits for further messages while a capture records. About once a second it calls more, which may
// Add new recordings, and which reports whether to keep waiting.
func (m *Cat) Follow(ctx context.Context, more func() (continues bool, err error)) error {
	err := m.follow(ctx, more)
	if err == nil {
		_, err = m.printNew(ctx, store.Forever) // Nothing more will come, so no line needs to wait.
	}
	for _, r := range m.readings {
		r.follower = nil // Nobody waits for an open gap any more, so Run reports it as a hole: a range that is missing.
		NoteDoubts(r.view, r.Range, r.Notef)
	}
	if err != nil {
		return m.finish(err)
	}
	return m.Run(ctx)
}

func (m *Cat) follow(ctx context.Context, more func() (bool, error)) error {
	var newest [mergeDelay]moldcast.Stamp // the time of the newest message at each of the last polls
	for poll, continues := 0, true; ; poll++ {
		settled := newest[poll%mergeDelay] // The array is a ring, so this was the newest time mergeDelay polls ago.
		followers, err := m.printNew(ctx, settled)
		hasReachedLimits := len(followers) == 0 && len(m.readings) > 0 // Each recording is read to the end of its range.
		if err != nil || hasReachedLimits {
			return err
		}
		for _, r := range m.readings {
			newest[poll%mergeDelay] = max(newest[poll%mergeDelay], r.view.Activity().LastTime)
		}
		err = store.Await(ctx, followers...) // It pauses for one poll, and then refreshes the recordings.
		if err != nil {
			return err
		}
		if continues && poll%pollsPerSecond != 0 { // more is called once a second, and at the next poll if it has returned false.
			continue
		}
		// more must return false twice in a row. When the sender restarts, one recording ends just before the next appears.
		hasEnded := !continues
		continues, err = more()
		if err != nil || hasEnded && !continues {
			return err
		}
	}
}

// printNew prints the new packets up to the time settled, which all recordings are taken to have reached. It returns the
// followers of the recordings that may still get selected messages.
func (m *Cat) printNew(ctx context.Context, settled moldcast.Stamp) (followers []*store.Follower, _ error) {
	for _, r := range m.readings {
		if r.follower == nil {
			r.follower = store.Follow(r.cursor, store.CaptureEnds) // It waits as long as a process records the session.
		}
		if err := m.printRepaired(ctx, r.input); err != nil {
			return nil, err
		}
	}
	upTo := settled
	if len(m.readings) == 1 && m.readings[0].Channel == "" { // Channel is set only if other channels are followed too.
		upTo = store.Forever // A single recording has no other to wait for.
	}
	if err := m.merge(ctx, upTo, m.readings...); err != nil {
		return nil, err
	}
	// A recording is finished once the time has passed its limit Until, even if it is quiet and has no message that late.
	// The clock bounds that time, because one message with a time in the future would otherwise end all channels.
	passed := min(settled, moldcast.StampOf(time.Now()))
	for _, r := range m.readings {
		r.noteGap()
		isPassed := r.Until != 0 && r.Until <= passed && !r.follower.IsAtGap()
		if !r.isRead() && !isPassed {
			followers = append(followers, r.follower)
		}
	}
	return followers, nil
}

// holdsOthers reports whether r waits for messages that may precede those of the other recordings.
func (r *reading) holdsOthers() bool {
	return r.follower != nil && r.follower.IsAtGap() && r.gapPolls < gapDelay
}

// noteGap counts the polls that r has waited at the same gap, and tells the user after a second.
func (r *reading) noteGap() {
	r.gapPolls++
	if r.cursor.Seq() != r.gap || !r.follower.IsAtGap() {
		r.gap = r.cursor.Seq()
		r.gapPolls = 0
	} else if r.gapPolls == pollsPerSecond {
		r.notef("waiting for message %d, which the capture still requests", r.gap)
	}
}

// printRepaired prints the messages that were stored after their hole was reported.
func (m *Cat) printRepaired(ctx context.Context, c *input) error {
	held := moldcast.SetOf(c.view.Coverage())
	for _, hole := range slices.Clone(c.missing.Ranges()) {
		const isHeld = true
		for part := range held.Parts(hole, isHeld) {
			c.missing.Remove(part)
			c.notef("%v was repaired, and follows out of order", part)
			if err := m.merge(ctx, store.Forever, c.read(part)); err != nil {
				return err
			}
		}
	}
	return nil
}
