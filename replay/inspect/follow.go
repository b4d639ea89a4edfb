package inspect

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// These count polls.
const (
	// patience is how long a gap holds back a recording before it gets a note. New recordings are looked for as often.
	patience = int(time.Second / store.FollowEvery)

	// mergeDelay is how long a message waits for earlier ones of other recordings.
	// It exceeds patience, so that a new take is found in time.
	mergeDelay = patience * 3 / 2

	// gapDelay is how long a gap holds back the other recordings. It exceeds the default of a capture's gap timeout.
	gapDelay = 15 * patience
)

func unlessEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}

// Follow is Run, but it waits for more messages while a process records. From time to time it calls
// more, which may Add new recordings. That reports whether the waiting continues.
func (m *Cat) Follow(ctx context.Context, more func() (continues bool, err error)) error {
	err := m.follow(ctx, more)
	if err == nil {
		_, err = m.printNew(ctx, store.Forever)
	}
	for _, r := range m.readings {
		r.follower = nil // Open gaps are holes now.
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
		settled := newest[poll%mergeDelay]
		followers, err := m.printNew(ctx, settled)
		hasReachedLimits := len(followers) == 0 && len(m.readings) > 0
		if err != nil || hasReachedLimits {
			return err
		}
		for _, r := range m.readings {
			newest[poll%mergeDelay] = max(newest[poll%mergeDelay], r.view.Activity().LastTime)
		}
		err = store.Await(ctx, followers...)
		if err != nil {
			return err
		}
		if continues && poll%patience != 0 {
			continue
		}
		hasEnded := !continues // A second look must confirm that, because a reset ends one take just before the next one shows.
		continues, err = more()
		if err != nil || hasEnded && !continues {
			return err
		}
	}
}

// printNew prints the packets up to a time that all recordings have reached. It returns the followers that are still needed.
func (m *Cat) printNew(ctx context.Context, settled moldcast.Stamp) (followers []*store.Follower, _ error) {
	for _, r := range m.readings {
		if r.follower == nil {
			r.follower = store.Follow(r.cursor, store.CaptureEnds)
		}
		if err := m.printRepaired(ctx, r.cat); err != nil {
			return nil, err
		}
	}
	upTo := settled
	if len(m.readings) == 1 && m.readings[0].Channel == "" {
		upTo = store.Forever
	}
	if err := m.merge(ctx, upTo, m.readings...); err != nil {
		return nil, err
	}
	passed := min(settled, moldcast.StampOf(time.Now())) // One wrong time must not end all channels.
	for _, r := range m.readings {
		r.noteGap()
		isPassed := r.Until != 0 && r.Until <= passed && !r.follower.IsAtGap() // A quiet channel must not hold up the end.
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

func (r *reading) noteGap() {
	r.gapPolls++
	if r.cursor.Seq() != r.gap || !r.follower.IsAtGap() {
		r.gap = r.cursor.Seq()
		r.gapPolls = 0
	} else if r.gapPolls == patience {
		r.notef("waiting for message %d, which the capture still requests", r.gap)
	}
}

// printRepaired prints the messages that were stored after their hole was reported.
func (m *Cat) printRepaired(ctx context.Context, c *cat) error {
	held := moldcast.SetOf(c.view.Coverage())
	for _, hole := range slices.Clone(c.missing.Ranges()) {
		for part := range held.Parts(hole, true) {
			c.missing.Remove(part)
			c.notef("%v was repaired, and follows out of order", part)
			if err := m.merge(ctx, store.Forever, c.read(part)); err != nil {
				return err
			}
		}
	}
	return nil
}
