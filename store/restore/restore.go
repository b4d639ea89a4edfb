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

// errNoCopy means that a file is not the wanted one, or lacks what it would replace.
var errNoCopy = errors.New("the file is another segment")

// Segments restores each segment of a recording that has one of the faults. The copy may
// be its own uploaded one, or belong to a source. The argument by names the user for the
// audit log. The caller then verifies the recording again.
func Segments(ctx context.Context, v *store.View, faults []store.Fault, sources []*store.View, by string) (all []Restored, err error) {
	for f := range v.Files() {
		r := restorer{file: f, hash: f.Hash, by: by}
		hasFault := slices.ContainsFunc(faults, func(fault store.Fault) bool { return fault.File == f.Name })
		if !hasFault || f.Rank > 0 || r.hash == "" || isSound(ctx, f) {
			continue
		}
		for _, from := range r.candidates(sources) {
			source := from.View.Archive().Dir() + ":" + from.View.Ref().String()
			err := r.restore(ctx, from, source)
			if err == nil {
				all = append(all, Restored{f.Name, source, f.Bounds.Seqs()})
				break
			}
			if err != errNoCopy && !disk.LostForGood(err) {
				return all, err
			}
		}
	}
	return all, nil
}

// isSound reports whether a file has the hash that its manifest has. Its fault then lies in the audit log, and no copy of the
// file would help.
func isSound(ctx context.Context, f store.File) bool {
	sum, _, err := disk.HashFile(ctx, f.Open)
	return err == nil && !f.Unlisted && sum == f.SHA256
}

// A restorer restores one segment.
type restorer struct {
	file store.File
	hash string
	by   string
}

// candidates returns the files that may be exact copies.
func (r restorer) candidates(sources []*store.View) (files []store.File) {
	if r.file.IsLost() { // Only its line may be lost, while the bucket has the file.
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
		if err := dir.Replace(temp, r.file.Name, disk.Copied(nil)); err != nil { // Only a damaged form of the copy can be there.
			return err
		}
		return r.list(c, info)
	})
}

// protect makes sure that the copy replaces only a damaged form of itself. A disk that has gone back
// in time gives two segments one number, and then only their random magics tell them apart.
func (r restorer) protect(dir disk.Dir, replacement segment.Info) error {
	name := r.file.Name
	seal, err := segment.ReadSeal(dir.Opener(name))
	present := seal.Magic
	if err != nil {
		present = r.file.Magic
	}
	switch {
	case present == replacement.Magic:
		return nil
	case present == r.file.Magic && !r.file.IsLost(): // Readers use this segment.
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
	if u := r.file.Upload; u != nil && u.Moved {
		local := *u
		local.Moved = false
		if err := c.Append(history.Entry{Uploaded: &local}); err != nil {
			return err
		}
	}
	return cache.RemoveUpTo(c.View(), ledger.MaxSeq) // It may have been made from changed messages.
}
