package store

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// formatVersion is the version of the layout that this package reads and writes.
const formatVersion = 3

// identity is the content of archive.json.
type identity struct {
	Format      int    `json:"format"`
	ID          []byte `json:"id"`
	Starts      uint64 `json:"starts"`
	LastJournal uint64 `json:"last_journal"`
}

// errIdentity does not stop readers, because they need nothing from the file.
var errIdentity = errors.New("the file is damaged or missing")

func (a *Archive) readIdentity() (id identity, err error) {
	f, err := a.dir.open(identityFile)
	if notExist(err) {
		return id, errIdentity
	}
	if err != nil {
		return id, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, 4096))
	switch {
	case err != nil:
		return id, err
	case !intact(bytes.TrimSuffix(data, []byte{'\n'})) || json.Unmarshal(data, &id) != nil:
		return identity{}, errIdentity
	case id.Format != formatVersion:
		return id, fmt.Errorf("archive %s has format %d, and this moldtape reads format %d; use the version that wrote it", a.Dir(), id.Format, formatVersion)
	}
	return id, nil
}

// updateIdentity changes archive.json durably. It replaces a damaged file.
func (a *Archive) updateIdentity(change func(*identity)) (id identity, err error) {
	err = a.dir.locked(journalDir, &a.identityMu, func() error {
		if id, err = a.readIdentity(); err == errIdentity {
			id, err = a.newIdentity()
		}
		if err != nil {
			return err
		}
		change(&id)
		object, err := json.Marshal(id)
		if err != nil {
			return err
		}
		f, err := a.dir.create(identityFile + tempSuffix)
		if err != nil {
			return err
		}
		_, err = f.Write(append(withChecksum(object), '\n'))
		if err := cmp.Or(err, f.Sync(), f.Close()); err != nil {
			return err
		}
		return a.dir.publish(identityFile+tempSuffix, identityFile)
	})
	return id, err
}

// newIdentity returns an identity with a new ID, whose journal numbers continue
// after all that the archive has used.
func (a *Archive) newIdentity() (identity, error) {
	id := identity{Format: formatVersion, ID: make([]byte, len(Identity{}.ID))}
	rand.Read(id.ID)
	if err := a.Refresh(); err != nil {
		return id, err
	}
	for _, j := range a.openJournals() {
		id.LastJournal = max(id.LastJournal, j.number)
	}
	for _, v := range a.Views() {
		id.LastJournal = max(id.LastJournal, v.lastSegment.Load())
	}
	if id.LastJournal == 0 {
		return id, nil
	}
	const reason = "the file was damaged or missing; it was replaced, and the archive has a new ID"
	a.opts.Log.Warn(reason, "file", a.dir.path(identityFile))
	return id, a.Audit(AuditEntry{Event: AuditDamage, File: identityFile, Reason: reason})
}

// Identity identifies an archive in acknowledgements to a publisher.
type Identity struct {
	ID     [16]byte // random
	Starts uint64   // calls of Identify so far, including this one
}

// Identify counts one more start, durably, and returns the identity.
func (a *Archive) Identify() (Identity, error) {
	id, err := a.updateIdentity(func(id *identity) { id.Starts++ })
	result := Identity{Starts: id.Starts}
	copy(result.ID[:], id.ID)
	return result, err
}
