package backup

import (
	"fmt"
	"io"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// measureEvery is the most bytes that are written between two measurements of the disk.
const measureEvery = 4 << 20

// A spaceGuard makes a copy fail before it fills its disk. A running capture may share that disk, and would lose messages.
// Each disk has a reserve of free space, and every write claims its bytes first. To save system calls, the guard measures the
// free space only when the last measurement is used up.
type spaceGuard struct {
	dir     disk.Dir
	reserve uint64 // 0 for the default
	advice  string // for the user, in the error
	allowed int64  // bytes until the next measurement
}

// newSpaceGuard returns the guard for a copy of from in to. If both are on one disk, it leaves twice the reserve. A capture stops at
// its reserve, and must be able to go on until the failed backup has given its space back.
func newSpaceGuard(from, to disk.Dir, minFree int64) *spaceGuard {
	r := &spaceGuard{dir: to, advice: "make room there, or name a larger disk"}
	if space := from.Space(uint64(minFree)); space != nil && to.SharesDisk(from) {
		r.reserve = 2 * space.ReserveBytes
		r.advice = "that is the disk of the archive, so check that the other disk is mounted"
	}
	return r
}

// claim returns an error that wraps store.ErrDiskFull unless so many bytes may be written.
func (r *spaceGuard) claim(bytes int) error {
	r.allowed -= int64(bytes)
	if r.allowed >= 0 {
		return nil
	}
	space := r.dir.Space(r.reserve)
	if space == nil {
		return nil // If the free space is unknown, the write decides.
	}
	spare := int64(space.FreeBytes) - int64(space.ReserveBytes) - int64(bytes)
	if spare < 0 {
		return fmt.Errorf("%w: the copy in %s would leave less than %s free; %s", store.ErrDiskFull, r.dir.Root, humanize.IBytes(space.ReserveBytes), r.advice)
	}
	r.allowed = min(spare/2, measureEvery) // Only half is used up unmeasured, because others write to the disk too.
	return nil
}

// claimAfresh is claim with a new measurement. Use it after writes that the guard has not counted, such as those of a repair.
func (r *spaceGuard) claimAfresh(bytes int) error {
	r.allowed = 0
	return r.claim(bytes)
}

// Write claims the space for bytes that are about to be written.
func (r *spaceGuard) Write(p []byte) (int, error) {
	if err := r.claim(len(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// limit returns the content of a new file, which fails at the reserve.
func (r *spaceGuard) limit(content io.Reader) io.Reader {
	r.allowed = 0 // Each file begins with a measurement, because small files take more space than their bytes.
	return io.TeeReader(content, r)
}
