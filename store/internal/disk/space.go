package disk

import (
	"cmp"
	"fmt"

	"github.com/dustin/go-humanize"
)

// DefaultReserve is the default of Space.ReserveBytes, unless 5 % of the disk is less.
const DefaultReserve = 1 << 30

// Space describes a file system.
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
	return &Space{usage.AvailBytes, usage.TotalBytes, cmp.Or(reserve, min(DefaultReserve, usage.TotalBytes/20))}
}

// Lack says why nothing may be stored, or returns "". With margin it requires a quarter more than the reserve.
func (s Space) Lack(margin bool) string {
	need := s.ReserveBytes
	if margin {
		need += need / 4
	}
	if s.FreeBytes >= need {
		return ""
	}
	return fmt.Sprintf("has %s free, and storing needs %s", humanize.IBytes(s.FreeBytes), humanize.IBytes(need))
}
