package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// Messages have the first claim to the disk, because a lost packet cannot be computed again. These methods let other jobs ask
// whether there is room for their files, and tell retention how much it must free. directory_space.go measures the disk.

// Space measures the disk. It returns nil if that fails, or if the archive is a bucket.
func (a *Archive) Space() *Space {
	if a.local == nil {
		return nil
	}
	return a.local.disk.Space(a.local.reserve())
}

// SpaceOf measures the disk for a new archive in a folder, with Options.MinFree. It returns nil if that fails.
func SpaceOf(dir string, minFree int64) *Space {
	return disk.Dir{FS: vfs.Default, Root: dir}.SpaceBesideCapture(uint64(minFree))
}

// CheckRoom returns an error that wraps ErrDiskFull unless the disk has room for files
// that can wait. It leaves the last free space to the capture.
func (a *Archive) CheckRoom() error {
	if a.local == nil {
		return nil
	}
	const withMargin = true // That is a quarter more than the capture needs.
	return a.local.checkFree(withMargin)
}

// CheckCacheRoom returns an error that wraps ErrDiskFull unless the disk can spare so many bytes for a cache.
func (a *Archive) CheckCacheRoom(bytes int) error {
	// The headroom is the free space that would remain above the reserve. Caches need at least cacheAbove of it.
	if a.local != nil && headroom(a.local.space(), bytes) < cacheAbove {
		return fmt.Errorf("%w: the free space of %s is kept for messages", ErrDiskFull, a.Dir())
	}
	return nil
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
