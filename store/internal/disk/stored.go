package disk

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"regexp"
)

// This file is the guard against the worst fault of the program: deleting recorded data by mistake. Journals, segments and
// snapshots are called stored files here. The ordinary methods of Dir refuse to remove or overwrite them. Only Drop does, and
// its caller must pass a Reason together with the result of the check that justifies it.

// storedName matches the names of journals, segments and snapshots.
var storedName = regexp.MustCompile(`^(journal/\d+|recordings/[^/]+/[^/]+/(\d+\.sst|snapshots/\d+))$`)

// ErrNoReason means that a stored file was to be removed or replaced without a Reason.
var ErrNoReason = errors.New("it is neither deleted on purpose nor copied; please report this error")

// A Reason allows the loss of a stored file. The zero value allows nothing.
//
// Deleted and Copied make the only two, and return the same value. Their names show at each call which justification is claimed,
// and a test in cmd/internal/arch lists the files that may call each.
type Reason struct {
	isGiven   bool  // false only in the zero value
	objection error // the result of the caller's check; unless it is nil, the file is kept
}

// Deleted returns the Reason for a file that retention or a user deletes.
// The argument is nil, or says what protects the recording, such as a legal hold.
// The caller keeps new holds away until the file is dropped.
func Deleted(protection error) Reason { return Reason{true, protection} }

// Copied returns the Reason for a file whose readable content has a verified, durable copy below the same
// root or in its object store. A peer or a backup does not count. The argument is the result of that check.
func Copied(check error) Reason { return Reason{true, check} }

// Allows returns nil if the reason holds.
func (r Reason) Allows(name string) error {
	if !r.isGiven {
		r.objection = ErrNoReason
	}
	if r.objection != nil {
		return fmt.Errorf("%s is kept: %w", name, r.objection)
	}
	return nil
}

// Drop discards the content of a stored file, if it exists. It removes the file, or, if replacement is not "", renames that synced
// file over it. Both lose the old content, so both pass the same guard here. It does not sync the directory.
func (d Dir) Drop(name, replacement string, why Reason) error {
	if err := why.Allows(d.Path(name)); err != nil {
		return err
	}
	if replacement != "" {
		return d.FS.Rename(d.Path(replacement), d.Path(name))
	}
	return d.unlink(name)
}

// RemoveDurably is Drop without a replacement, and syncs the directory.
func (d Dir) RemoveDurably(name string, why Reason) error {
	if err := d.Drop(name, "", why); err != nil {
		return err
	}
	return d.Sync(path.Dir(name))
}

// Replace renames the synced file temp to name, durably. Unlike Publish, it may overwrite a stored file.
func (d Dir) Replace(temp, name string, why Reason) error {
	if err := d.Drop(name, temp, why); err != nil {
		return err
	}
	return d.SyncParents(name)
}

// SetAside frees the name of a stored file that no Reason allows to drop, by renaming the file. It returns the new name.
func (d Dir) SetAside(name string) (string, error) {
	aside := name + "." + rand.Text()[:8] + ".old"
	return aside, d.Publish(name, aside)
}

// checkNotStored fails if a stored file exists under this name.
func (d Dir) checkNotStored(name string) error {
	if !storedName.MatchString(path.Clean(name)) {
		return nil
	}
	_, err := d.FS.Stat(d.Path(name))
	if isAbsent(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return Reason{}.Allows(d.Path(name)) // This always fails, with ErrNoReason.
}
