package identity

import (
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file decides whether a directory is an archive, and makes it one. A mistyped --archive must give an error, and not an
// empty result or a new archive among other files. But the loss of archive.json alone must not lock anybody out.

// CheckRoot fails unless d can be read as an archive. It accepts a damaged or missing archive.json if the folder of the
// recordings exists, because readers need only the format, and the audit log has that too.
func CheckRoot(d disk.Dir) error {
	if err := CheckFormat(d); err != nil {
		return err
	}
	_, err := Read(d)
	switch {
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("%w: %s is a file; check --archive", disk.ErrWrongRoot, d.Root)
	case err != ErrDamagedOrMissing: // This includes success.
		return err
	case d.Missing("."):
		return fmt.Errorf("%w: %s does not exist; check --archive", disk.ErrWrongRoot, d.Root)
	case d.Missing(disk.RecordingsDir):
		return fmt.Errorf("%w: %s has no %s; check --archive", disk.ErrWrongRoot, d.Root, disk.IdentityFile)
	}
	return nil
}

// A Keeper creates an archive, and changes its archive.json under a lock that all processes share. It is safe for concurrent
// use.
type Keeper struct {
	Dir   disk.Dir
	Renew func() (Identity, error) // returns the identity that replaces a damaged or missing one

	mu sync.Mutex
}

// Initialize creates the parts of the archive that do not exist.
func (k *Keeper) Initialize() error {
	if err := CheckFormat(k.Dir); err != nil {
		return err
	}
	_, err := Read(k.Dir)
	if err == ErrDamagedOrMissing {
		err = k.checkNoForeignFiles()
	}
	if err != nil {
		return err
	}
	if err := k.Dir.CreateRoot(0o755); err != nil {
		return err
	}
	// The write also shows at once whether the archive is read-only. Neither a full disk nor an unknown member is a reason
	// to refuse the start.
	if _, err := k.Update(func(*Identity) {}); err != nil && !disk.IsFull(err) && !errors.Is(err, compat.ErrUnknown) {
		return fmt.Errorf("archive %s cannot be written: %w", k.Dir.Root, err)
	}
	return nil
}

// checkNoForeignFiles fails if the directory has files, and does not look like an archive.
func (k *Keeper) checkNoForeignFiles() error {
	isForeign, err := k.Dir.IsForeign()
	if isForeign {
		return fmt.Errorf("%w: %s is not empty and has no valid %s; check --archive", disk.ErrWrongRoot, k.Dir.Root, disk.IdentityFile)
	}
	return err
}

// Update changes archive.json durably.
func (k *Keeper) Update(change func(*Identity)) (changed Identity, err error) {
	err = k.With(func(id Identity) error {
		change(&id)
		changed = id
		return Write(k.Dir, id)
	})
	return changed, err
}

// CountJournal raises LastJournal to the number of an existing journal. A crash or a full disk may have kept that number out
// of the file, and it must not be used again.
func (k *Keeper) CountJournal(number uint64) error {
	return k.With(func(id Identity) error {
		if id.LastJournal >= number {
			return nil
		}
		return WriteCount(k.Dir, id, number)
	})
}

// WriteCount is Write with another LastJournal. It is no error if the file has an unknown member, because the audit log then
// counts the journals alone.
func WriteCount(d disk.Dir, id Identity, lastJournal uint64) error {
	id.LastJournal = lastJournal
	if err := Write(d, id); !errors.Is(err, compat.ErrUnknown) {
		return err
	}
	return nil
}

// With runs fn while nobody else changes the file or creates a journal. It first replaces
// a file that is damaged or missing.
func (k *Keeper) With(fn func(Identity) error) error {
	return k.Dir.Locked(disk.JournalDir, &k.mu, func() error {
		id, err := Read(k.Dir)
		if err == ErrDamagedOrMissing {
			id, err = k.Renew()
		}
		if err != nil {
			return err
		}
		return fn(id)
	})
}
