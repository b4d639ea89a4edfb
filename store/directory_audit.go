package store

import (
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// appendLine appends an entry to the audit log or to a manifest, durably.
func (d *directory) appendLine(name string, entry any) error {
	d.appendMu.Lock()
	defer d.appendMu.Unlock()
	return history.Append(d.disk, name, entry)
}

func (d *directory) Audit(e AuditEntry) error { return d.appendLine(disk.AuditFile, e) }

func (d *directory) AuditLog() ([]AuditEntry, []Break, error) {
	var c history.Chain
	entries, err := history.Read[AuditEntry](d.disk, disk.AuditFile, &c)
	return entries, c.BreaksOf(entries), err
}

func (d *directory) ReadHolds() error { return d.holds.Read(d.disk) }

func (d *directory) SetHold(v *View, e AuditEntry) error {
	line := history.Entry{Released: true}
	if e.Event == history.AuditHold {
		line = history.Entry{Hold: &Hold{Reason: e.Reason, By: e.By, Time: e.Time}}
	}
	// The audit log comes first, so that nothing changes without an entry.
	if err := d.Audit(e); err != nil {
		return err
	}
	if err := v.manifest.append(line); err != nil {
		return err
	}
	return d.ReadHolds()
}
