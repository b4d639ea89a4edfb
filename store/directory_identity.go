package store

import (
	"errors"
	"slices"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// The file archive.json has the ID of an archive, and the highest number that a journal has had. This file creates it for a
// new archive, and replaces it if it is damaged or missing. Package identity calls newIdentity in both cases.
//
// A directory is an archive on a file system. A writer appends to numbered journals, which are later rewritten as segments.
// d.journals and d.views have the journals and recordings that are loaded, and d.audit has the log of all changes.

// lastUncounted returns 0 while archive.json counts the journals. If that file has an unknown member, it is not rewritten, and
// the result is the highest number of a journal in the audit log. The first such call logs the refusal.
func (d *directory) lastUncounted() (last uint64, err error) {
	refusal := identity.CheckUnderstood(d.disk)
	if !errors.Is(refusal, ErrUnknown) {
		return 0, refusal
	}
	d.identityRefused.Do(func() { d.opts.Log.Error("a file is left as it is, and recording goes on", "err", refusal) })
	err = d.audit.with(d.disk, func(log *inventory.Log, _ []Break) { last = log.LastJournal() })
	return last, err
}

// newIdentity writes an identity with a new ID. A segment gets the number of its journal, so no number may be used twice. The
// last number is therefore recovered from the journals, the segments and the audit log. Unless the archive is new, the loss
// of the old file is logged as damage.
func (d *directory) newIdentity() (identity.Identity, error) {
	id := identity.New()
	if _, err := d.Load(nil, FilesOnly); err != nil { // This loads all recordings, and does not compare them with the audit log.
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
	if id.LastJournal == 0 { // Nothing was ever recorded, so the audit log begins here.
		if err := d.appendLine(disk.AuditFile, d.stamped(AuditEntry{Event: history.AuditCreated})); err != nil {
			return id, err
		}
	}
	// A recording shows that the archive is not new, even if its journal is lost. Those that are being written do not count:
	// after a full disk, a new archive may have open recordings and no journal yet.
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
