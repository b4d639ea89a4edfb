package backup

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/snapshot"
)

// This file restores what a recording has besides its segments: its hold, its snapshots, and its manifest, which lists all of
// them. A backup's manifest may be older than the restored audit log, and a bucket has none. So the restore collects what the
// manifest must say, and appends the difference to the newest manifest that it can continue.
//
// A restoration is one whole restore, and a restoredRecording is its work on one recording. r.log is the restored audit log, and
// r.manifest collects what the manifest must say. r.to is the new archive, into which add copies a file. An error ends the
// restore, while addFault only reports a file that cannot be restored. sealedOf returns what a backup's manifest says.

// directories returns the backups whose audit logs the restored one continues, the newest first. Unlike a bucket, they have
// manifests, snapshots and journals.
func (r *restoration) directories() []*source {
	return slices.DeleteFunc(r.ancestors(), (*source).isBucket)
}

// holds returns the holds in the audit log, and those that only a backup's manifest has. If the log has the line that placed a
// manifest's hold, and lacks that hold now, then it was released.
func (r *restoredRecording) holds() store.Holds {
	name := r.ref.String()
	holds := r.log.Holds[name]
	for _, s := range r.directories() {
		for _, h := range s.sealedOf(r.ref).Holds {
			isItsLine := func(e store.AuditEntry) bool { return e.Event == history.AuditHold && h.Is(e.Hold()) }
			if !slices.ContainsFunc(r.log.actions[name], isItsLine) {
				holds = holds.With(h)
			}
		}
	}
	return holds
}

// addSnapshots copies the snapshots that the log has not removed or replaced.
func (r *restoredRecording) addSnapshots(ctx context.Context) error {
	last := map[string]store.AuditEntry{} // the last line of the log about each file
	for _, e := range r.log.actions[r.ref.String()] {
		last[e.File] = e
	}
	for _, from := range r.directories() {
		v := from.recordings.View(r.ref)
		for seq, s := range from.sealedOf(r.ref).Snapshots {
			name := r.ref.File(disk.SnapshotName(seq))
			if isRemoved := s == nil; isRemoved || r.to.has(name) {
				continue
			}
			e, isLogged := last[name]
			isCurrent := !isLogged || e.Event == history.AuditSnapshot && e.SHA256 == s.Sum
			if !isCurrent || snapshot.Check(v, seq) != nil {
				continue
			}
			if err := r.to.add(ctx, name, fileOf(from.dir, name)); err != nil {
				return err
			}
			r.manifest.Snapshots[seq] = s
		}
	}
	for _, name := range slices.Sorted(maps.Keys(last)) {
		if last[name].Event == history.AuditSnapshot && !r.to.has(name) {
			r.addFault(r.ref, name, moldcast.Range{}, "no backup has an intact copy of this snapshot, and a bucket has no snapshots")
		}
	}
	return nil
}

func (r *restoration) addManifests(ctx context.Context) error {
	for _, recording := range r.recordings {
		if err := recording.addManifest(ctx); err != nil {
			return err
		}
	}
	return nil
}

// addManifest writes the manifest, so that it says what r.manifest has collected.
func (r *restoredRecording) addManifest(ctx context.Context) error {
	name := r.ref.File(disk.ManifestFile)
	base, lines := r.baseManifest(name)
	changes := base.ChangesTo(&r.manifest)
	if base.Size() == 0 && len(changes) == 0 { // A recording that lies only in a journal has no manifest yet.
		return nil
	}
	if err := r.to.add(ctx, name, lines); err != nil {
		return err
	}
	return r.to.appendTo(name, changes, r.now)
}

// baseManifest returns the newest manifest that can be continued, or an empty one. Appended lines can neither undo the removal
// of a segment nor take back that it was listed. So a manifest is useless if it has removed a segment that is now restored, or
// lists one that is now left out.
func (r *restoredRecording) baseManifest(name string) (*history.Manifest, content) {
	for _, s := range r.directories() {
		m, err := new(history.Manifest).Continue(s.dir, name) // Continuing an empty manifest reads the whole file.
		endsRemoval := slices.ContainsFunc(slices.Collect(maps.Keys(m.Removed)), func(n uint64) bool { return !r.manifest.Removed[n] })
		listsLeftOut := slices.ContainsFunc(slices.Collect(maps.Keys(m.Segments)), func(n uint64) bool { return r.manifest.Segments[n] == nil && !r.manifest.Removed[n] })
		if err == nil && !m.IsBroken() && !endsRemoval && !listsLeftOut {
			return m, linesOf(s.dir, name, m.Size())
		}
	}
	return new(history.Manifest), contentAt(strings.NewReader(""))
}
