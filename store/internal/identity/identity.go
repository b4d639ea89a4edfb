// Package identity reads and writes archive.json, which holds the version of the
// format, a random ID and two counters. That file makes a directory an archive.
package identity

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Format is the version of the layout that this program reads and writes.
const Format = 4

// IDSize is the length of an ID in bytes.
const IDSize = 16

// ErrDamaged does not stop readers, because they need nothing from the file.
var ErrDamaged = errors.New("the file is damaged or missing")

// Identity is the content of the file. It is one line of JSON with a checksum.
type Identity struct {
	Format      int    `json:"format"`
	ID          []byte `json:"id"`
	Starts      uint64 `json:"starts"`
	LastJournal uint64 `json:"last_journal"`
}

// New returns an identity with a new ID.
func New() Identity {
	id := Identity{Format: Format, ID: make([]byte, IDSize)}
	rand.Read(id.ID)
	return id
}

// Read reads the file. It returns ErrDamaged, or an error for another format.
func Read(d disk.Dir) (id Identity, err error) {
	f, err := d.Open(disk.IdentityFile)
	if disk.NotExist(err) {
		return id, ErrDamaged
	}
	if err != nil {
		return id, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, 4096))
	if err != nil {
		return id, err
	}
	line := bytes.TrimSuffix(data, []byte{'\n'})
	if !history.Intact(line) || json.Unmarshal(line, &id) != nil {
		return Identity{}, ErrDamaged
	}
	if id.Format != Format {
		return id, fmt.Errorf("archive %s has format %d, and this moldtape reads format %d; use the version that wrote it", d.Root, id.Format, Format)
	}
	return id, nil
}

// Write replaces the file durably. The caller must keep other writers away.
func Write(d disk.Dir, id Identity) error {
	object, err := json.Marshal(id)
	if err != nil {
		return err
	}
	return d.WriteFile(disk.IdentityFile, bytes.NewReader(append(history.WithChecksum(object), '\n')))
}
