package disk

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"
)

// DefaultReserve is the default of Space.ReserveBytes, unless 5 % of the disk is less.
const DefaultReserve = 1 << 30

// Space is a measurement of the disk of an archive.
//
// A writer refuses new messages when only the reserve is free. That leaves room to record the loss, and to seal the journal.
// It resumes only at a quarter above the reserve, so that it does not start and stop with each write:
//
//	free space   0 ........ reserve ........ 1.25 × reserve ........>
//	                        storing stops    storing resumes; Headroom is 0
type Space struct {
	FreeBytes    uint64 `json:"free_bytes"` // available to this user
	SizeBytes    uint64 `json:"size_bytes"`
	ReserveBytes uint64 `json:"reserve_bytes"` // with less free space, nothing is stored
}

// Space measures the disk. It returns nil if that fails. A reserve of 0 selects the default.
func (d Dir) Space(reserve uint64) *Space {
	usage, err := d.FS.GetDiskUsage(d.Root)
	if err != nil {
		return nil
	}
	usual := defaultReserve(usage.TotalBytes)
	return &Space{usage.AvailBytes, usage.TotalBytes, cmp.Or(reserve, usual)}
}

// SharesDisk reports whether a file below one root takes free space from the other.
func (d Dir) SharesDisk(other Dir) bool {
	var ours, theirs unix.Stat_t
	err := errors.Join(unix.Stat(d.Root, &ours), unix.Stat(other.Root, &theirs))
	if err == nil && ours.Dev == theirs.Dev {
		return true
	}
	// The volumes of one pool of Btrfs or ZFS are different devices with the same free space.
	a, b := d.Space(0), other.Space(0)
	return a != nil && b != nil && a.FreeBytes == b.FreeBytes
}

// Lack says why nothing may be stored, or returns "". With margin, it requires a quarter more than the reserve, as
// a writer that has stopped does before it resumes.
func (s Space) Lack(margin bool) string {
	need := s.ReserveBytes
	if margin {
		need = s.withMargin()
	}
	if s.FreeBytes >= need {
		return ""
	}
	return fmt.Sprintf("has %s free, and storing needs %s", humanize.IBytes(s.FreeBytes), humanize.IBytes(need))
}

// Headroom returns the free space above the reserve and its margin, if taken more bytes were written. Work that can wait,
// such as a repair or a cache, checks it first. The result is in multiples of the default reserve, so that one threshold suits
// disks of any size.
func (s Space) Headroom(taken int) float64 {
	spare := float64(s.FreeBytes) - float64(taken) - float64(s.withMargin())
	return spare / float64(defaultReserve(s.SizeBytes))
}

// Shortfall returns the bytes that must be freed for a Headroom of 1.
func (s Space) Shortfall() uint64 {
	want := s.withMargin() + defaultReserve(s.SizeBytes)
	return want - min(want, s.FreeBytes)
}

func (s Space) withMargin() uint64 { return s.ReserveBytes + s.ReserveBytes/4 }

func defaultReserve(size uint64) uint64 { return min(DefaultReserve, size/20) }
