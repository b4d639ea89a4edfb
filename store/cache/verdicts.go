package cache

import (
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// The file "verdicts" in the root of an archive caches the last verdict on each day, such as "complete", so that other
// processes can show it without verifying the day again. Package verify defines its content.
// This file only reads and replaces it.

// verdictsMu excludes the other goroutines of this process, while the lock of the file excludes other processes.
var verdictsMu sync.Mutex

// ReadVerdicts decodes the file into content, which must be a pointer. It fails if the file is missing or damaged.
func ReadVerdicts(a *store.Archive, content any) error {
	dir, err := a.Disk()
	if err != nil {
		return err
	}
	return dir.ReadValue(disk.VerdictsFile, content)
}

// UpdateVerdicts replaces the file by the result of update. No other process changes it meanwhile.
func UpdateVerdicts(a *store.Archive, update func() any) error {
	dir, err := a.Disk()
	if err != nil {
		return err
	}
	return dir.Locked(disk.VerdictsFile, &verdictsMu, func() error { return dir.WriteValue(disk.VerdictsFile, update()) })
}

// VerdictsModified returns when any process has last replaced the file, or 0.
func VerdictsModified(a *store.Archive) moldcast.Stamp {
	dir, err := a.Disk()
	if err != nil {
		return 0
	}
	return dir.Status(disk.VerdictsFile).Modified
}
