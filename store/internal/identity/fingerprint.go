package identity

import (
	"strings"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// A Fingerprint tells a reader cheaply whether another process may have changed any recording, so that it need not look at
// thousands of manifests (the lists of each recording's segments) on each refresh.
//
// It changes whenever a process has changed a manifest, because such a process also removes a journal or appends to the audit
// log. Fingerprints are compared with ==.
type Fingerprint struct {
	lastJournal uint64 // the highest number that a journal has had
	journals    string // the names of the existing journals
	auditSize   int64
}

// FingerprintOf returns the present fingerprint. It ignores errors: they change the result, so the caller reads the files
// again.
func FingerprintOf(d disk.Dir) Fingerprint {
	id, _ := Read(d)
	names, _ := d.List(disk.JournalDir)
	auditSize, _ := d.Size(disk.AuditFile)
	return Fingerprint{id.LastJournal, strings.Join(names, " "), auditSize}
}
