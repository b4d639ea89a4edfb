package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// This file deletes segments from a directory, for retention and prune. Two things must not happen. The only intact copy must
// not be deleted while the archive relies on an upload, which Keeps checks first. And a deletion on purpose must not look
// like a loss afterwards, so Remove records it before the file goes.

// uploads implements Archive.Uploads.
func (d *directory) uploads() bool {
	isConfigured := d.opts.Remote.Target() != ""
	return isConfigured || !d.disk.Missing(disk.UploadDir) // An uploader leaves this folder as a mark for other processes.
}

// Keeps implements Backend. If the archive uploads, a local segment is kept until its uploaded copy is proved intact.
func (d *directory) Keeps(ctx context.Context, f File, dryRun bool) (reason string, err error) {
	o := d.opts
	switch {
	case f.State == Moved || f.IsLost(): // There is no usable local file that could be the only copy.
		return "", nil
	case !d.uploads():
		return "", nil
	case f.State == Local || f.AwaitsUpload(o.Remote.Target()): // It has no copy, or only one in another bucket.
		return NotUploaded, nil
	case dryRun:
		return "", nil
	}
	err = o.Remote.Secure(ctx, f) // This verifies the uploaded copy.
	switch {
	case err == nil || err == ErrStale: // ErrStale means that the segment was pruned meanwhile.
		return "", nil
	case errors.Is(err, ErrUnavailable):
		return "", fmt.Errorf("%s is kept, because its uploaded copy cannot be checked: %w", f.Name, err)
	}
	o.Log.Error("a segment is kept, because its uploaded copy is not proved intact", "file", f.Name, "err", err)
	return NotUploaded, nil
}

// Remove implements Backend. It writes the audit log first, because a missing file counts as a loss unless that log has its
// deletion. Then it writes the line of the manifest, with which the segment counts as pruned, and then it deletes the file.
// For a segment that is pruned already, it finishes an interrupted removal.
func (d *directory) Remove(_ context.Context, f File, e AuditEntry, why disk.Reason) error {
	s := f.segment
	if err := d.logRemoval(s, why, func() error { return d.appendEntry(&e) }); err != nil {
		return err
	}
	if f.Current().State != Pruned {
		line := history.Entry{Removed: s.Info}
		if err := d.logRemoval(s, why, func() error { return s.view.appendLine(line) }); err != nil {
			return err
		}
	}
	return d.disk.RemoveDurably(s.name, why)
}

// logRemoval writes a line about the removal of s. If the disk has no room even
// for that line, the file is deleted first. After a crash in between, a
// verification reports the file as missing.
func (d *directory) logRemoval(s *storedSegment, why disk.Reason, write func() error) error {
	if err := write(); !disk.IsFull(err) {
		return err
	}
	d.views.env.tables.Remove(s) // An open file would keep its disk space.
	if err := d.disk.Drop(s.name, "", why); err != nil {
		return err
	}
	if err := write(); err != nil { // A snapshot of the file system may keep the space, or another process may have taken it.
		return fmt.Errorf("%s is deleted, but counts as missing, because its deletion cannot be recorded: %w; free some space in another way, and then prune again", s.name, err)
	}
	return nil
}
