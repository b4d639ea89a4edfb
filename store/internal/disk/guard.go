package disk

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/dustin/go-humanize"
)

// ErrDiskFull means that the free space is below a reserve, or that a write has found no room.
var ErrDiskFull = errors.New("the disk is full")

// measureEvery is the most bytes that are written between two measurements of the disk.
const measureEvery = 4 << 20

// A Guard makes a job fail before it takes the free space that a capture needs; see Dir.SpaceBesideCapture. Every write claims
// its bytes first. To save system calls, the guard measures the disk only when the last measurement is used up.
type Guard struct {
	Dir     Dir
	Reserve uint64 // 0 for the default
	Advice  string // for the user, in the error

	allowed atomic.Int64 // bytes until the next measurement
}

// Allow lets the next bytes pass without a measurement. After Allow(0), the next claim measures the disk.
func (g *Guard) Allow(bytes int64) { g.allowed.Store(bytes) }

// Claim returns an error that wraps ErrDiskFull unless so many bytes may be written.
func (g *Guard) Claim(bytes int) error {
	if g.allowed.Add(-int64(bytes)) >= 0 {
		return nil
	}
	space := g.Dir.SpaceBesideCapture(g.Reserve)
	if space == nil {
		return nil // If the free space is unknown, the write decides.
	}
	spare := int64(space.FreeBytes) - int64(space.ReserveBytes) - int64(bytes)
	if spare < 0 {
		return fmt.Errorf("%w: more data in %s would leave less than %s free, which is kept for recording; %s",
			ErrDiskFull, g.Dir.Root, humanize.IBytes(space.ReserveBytes), g.Advice)
	}
	g.Allow(min(spare/2, measureEvery)) // Only half is used up unmeasured, because others write to the disk too.
	return nil
}

// Write claims the space for bytes that are about to be written, as the first writer of an io.MultiWriter does.
func (g *Guard) Write(p []byte) (int, error) {
	if err := g.Claim(len(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}
