package store

import (
	"slices"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// newIdentity writes an identity with a new ID, whose journal numbers continue
// after all that the archive has used.
func (d *directory) newIdentity() (identity.Identity, error) {
	id := identity.New()
	if _, err := d.Load(nil, FilesOnly); err != nil {
		return id, err
	}
	for _, j := range d.journals.all() {
		id.LastJournal = max(id.LastJournal, j.Number)
	}
	for _, v := range d.views.Views() {
		id.LastJournal = max(id.LastJournal, v.lastSegment.Load())
	}
	err := d.audit.with(d.disk, func(log *inventory.Log, _ []Break) { id.LastJournal = max(id.LastJournal, log.LastJournal()) })
	if err != nil {
		return id, err
	}
	if id.LastJournal == 0 {
		if err := d.appendLine(disk.AuditFile, d.stamped(AuditEntry{Event: history.AuditCreated})); err != nil {
			return id, err
		}
	}
	// After a full disk, a new archive may have open recordings, but no journal. Any other recording may have lost its journal.
	hasEarlierRecording := slices.ContainsFunc(d.views.Views(), func(v *View) bool { return !v.Activity().Writing })
	if id.LastJournal > 0 || hasEarlierRecording {
		const reason = "the file was damaged or missing; it was replaced, and the archive has a new ID"
		d.opts.Log.Warn(reason, "file", d.disk.Path(disk.IdentityFile))
		entry := AuditEntry{Event: history.AuditDamage, File: disk.IdentityFile, Reason: reason}
		if err := d.appendLine(disk.AuditFile, d.stamped(entry)); err != nil {
			return id, err
		}
	}
	return id, identity.Write(d.disk, id)
}
