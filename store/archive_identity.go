package store

import (
	"encoding/hex"
	"fmt"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
)

// Each directory has a random ID in its file archive.json. It distinguishes the archive from all others: in the
// acknowledgements to a publisher, and in a bucket to which several nodes upload. A bucket itself has no ID, so for a bucket
// (a.local is nil) these methods return ErrInBucket.

// Identity tells a publisher which archive has acknowledged its messages, and whether that archive has restarted since.
type Identity struct {
	ID     [identity.IDSize]byte // random
	Starts uint64                // calls of Identify so far, including this one
}

// Identify counts one more start, durably, and returns the identity. A capture calls it once, before it acknowledges
// anything. An error that wraps ErrUnknown is final.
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

// RenewID gives a directory another ID, and logs the reason. The uploader calls it for a copied or restored directory, whose
// folder in the bucket has another history.
func (a *Archive) RenewID(reason string) error {
	if a.local == nil {
		return ErrInBucket
	}
	if err := identity.CheckUnderstood(a.local.disk); err != nil { // The log must not announce an ID that is then refused.
		return err
	}
	if err := a.Audit(AuditEntry{Event: history.AuditNewID, Reason: reason}); err != nil {
		return err
	}
	_, err := a.local.identity.Update(func(id *identity.Identity) { id.ID = identity.New().ID })
	return err
}
