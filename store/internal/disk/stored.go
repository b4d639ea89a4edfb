package disk

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"regexp"
)

// storedName matches journals, segments and snapshots. Only Drop removes or replaces these stored
// files; Remove, Rename and Create refuse to.
var storedName = regexp.MustCompile(`^(journal/\d+|recordings/[^/]+/[^/]+/(\d+\.sst|snapshots/\d+))$`)

// ErrNoReason means that a stored file was to be removed or replaced without a Reason.
var ErrNoReason = errors.New("it is neither deleted on purpose nor copied; please report this error")

// A Reason allows the loss of a stored file. There are two, and the zero value is none.
type Reason struct {
	isGiven   bool
	objection error
}

// Deleted is the reason that retention or a user deletes a file. The argument says what protects
// its recording, such as a hold. The caller keeps new holds away until the file is dropped.
func Deleted(protection error) Reason { return Reason{true, protection} }

// Copied is the reason that all that is readable in a file has a verified, durable copy below the same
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

// Drop removes a stored file if it exists. With a replacement, it gives that synced file its name instead.
// It does not sync the directory.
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

// Replace is Publish for a name that a stored file may have.
func (d Dir) Replace(temp, name string, why Reason) error {
	if err := d.Drop(name, temp, why); err != nil {
		return err
	}
	return d.SyncParents(name)
}

// SetAside frees the name of a stored file that no Reason allows to drop. It returns the new name.
func (d Dir) SetAside(name string) (string, error) {
	aside := name + "." + rand.Text()[:8] + ".old"
	return aside, d.Publish(name, aside)
}

// checkNotStored fails if a stored file has a name.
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
	return Reason{}.Allows(d.Path(name))
}
