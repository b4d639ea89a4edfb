// Package journal writes and scans one journal: the file to which a process appends all that it receives, on all channels. A
// journal is fast to write and safe against crashes. Later it is sealed: rewritten as compressed segments, and deleted.
//
//	| slot 0 | slot 1 | record | record | record | ... | record | unfinished write
//	0        128 KiB  256 KiB                          ^ Slot.Length
//
// A run is the part of a journal that belongs to one recording. Each record names its run, and has a checksum (package
// record). The two slots are the header of the file. They assign each run to its recording, and say how far the last sync has
// reached. So a reader can tell damage, which lies below that length, from a write that a crash has interrupted.
// cmd/manual/15-format.md gives the bytes.
//
// The writer holds the disk.Lock of its journal. A journal without a lock was left behind by a process that has stopped.
package journal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
)

var errNoSlot = errors.New("both headers of the journal are damaged, so its messages cannot be read; " + disk.RestoreAdvice)

// Journal is an open journal file, of this process or of another one. It is safe for
// concurrent use.
type Journal struct {
	*record.File
	Number uint64

	dir     disk.Dir
	claimed atomic.Bool // the journal is finished, and this process holds its lock
	lock    atomic.Pointer[disk.Lock]

	mu     sync.Mutex // held while the slots are read
	header Header
}

// Header is what the last ReadHeader has found.
type Header struct {
	Slot              // the newest intact one
	IntactSlots int   // 0 to 2
	Growing     bool  // another process holds the lock of the journal, so it may still append
	Err         error // why the slots cannot be read
}

// Open opens a journal of another process. The caller then calls ReadHeader.
func Open(d disk.Dir, number uint64) (*Journal, error) {
	f, err := d.Open(disk.JournalName(number))
	if err != nil {
		return nil, err
	}
	return &Journal{File: record.NewFile(f, 0), Number: number, dir: d}, nil
}

// Name returns the name of the file below the root.
func (j *Journal) Name() string { return disk.JournalName(j.Number) }

// Header returns the result of the last ReadHeader.
func (j *Journal) Header() Header {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.header
}

// ReadHeader reads the slots again. It returns an error only if the last call had none,
// so that a caller can log it once. Header.Err always has it.
func (j *Journal) ReadHeader() (newErr error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	earlier := j.header.Err
	j.header.Err = j.Use(j.readHeader)
	if earlier != nil {
		return nil
	}
	return j.header.Err
}

// readHeader keeps the newest slot that it has ever read, even if both slots are damaged now.
func (j *Journal) readHeader(f vfs.File) error {
	h := &j.header
	h.Growing = !j.claimed.Load() && j.dir.Claimed(j.Name())
	const attempts = 3 // A slot that is being written looks damaged, so it is read again.
	for range attempts {
		s, intact, err := readSlots(f, h.serial)
		if err != nil {
			return err
		}
		h.IntactSlots = intact
		if s.serial > h.serial { // The writer raises the serial with each slot.
			h.Slot = s
		}
		if intact == 2 {
			break
		}
	}
	if h.serial == 0 { // Serials begin at 1, so no slot was ever intact.
		return errNoSlot
	}
	if j.Magic == 0 { // Open could not know the magic number with which each record of this file begins.
		j.Magic = h.Magic
	}
	return nil
}

// Claim takes the lock of a journal that was left behind, so that this process may seal it. It returns disk.ErrLocked if
// another process still writes or seals the journal, or has removed it.
func (j *Journal) Claim() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	err := j.Use(func(vfs.File) error { return j.takeLock() })
	if wasClosed := err == record.ErrStale; wasClosed || j.dir.Missing(j.Name()) {
		err = disk.ErrLocked
	}
	j.claimed.Store(err == nil)
	return err
}

// Unclaim ends a Claim, so that another process may seal the journal, and readers do not take it for a growing one.
func (j *Journal) Unclaim() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lock.Swap(nil).Release()
	j.claimed.Store(false)
}

// takeLock does nothing if this Journal has the lock already.
func (j *Journal) takeLock() error {
	if j.lock.Load() != nil {
		return nil
	}
	lock, err := j.dir.TryLock(j.Name())
	j.lock.Store(lock)
	return err
}

// Close closes the file, and releases its lock.
func (j *Journal) Close() {
	j.File.Close()
	j.lock.Load().Release()
}

// Remove deletes a sealed journal durably. As soon as the name is deleted, it calls removed, which must close the Journal.
// With gently, it frees the space in small steps (disk.Shrink), so that other writes to the disk are not delayed.
func (j *Journal) Remove(ctx context.Context, why disk.Reason, gently bool, removed func()) error {
	var large vfs.File // keeps the space of the file after its name is removed
	if gently {
		if f, err := j.dir.OpenReadWrite(j.Name()); err == nil {
			large = f
			defer f.Close()
		}
	}
	const noReplacement = ""
	if err := j.dir.Drop(j.Name(), noReplacement, why); err != nil {
		return err
	}
	removed()
	err := j.dir.Sync(disk.JournalDir)
	if err == nil && large != nil {
		disk.Shrink(ctx, large)
	}
	return err
}

// Claimed reports whether the journal is finished, and this process holds its lock.
func (j *Journal) Claimed() bool { return j.claimed.Load() }

// Sync makes the file durable.
func (j *Journal) Sync() error {
	if err := j.Use(vfs.File.SyncData); err != nil {
		return fmt.Errorf("sync %s: %w", j.dir.Path(j.Name()), err)
	}
	return nil
}
