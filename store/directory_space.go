package store

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file measures the free space of a directory, and makes sure that cache files (package cache) use only space that no
// message needs. They can be computed again, so they are deleted before a capture has to refuse a message.
//
// A directory is an archive on a file system. Its reserve is Options.MinFree, the space that must stay free; d.tuned has the
// current value. Each check leaves the free bytes that it has measured in d.free.

// These limits apply to the headroom: the free space above the reserve and its margin, in multiples of the default reserve (at
// most 1 GiB). Cache files are deleted below the first limit, and may be stored above the second. Between the two nothing is
// stored or deleted, so the same files are not computed and deleted in turn.
const (
	evictBelow = 1
	cacheAbove = 2
)

// An evictor has the state of directory.makeRoom, which deletes cache files. It remembers that none are left, so that a disk
// that stays full is not searched again and again.
type evictor struct {
	mu          sync.Mutex  // held during I/O
	isExhausted atomic.Bool // all are deleted, and the disk has had no room for others since
}

// observe takes a measurement of the disk. If the disk has room again, any process may store new cache files, so the next
// shortage needs a new search.
func (e *evictor) observe(space *Space) {
	isStillShort := space.Headroom(0) < cacheAbove
	e.isExhausted.CompareAndSwap(true, isStillShort) // This can only clear the flag.
}

// headroom returns the headroom that remains after some more bytes are taken. space is nil if the measurement has failed.
func headroom(space *Space, taken int) float64 {
	if space == nil {
		return math.Inf(1) // If the free space is unknown, the write decides.
	}
	return space.Headroom(taken)
}

// space measures the disk. It returns nil if that fails. Only a capture may use all the space above its own reserve.
func (d *directory) space() *Space {
	if d.withdraw.Load() != nil {
		return d.disk.Space(d.reserve())
	}
	return d.disk.SpaceBesideCapture(d.reserve())
}

func (d *directory) reserve() uint64 { return uint64(d.tuned.Load().MinFree) }

// announce makes this process a capture, to which all others leave its present reserve.
func (d *directory) announce() { d.replaceAnnouncement(new(d.disk.Announce(d.reserve()))) }

func (d *directory) replaceAnnouncement(withdraw *func()) {
	if old := d.withdraw.Swap(withdraw); old != nil {
		(*old)()
	}
}

// checkFree returns an error that wraps ErrDiskFull if the free space is below
// Options.MinFree. With margin it requires a quarter more. It deletes cache files before it fails.
func (d *directory) checkFree(margin bool) error {
	if err := d.measureFree(margin); err == nil {
		return nil
	}
	d.makeRoom()
	return d.measureFree(margin)
}

// measureFree is checkFree without the deletion of cache files.
func (d *directory) measureFree(margin bool) error {
	space := d.space()
	if space == nil {
		return nil // If the free space is unknown, the write decides.
	}
	d.free.Store(int64(space.FreeBytes))
	d.spare.Store(int64(space.FreeBytes) - int64(space.ReserveBytes))
	d.evictor.observe(space)
	if lack := space.Lack(margin); lack != "" {
		return fmt.Errorf("%w: %s %s", ErrDiskFull, d.Name(), lack)
	}
	return nil
}

// checkSealRoom fails if a seal of so many bytes could take the reserve of another process's capture. The reserve of this
// archive itself is meant for its seals.
func (d *directory) checkSealRoom(bytes int64) error {
	own, all := d.disk.Space(d.reserve()), d.space()
	if own == nil || all == nil || all.ReserveBytes <= own.ReserveBytes || all.FreeBytes >= all.ReserveBytes+uint64(bytes) {
		return nil
	}
	return fmt.Errorf("%w: a seal in %s would take the free space that a running capture needs", ErrDiskFull, d.Name())
}

// makeRoom deletes cache files if space is short. It searches a disk that stays full only once.
func (d *directory) makeRoom() {
	e := &d.evictor
	e.mu.Lock()
	defer e.mu.Unlock()
	hasRoom := func() bool { return headroom(d.space(), 0) >= cacheAbove }
	if !e.isExhausted.Load() && headroom(d.space(), 0) < evictBelow {
		noneLeft := d.disk.RemoveCaches(hasRoom)
		e.isExhausted.Store(noneLeft)
	}
}

// writeEvictingCaches runs a write. If that finds the disk full, it deletes all cache files and tries again.
// It cannot measure how many must go, because the free space does not show a quota.
func (d *directory) writeEvictingCaches(write func() error) error {
	if err := write(); !disk.IsFull(err) {
		return err
	}
	neverEnough := func() bool { return false }
	d.disk.RemoveCaches(neverEnough)
	return write()
}
