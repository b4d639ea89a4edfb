// Package identity reads and writes archive.json, which holds the version of the
// format, a random ID and two counters. That file makes a directory an archive.
package identity

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// MaxSize bounds the file, in bytes.
const MaxSize = 1 << 20

// IDSize is the length of an ID in bytes.
const IDSize = 16

// ErrDamagedOrMissing means that archive.json cannot be used. That does not stop readers, because they need nothing from the
// file.
var ErrDamagedOrMissing = errors.New("the file is damaged or missing")

// Identity is the content of the file. It is one line of JSON with a checksum.
type Identity struct {
	Format      int    `json:"format"`
	Needs       string `json:"needs"`        // the first release that reads Format
	ID          []byte `json:"id"`           // random; it names the folder of this archive in a bucket
	Starts      uint64 `json:"starts"`       // only grows, so that a publisher can ignore acknowledgements from before a restart
	LastJournal uint64 `json:"last_journal"` // the highest number that was used, so that a deleted journal is noticed
}

// New returns an identity with a new ID.
func New() Identity {
	id := Identity{Format: compat.Format, Needs: compat.Needs, ID: make([]byte, IDSize)}
	rand.Read(id.ID)
	return id
}

// Read reads the file. It returns ErrDamagedOrMissing, or an error for another format.
func Read(d disk.Dir) (id Identity, err error) {
	line, err := readLine(d)
	if err != nil {
		return id, err
	}
	// Check for a newer format first. Such a file must not pass for a damaged one, which a writer would replace.
	if err := history.CheckLine(line); err != nil {
		return id, fmt.Errorf("archive %s: %w", d.Root, err)
	}
	if !history.Intact(line) || json.Unmarshal(line, &id) != nil {
		return Identity{}, ErrDamagedOrMissing
	}
	if id.Format != compat.Format {
		return id, fmt.Errorf("archive %s has format %d, which no release has written; export it with the program that wrote it", d.Root, id.Format)
	}
	return id, nil
}

func readLine(d disk.Dir) ([]byte, error) {
	data, err := d.ReadFile(disk.IdentityFile, MaxSize)
	if disk.NotExist(err) {
		return nil, ErrDamagedOrMissing
	}
	return bytes.TrimSuffix(data, []byte{'\n'}), err
}

// CheckFormat fails only if the archive has a newer format. The audit log shows that too, in
// case archive.json was lost or restored.
func CheckFormat(d disk.Dir) error {
	if _, err := Read(d); errors.Is(err, compat.ErrNewer) {
		return err
	}
	return history.CheckFormat(d, disk.AuditFile)
}

// CheckUnderstood returns an error that wraps compat.ErrUnknown if the file has a member that Write would drop.
func CheckUnderstood(d disk.Dir) error {
	line, err := readLine(d)
	if err != nil && err != ErrDamagedOrMissing {
		return err
	}
	var known struct {
		Identity
		CRC string `json:"crc"`
	}
	if !history.Intact(line) || json.Unmarshal(line, &known) != nil { // Damage must not pass for an unknown member.
		return nil
	}
	if err := compat.CheckMembers(line, known); err != nil {
		return fmt.Errorf("%s is not rewritten: %w", d.Path(disk.IdentityFile), err)
	}
	return nil
}

// Write replaces the file durably, unless CheckUnderstood fails. The caller must keep other writers away.
func Write(d disk.Dir, id Identity) error {
	if err := CheckUnderstood(d); err != nil {
		return err
	}
	id.Needs = compat.Needs
	object, _ := json.Marshal(id) // Its fields are numbers, texts and bytes.
	return d.WriteFile(disk.IdentityFile, bytes.NewReader(append(history.WithChecksum(object), '\n')))
}
