package store

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file lets the files of package cache use only the space that no message needs.
// The limits are in the unit of disk.Space.Headroom. Between them nothing is stored or deleted.
const (
	evictBelow = 1
	cacheAbove = 2
)

// An evictor deletes cache files.
type evictor struct {
	mu          sync.Mutex  // held during I/O
	isExhausted atomic.Bool // all are deleted, and the disk has had no room for others since
}

// observe takes a measurement of the disk. While that has room, any process may store files.
func (e *evictor) observe(space *Space) {
	e.isExhausted.CompareAndSwap(true, space.Headroom(0) < cacheAbove)
}

// CheckCacheRoom returns an error that wraps ErrDiskFull unless the disk can spare so many bytes for a cache.
func (a *Archive) CheckCacheRoom(bytes int) error {
	if a.headroom(bytes) < cacheAbove {
		return fmt.Errorf("%w: the free space of %s is kept for messages", ErrDiskFull, a.Dir())
	}
	return nil
}

func (a *Archive) headroom(taken int) float64 {
	space := a.Space()
	if space == nil {
		return math.Inf(1) // If the free space is unknown, the write decides.
	}
	return space.Headroom(taken)
}

// makeRoom deletes cache files if space is short. It searches a disk that stays full only once.
func (d *directory) makeRoom() {
	e := &d.evictor
	e.mu.Lock()
	defer e.mu.Unlock()
	hasRoom := func() bool { return d.archive.headroom(0) >= cacheAbove }
	if !e.isExhausted.Load() && d.archive.headroom(0) < evictBelow {
		e.isExhausted.Store(d.disk.RemoveCaches(hasRoom))
	}
}

// beforeCaches runs a write. If that finds the disk full, it deletes all cache files and tries again.
// It cannot measure how many must go, because the free space does not show a quota.
func (d *directory) beforeCaches(write func() error) error {
	if err := write(); !disk.IsFull(err) {
		return err
	}
	d.disk.RemoveCaches(func() bool { return false })
	return write()
}

// RoomNeeded deletes cache files if space is short, and returns how many bytes must still be freed
// so that a capture can go on storing and sealing.
func (a *Archive) RoomNeeded() uint64 {
	a.local.makeRoom()
	space := a.Space()
	if space == nil {
		return 0
	}
	return space.Shortfall()
}
