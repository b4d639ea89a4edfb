package journal

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// Errors of Gate.Admit.
var (
	ErrBusy     = errors.New("the disk is too slow: the write buffer is full")
	ErrDiskFull = disk.ErrDiskFull
	ErrClosed   = errors.New("the archive or recording is closed")
)

// A Gate decides whether a recording may accept another packet. Packets wait in memory until the writer has appended them to
// the journal, so a slow disk would let that memory grow without bound. The Gate counts those bytes, and refuses packets
//
//   - while the bytes exceed a limit, with ErrBusy;
//   - between Refuse(err) and Refuse(nil), such as while the disk is full;
//   - for good after Fail.
//
// A capture must never wait for the disk, so it gets the error and records the loss. An import waits for room instead. A Gate
// is safe for concurrent use, and Admit takes no lock unless it waits.
type Gate struct {
	limit atomic.Int64
	waits bool // Admit waits for room instead of returning ErrBusy
	clock func() time.Time

	waiting atomic.Int64           // bytes that are appended and not written
	refusal background.LastFailure // the error of Refuse or Fail; nil while packets are accepted
	failed  chan struct{}          // closed by Fail

	mu       sync.Mutex
	room     sync.Cond // waiting has fallen, or refusal has changed
	finalErr error     // set once, by Fail
}

// NewGate admits up to limit bytes. With waits set, Admit waits instead of returning ErrBusy.
func NewGate(limit int64, waits bool, clock func() time.Time) *Gate {
	g := &Gate{waits: waits, clock: clock, failed: make(chan struct{})}
	g.room.L = &g.mu
	g.SetLimit(limit)
	return g
}

// SetLimit replaces the limit. A call of Admit that waits notices it after the next write.
func (g *Gate) SetLimit(limit int64) { g.limit.Store(limit) }

// Admit returns nil if more may be appended, and else ErrBusy or the refusal.
func (g *Gate) Admit() error {
	if g.mustWait() {
		if !g.waits {
			return ErrBusy
		}
		g.mu.Lock()
		for g.mustWait() {
			g.room.Wait()
		}
		g.mu.Unlock()
	}
	if f := g.refusal.Load(); f != nil {
		return f.Err
	}
	return nil
}

// mustWait reports whether the buffer is full. A refusal ends the wait, so that Admit can return it.
func (g *Gate) mustWait() bool { return g.waiting.Load() >= g.limit.Load() && g.refusal.Load() == nil }

// Add counts bytes that were appended, and returns how many wait now.
func (g *Gate) Add(size int64) int64 { return g.waiting.Add(size) }

// Written counts bytes that no longer wait.
func (g *Gate) Written(size int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting.Add(-size)
	g.room.Broadcast()
}

// Waiting returns the bytes that are appended and not written.
func (g *Gate) Waiting() int64 { return g.waiting.Load() }

// Refusal says why nothing is accepted, or returns nil.
func (g *Gate) Refusal() *background.Failure { return g.refusal.Load() }

// Refuse makes Admit return err. Nil ends that. After Fail it does nothing.
func (g *Gate) Refuse(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.finalErr == nil {
		g.refusal.Set(err, g.clock())
		g.room.Broadcast()
	}
}

// Fail makes Admit return err for good. Only the first call counts.
func (g *Gate) Fail(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.finalErr == nil {
		g.finalErr = err
		g.refusal.Set(err, g.clock())
		g.room.Broadcast()
		close(g.failed)
	}
}

// Failed is closed by Fail.
func (g *Gate) Failed() <-chan struct{} { return g.failed }

// Err returns the error of Fail, or nil. It takes no lock.
func (g *Gate) Err() error {
	select {
	case <-g.failed:
		return g.finalErr
	default:
		return nil
	}
}
