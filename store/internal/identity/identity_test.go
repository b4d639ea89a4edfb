package identity_test

import (
	"bytes"
	"testing"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
)

// This file lies in archives. It must never change.
const golden = `{"format":4,"needs":"1.0.0","id":"MDEyMzQ1Njc4OWFiY2RlZg==","starts":4,"last_journal":5,"crc":"f58399d1"}` + "\n"

var sample = identity.Identity{Format: 4, Needs: "1.0.0", ID: []byte("0123456789abcdef"), Starts: 4, LastJournal: 5}

func TestFormat(t *testing.T) {
	d := NewDir()
	Check(identity.Write(d, sample))
	Equal(t, "file", string(ReadFile(d, "archive.json")), golden)
	Equal(t, "identity", Must(identity.Read(d)), sample)
}

func TestMissingFileAndEveryFlippedBitAreDamage(t *testing.T) {
	d := NewDir()
	_, err := identity.Read(d)
	WantError(t, err, identity.ErrDamagedOrMissing)
	for bit := range 8 * len(golden) {
		WriteFile(d, disk.IdentityFile, Flipped([]byte(golden), bit))
		_, err := identity.Read(d)
		WantError(t, err, identity.ErrDamagedOrMissing)
	}
}

// A writer replaces a damaged file. It must not do that in the archive of a newer program.
func TestOtherFormatIsRefusedAndIsNoDamage(t *testing.T) {
	d := NewDir()
	newer := identity.Identity{Format: compat.Format + 1}
	Check(identity.Write(d, newer))
	_, err := identity.Read(d)
	WantError(t, err, compat.ErrNewer)
	Check(history.Append(d, disk.AuditFile, newer))
	line := ReadFile(d, disk.IdentityFile)
	for bit := range 8 * len(line) {
		WriteFile(d, disk.IdentityFile, Flipped(line, bit))
		WantError(t, identity.CheckFormat(d), compat.ErrNewer)
	}
}

func TestCrashLeavesTheOldOrTheNewIdentity(t *testing.T) {
	d := NewDir()
	old, replacement := identity.New(), identity.New()
	Equal(t, "same ID", bytes.Equal(old.ID, replacement.ID), false)
	Check(identity.Write(d, old))
	for _, crashed := range CrashesDuring(d, func(d disk.Dir) { Check(identity.Write(d, replacement)) }) {
		if id := Must(identity.Read(crashed)); !bytes.Equal(id.ID, old.ID) {
			Equal(t, "identity", id, replacement)
		}
	}
	Equal(t, "after the write", Must(identity.Read(Crash(d, 0))), replacement)
}
