package store

import (
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// Identity identifies an archive in acknowledgements to a publisher.
type Identity struct {
	ID     [identity.IDSize]byte // random
	Starts uint64                // calls of Identify so far, including this one
}

// Identify counts one more start, durably, and returns the identity.
func (a *Archive) Identify() (Identity, error) {
	if a.local == nil {
		return Identity{}, ErrInBucket
	}
	id, err := a.local.identity.Update(func(id *identity.Identity) { id.Starts++ })
	result := Identity{Starts: id.Starts}
	copy(result.ID[:], id.ID)
	return result, err
}

// ID returns the ID of a directory in hexadecimal digits. That is also the name of its folder in a bucket.
func (a *Archive) ID() (string, error) {
	if a.local == nil {
		return "", ErrInBucket
	}
	id, err := identity.Read(a.local.disk)
	if err != nil {
		return "", fmt.Errorf("%s: %w", a.local.disk.Path(disk.IdentityFile), err)
	}
	return hex.EncodeToString(id.ID), nil
}

// RenewID gives a directory another ID, and logs the reason.
func (a *Archive) RenewID(reason string) error {
	if a.local == nil {
		return ErrInBucket
	}
	if err := a.Audit(AuditEntry{Event: history.AuditNewID, Reason: reason}); err != nil {
		return err
	}
	_, err := a.local.identity.Update(func(id *identity.Identity) { id.ID = identity.New().ID })
	return err
}

// newIdentity writes an identity with a new ID, whose journal numbers continue
// after all that the archive has used.
func (d *directory) newIdentity() (identity.Identity, error) {
	a := d.archive
	id := identity.New()
	if err := a.Refresh(); err != nil {
		return id, err
	}
	for _, j := range d.journals.all() {
		id.LastJournal = max(id.LastJournal, j.Number)
	}
	for _, v := range a.Views() {
		id.LastJournal = max(id.LastJournal, v.lastSegment.Load())
	}
	err := d.audit.with(d.disk, func(log *inventory.Log, _ []Break) { id.LastJournal = max(id.LastJournal, log.LastJournal()) })
	if err != nil {
		return id, err
	}
	if id.LastJournal == 0 {
		if err := d.appendLine(disk.AuditFile, a.stamped(AuditEntry{Event: history.AuditCreated})); err != nil {
			return id, err
		}
	}
	// After a full disk, a new archive may have open recordings, but no journal. Any other recording may have lost its journal.
	hasEarlierRecording := slices.ContainsFunc(a.Views(), func(v *View) bool { return !v.Activity().Writing })
	if id.LastJournal > 0 || hasEarlierRecording {
		const reason = "the file was damaged or missing; it was replaced, and the archive has a new ID"
		a.opts.Log.Warn(reason, "file", d.disk.Path(disk.IdentityFile))
		entry := AuditEntry{Event: history.AuditDamage, File: disk.IdentityFile, Reason: reason}
		if err := d.appendLine(disk.AuditFile, a.stamped(entry)); err != nil {
			return id, err
		}
	}
	return id, identity.Write(d.disk, id)
}
