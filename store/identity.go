package store

import (
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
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
	id, err := a.local.updateIdentity(func(id *identity.Identity) { id.Starts++ })
	result := Identity{Starts: id.Starts}
	copy(result.ID[:], id.ID)
	return result, err
}

// updateIdentity changes archive.json durably. It replaces a damaged file.
func (d *directory) updateIdentity(change func(*identity.Identity)) (id identity.Identity, err error) {
	err = d.disk.Locked(disk.JournalDir, &d.identityMu, func() error {
		id, err = identity.Read(d.disk)
		if err == identity.ErrDamaged {
			id, err = d.newIdentity()
		}
		if err != nil {
			return err
		}
		change(&id)
		return identity.Write(d.disk, id)
	})
	return id, err
}

// newIdentity returns an identity with a new ID, whose journal numbers continue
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
	if id.LastJournal == 0 {
		return id, nil
	}
	const reason = "the file was damaged or missing; it was replaced, and the archive has a new ID"
	a.opts.Log.Warn(reason, "file", d.disk.Path(disk.IdentityFile))
	return id, a.Audit(AuditEntry{Event: history.AuditDamage, File: disk.IdentityFile, Reason: reason})
}
