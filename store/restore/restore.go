// Package restore replaces damaged, changed and deleted segments by their exact copies. A
// copy is a file with the SHA-256 that the audit log has, so it needs no other proof.
// It also restores damaged lines of the audit log, whose hashes are in the next lines.
package restore

import (
	"context"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Restored is a segment that was replaced, or consecutive lines of the audit log.
type Restored struct {
	File   string         `json:"file"`
	Source string         `json:"source"` // an archive and a recording, or a file
	Bounds moldcast.Range `json:"-"`
}

// errNoCopy means that a candidate has the wrong hash, or that it would replace another segment that is in use.
var errNoCopy = errors.New("the file is another segment")

// Segments restores each segment of a recording that has one of the faults. The copy may
// be its own uploaded one, or belong to a source. The argument by names the user for the
// audit log. The caller then verifies the recording again.
func Segments(ctx context.Context, v *store.View, faults []store.Fault, sources []*store.View, by string) (all []Restored, err error) {
	for f := range v.Files() {
		r := restorer{file: f, hash: f.Hash, by: by}
		hasFault := slices.ContainsFunc(faults, func(fault store.Fault) bool { return fault.File == f.Name })
		isOfBucket := f.Rank > 0 // Only the files of a directory are replaced.
		isHashUnknown := r.hash == ""
		if !hasFault || isOfBucket || isHashUnknown || isSound(ctx, f) {
			continue
		}
		for _, from := range r.candidates(sources) {
			source := from.View.Archive().Dir() + ":" + from.View.Ref().String()
			err := r.restore(ctx, from, source)
			if err == nil {
				all = append(all, Restored{f.Name, source, f.Bounds.Seqs()})
				break
			}
			if err != errNoCopy && !disk.LostForGood(err) { // After a wrong or damaged candidate, the next one is tried.
				return all, err
			}
		}
	}
	return all, nil
}

// isSound reports whether the manifest (the recording's list of segments) lists a file, with the hash that it has now. Its
// fault then lies in the audit log, and no copy of the file would help.
func isSound(ctx context.Context, f store.File) bool {
	sum, _, err := disk.HashFile(ctx, f.Open)
	return err == nil && !f.Unlisted && sum == f.SHA256
}

// A restorer restores one segment.
type restorer struct {
	file store.File
	hash string // the SHA-256 that the file should have
	by   string // the user, for the audit log
}

// candidates returns the files that may be exact copies.
func (r restorer) candidates(sources []*store.View) (files []store.File) {
	// If the description of the segment is lost, the file itself may still be intact, for example in the bucket.
	if r.file.IsLost() {
		files = append(files, r.file)
	}
	for _, source := range sources {
		for f := range source.Files() {
			if f.SHA256 == r.hash {
				files = append(files, f)
			}
		}
	}
	return files
}

// restore replaces the segment with the file from, if that has the right hash. The copy is checked on our disk, and recorded
// in the audit log, before it gets the segment's name.
func (r restorer) restore(ctx context.Context, from store.File, source string) error {
	v := r.file.View
	dir, err := v.Archive().Disk()
	if err != nil {
		return err
	}
	const temp = disk.RecordingsDir + "/restored" + disk.TempSuffix // The lock of Change guards it.
	return v.Change(func(c *store.Change) error {
		defer dir.Remove(temp)
		info, err := r.fetch(ctx, from, dir, temp)
		if err != nil {
			return err
		}
		if err := r.protect(dir, info); err != nil {
			return err
		}
		entry := store.AuditEntry{
			Event: history.AuditRepair, Session: v.Ref().String(), By: r.by, File: r.file.Name, SHA256: r.hash,
			FirstSeq: info.Bounds.First, LastSeq: ledger.LastOf(info.Bounds.Seqs()), Reason: "the file is restored from " + source,
		}
		if err := c.Audit(entry); err != nil {
			return err
		}
		if err := dir.Mkdir(v.Ref().Dir()); err != nil {
			return err
		}
		// Replace demands a reason why nothing is lost. After protect, only a damaged form of the copy can have that name.
		if err := dir.Replace(temp, r.file.Name, disk.Copied(nil)); err != nil {
			return err
		}
		return r.list(c, info)
	})
}

// protect makes sure that the copy replaces only a damaged form of itself. A disk that was reset to an older state gives two
// segments one name. Then only their magics tell them apart: each has a random number in its seal (its stored description).
func (r restorer) protect(dir disk.Dir, replacement segment.Info) error {
	name := r.file.Name
	seal, err := segment.ReadSeal(dir.Opener(name))
	present := seal.Magic
	if err != nil {
		present = r.file.Magic // The seal is unreadable, so the manifest must say which segment this is.
	}
	switch {
	case present == replacement.Magic: // It is the same segment.
		return nil
	case present == r.file.Magic && !r.file.IsLost(): // It is another segment, which the manifest lists and readers use.
		return errNoCopy
	case dir.Missing(name):
		return nil
	}
	// Nothing describes this file, so nobody knows whether it has another copy.
	aside, err := dir.SetAside(name)
	if err != nil {
		return err
	}
	r.file.View.Archive().Options().Log.Warn("an unknown file had the name of a segment, and is kept under another name", "file", dir.Path(aside))
	return nil
}

// fetch copies a file to temp, and checks what is then on the disk.
func (r restorer) fetch(ctx context.Context, from store.File, dir disk.Dir, temp string) (info segment.Info, err error) {
	in, err := from.Open()
	if err != nil {
		return info, err
	}
	defer in.Close()
	defer dir.Remove(temp + disk.TempSuffix) // A failed write leaves it.
	if err := dir.WriteFile(temp, in); err != nil {
		return info, err
	}
	info.SHA256, info.Size, err = disk.HashFile(ctx, dir.Opener(temp))
	if err != nil {
		return info, err
	}
	if info.SHA256 != r.hash {
		return info, errNoCopy
	}
	seal, err := segment.ReadSeal(dir.Opener(temp))
	info.Summary = seal.Summary
	return info, err
}

// list makes the manifest describe the restored file.
func (r restorer) list(c *store.Change, info segment.Info) error {
	if err := c.Append(history.Entry{Sealed: &info}); err != nil {
		return err
	}
	if u := r.file.Upload; u != nil && u.Moved { // The manifest says that only the uploaded copy is left, which is no longer true.
		local := *u
		local.Moved = false
		if err := c.Append(history.Entry{Uploaded: &local}); err != nil {
			return err
		}
	}
	return cache.RemoveUpTo(c.View(), ledger.MaxSeq) // Cached results may have been computed from the changed messages.
}
