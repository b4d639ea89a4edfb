package store

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// FollowEvery is how often a Follower looks for new messages.
const FollowEvery = 50 * time.Millisecond

// FollowUntil says when a Follower stops waiting.
type FollowUntil int

const (
	// CaptureEnds stops when the session has ended, or no process records it.
	CaptureEnds FollowUntil = iota

	// SessionEnds also waits while no process records it, so it outlasts a restart of the capture.
	SessionEnds
)

// A Follower reads a recording in order while another process writes it. The caller calls
// NextBlock until that returns io.EOF, and then Wait. It belongs to one goroutine.
type Follower struct {
	cursor *Cursor
	until  FollowUntil

	mayGrow    bool
	wasWritten bool // A gap of a recording that this Follower has never seen written is a hole.
	isAtGap    bool
}

// Follow takes over a cursor.
func Follow(c *Cursor, until FollowUntil) *Follower {
	return &Follower{cursor: c, until: until, mayGrow: true, wasWritten: c.view.Activity().Writing}
}

// IsAtGap reports whether the last call of NextBlock has stopped at a gap.
func (f *Follower) IsAtGap() bool { return f.isAtGap }

// NextBlock is that of the Cursor. But at a gap that the capture may still repair, it
// returns io.EOF and stays there.
func (f *Follower) NextBlock() ([]moldcast.Piece, error) {
	block, err := f.cursor.NextBlock()
	missing, isHole := errors.AsType[*moldcast.HoleError](err)
	f.isAtGap = isHole && f.awaits(missing.Hole)
	if f.isAtGap {
		f.cursor.seq = missing.Hole.Range.First
		return nil, io.EOF
	}
	return block, err
}

func (f *Follower) awaits(hole moldcast.Hole) bool {
	var isUnexplained bool
	f.cursor.view.locked(func(h *viewState) { isUnexplained = h.ledger.IsUnexplained(hole) })
	return isUnexplained && f.mayGrow && f.wasWritten
}

// Wait is Await for one Follower. It returns io.EOF if nothing more can follow.
func (f *Follower) Wait(ctx context.Context) error {
	if !f.mayGrow {
		return io.EOF
	}
	return Await(ctx, f)
}

// Await pauses, and refreshes the Views, which must be of one archive.
func Await(ctx context.Context, followers ...*Follower) (err error) {
	var views []*View
	for _, f := range followers {
		f.mayGrow = f.isGrowing() // One more refresh follows the end, because the capture may have written after the last scan.
		views = append(views, f.cursor.view)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(FollowEvery):
	}
	if len(views) > 0 {
		err = views[0].env.owner.refresh(views...)
	}
	for _, f := range followers {
		f.mayGrow = f.mayGrow || f.isGrowing()
		f.wasWritten = f.wasWritten || f.cursor.view.Activity().Writing
	}
	return err
}

func (f *Follower) isGrowing() bool {
	info := f.cursor.view.Info()
	mayRestart := info.State == Stopped && f.until == SessionEnds
	return info.State == Live || info.Awaited > 0 || mayRestart
}
