package store

import (
	"context"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A Change is the permission to alter what a recording consists of: to delete a segment, or to add a line to its manifest
// (the list of its segments, holds and snapshots). [View.Change] grants it, and it is valid only during that call.
type Change struct{ view *View }

// Change runs fn with the current manifest and holds. Meanwhile no other goroutine, and
// no other process on the same directory, places a hold, removes a file or adds a snapshot.
// So a hold cannot arrive between the check for holds and a deletion.
func (v *View) Change(fn func(*Change) error) error {
	env := v.env // what all Views of the archive share; env.owner is the Archive, which does the I/O
	change := func() error {
		if err := v.refreshWithHolds(); err != nil {
			return err
		}
		return fn(&Change{v})
	}
	if env.disk != nil { // A directory also has a file lock, which keeps out other processes. A bucket has none.
		return env.disk.Locked(disk.RecordingsDir, &env.changeMu, change)
	}
	env.changeMu.Lock()
	defer env.changeMu.Unlock()
	return change()
}

// refreshWithHolds reads the manifest and the audit log, because a hold counts if either has it.
func (v *View) refreshWithHolds() error {
	if err := v.Refresh(); err != nil {
		return err
	}
	return v.env.owner.refreshHolds()
}

// View returns the recording that is changed.
func (c *Change) View() *View { return c.view }

// Protection says whether the recording must be kept.
func (c *Change) Protection() Protection { return c.view.Protection() }

// Append adds a line to the manifest, durably, and applies it. It sets the time.
func (c *Change) Append(e history.Entry) error { return c.view.appendLine(e) }

// Audit appends an entry to the audit log, as Archive.Audit does.
func (c *Change) Audit(e AuditEntry) error {
	return c.view.env.owner.write(new(c.view.env.stamped(e)), nil, nil) // The nils mean that no manifest gets a line.
}

// Deletion returns the reason that disk.Dir demands before it deletes a file of the recording on purpose. That reason is
// refused if the recording is protected.
func (c *Change) Deletion() disk.Reason { return disk.Deleted(c.Protection().Err()) }

// Remove deletes a segment and appends e to the audit log, unless the recording is protected. The caller must first ask
// Backend.Keeps whether the segment may go. It does that before the Change, because the answer may take long.
func (c *Change) Remove(ctx context.Context, f File, e AuditEntry) error {
	env := c.view.env
	why := c.Deletion()
	if err := why.Allows(f.Name); err != nil {
		return err
	}
	return env.owner.remove(ctx, f, env.stamped(e), why)
}

// Leftovers lists the pruned segments that still have a file, because their removal was interrupted. Outside a Change, the
// result may include a file that another process is just removing.
func (v *View) Leftovers() (files []File, err error) {
	if v.env.disk == nil { // The archive is a bucket.
		return nil, nil
	}
	numbers, err := v.env.disk.Numbers(v.ref.Dir(), disk.SegmentSuffix)
	for _, number := range numbers {
		if f := v.Sealed().file(fileID{number: number}); f.State == Pruned {
			files = append(files, f)
		}
	}
	return files, err
}
