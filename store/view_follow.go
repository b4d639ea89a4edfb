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

// A Follower reads a recording in order while another process writes it, as `tail -f` does. The caller calls NextBlock until
// that returns io.EOF, and then Wait. It belongs to one goroutine.
//
// A capture stores messages in any order, so a gap may be filled a moment later. A plain Cursor would report it as a hole and
// pass it. A Follower waits at the gap until the capture has filled it, has given it up, or has stopped for good.
type Follower struct {
	cursor *Cursor
	until  FollowUntil

	mayGrow    bool // the recording was growing before or after the last refresh
	wasWritten bool // a writer was seen; without one, nobody will fill a gap
	isAtGap    bool // see IsAtGap
}

// Follow returns a Follower that continues at the position of a cursor. The caller must no longer read from that cursor.
func Follow(c *Cursor, until FollowUntil) *Follower {
	return &Follower{cursor: c, until: until, mayGrow: true, wasWritten: c.view.Activity().Writing}
}

// IsAtGap reports whether the last call of NextBlock has stopped at a gap.
func (f *Follower) IsAtGap() bool { return f.isAtGap }

// NextBlock is like Cursor.NextBlock. But at a gap that the capture may still fill, it returns io.EOF and stays there.
func (f *Follower) NextBlock() ([]moldcast.Piece, error) {
	block, err := f.cursor.NextBlock()
	missing, isHole := errors.AsType[*moldcast.HoleError](err)
	f.isAtGap = isHole && f.awaits(missing.Hole)
	if f.isAtGap {
		f.cursor.seq = missing.Hole.Range.First // The cursor has passed the hole, so move it back.
		return nil, io.EOF
	}
	return block, err
}

// awaits reports whether the messages of a hole may still arrive.
func (f *Follower) awaits(hole moldcast.Hole) bool {
	var isUnexplained bool // No writer has given the hole up, and no full disk has caused it.
	f.cursor.view.locked(func(st *viewState) { isUnexplained = st.ledger.IsUnexplained(hole) })
	return isUnexplained && f.mayGrow && f.wasWritten
}

// Wait is Await for one Follower. It returns io.EOF if nothing more can follow.
func (f *Follower) Wait(ctx context.Context) error {
	if !f.mayGrow {
		return io.EOF
	}
	return Await(ctx, f)
}

// Await pauses for FollowEvery, and then refreshes the Views of several Followers together. They must be of one archive.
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

// isGrowing reports whether more messages may follow: a process records the session, still requests missing messages
// (Awaited), or may be restarted.
func (f *Follower) isGrowing() bool {
	info := f.cursor.view.Info()
	mayRestart := info.State == Stopped && f.until == SessionEnds
	return info.State == Live || info.Awaited > 0 || mayRestart
}
