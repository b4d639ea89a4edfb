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

// A room keeps the copy out of the reserve of its disk.
type room struct {
	dir     disk.Dir
	reserve uint64 // 0 for the default
	advice  string
	allowed int64 // bytes until the next measurement
}

// newRoom leaves twice its reserve to an original on the same disk. A capture stops at its
// reserve, and must be able to go on until the failed backup has given its space back.
func newRoom(from, to disk.Dir, minFree int64) *room {
	r := &room{dir: to, advice: "make room there, or name a larger disk"}
	if space := from.Space(uint64(minFree)); space != nil && to.SharesDisk(from) {
		r.reserve = 2 * space.ReserveBytes
		r.advice = "that is the disk of the archive, so check that the other disk is mounted"
	}
	return r
}

// take returns an error that wraps store.ErrDiskFull unless so many bytes may be written.
func (r *room) take(bytes int) error {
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
	r.allowed = min(spare/2, measureEvery) // Others write to the disk too.
	return nil
}

// check is take for the writer of an archive, whose earlier bytes the room has not counted.
func (r *room) check(bytes int) error {
	r.allowed = 0
	return r.take(bytes)
}

// Write takes room for bytes that are about to be written.
func (r *room) Write(p []byte) (int, error) {
	if err := r.take(len(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// limit returns the content of a new file, which fails at the reserve.
func (r *room) limit(content io.Reader) io.Reader {
	r.allowed = 0 // A small file takes more than its bytes.
	return io.TeeReader(content, r)
}
