package identity

import (
	"strings"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// A Fingerprint changes whenever a process has changed a manifest, because such
// a process also removes a journal or appends to the audit log.
type Fingerprint struct {
	lastJournal uint64
	journals    string
	auditSize   int64
}

// FingerprintOf ignores errors. They change the result, so the caller reads the files again.
func FingerprintOf(d disk.Dir) Fingerprint {
	id, _ := Read(d)
	names, _ := d.List(disk.JournalDir)
	auditSize, _ := d.Size(disk.AuditFile)
	return Fingerprint{id.LastJournal, strings.Join(names, " "), auditSize}
}
