package backup

import (
	"bytes"
	"context"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// This file is the first step of a restoration, which builds a new archive (r.to) from copies of a lost one (r.sources). Files
// are collected in the stage, a folder that readers ignore until the restore is complete. This step puts the audit log there,
// and leaves its content in r.log for the later steps.

// A restoredLog is what the audit log of the restored archive says. That log is restored first, and decides all later steps:
// which segments have existed and with which hashes, which were pruned, and which journals were still open.
type restoredLog struct {
	*inventory.Log
	isSealed map[string]bool               // by the name of a journal
	isIdle   map[string]bool               // by the name of an open journal: the log names none of its recordings
	actions  map[string][]store.AuditEntry // by recording: the lines about its holds, restored segments and snapshots
	target   string                        // the bucket folder of the last upload
}

// apply enters the next line of the log.
func (l *restoredLog) apply(e store.AuditEntry, offset int64) {
	l.Apply(e, offset)
	if isOfWholeArchive := e.Session == ""; e.Event == history.AuditRestore && isOfWholeArchive {
		clear(l.isIdle) // An earlier restore has already reported the idle journals that it lacked.
	}
	switch e.Event {
	case history.AuditOpened:
		l.isIdle[e.File] = len(e.Recordings) == 0
	case history.AuditSealed:
		delete(l.isIdle, e.File)
		l.isSealed[e.File] = true
	case history.AuditUploaded:
		l.target = e.File
	case history.AuditHold, history.AuditRestore, history.AuditSnapshot, history.AuditSnapshotRemoved:
		l.actions[e.Session] = append(l.actions[e.Session], e)
	}
}

// addLog copies the audit log of the newest source, which is the first one. A source has diverged if the restored log does not
// continue its own. It then has another history, so later steps cannot take its files as they are.
func (r *restoration) addLog(ctx context.Context) error {
	if err := r.to.add(ctx, disk.AuditFile, contentAt(bytes.NewReader(r.sources[0].log))); err != nil {
		return err
	}
	if err := r.mendLog(); err != nil {
		return err
	}
	log, err := r.to.stage().ReadFile(disk.AuditFile, math.MaxInt64)
	if err != nil {
		return err
	}
	for _, s := range r.sources {
		s.hasDiverged = !s.precedes(log)
	}
	r.log = restoredLog{Log: inventory.NewLog(), isSealed: map[string]bool{}, isIdle: map[string]bool{}, actions: map[string][]store.AuditEntry{}}
	onRestart := func() {} // The log is read only once, so there is nothing to forget.
	if err := new(history.Follower).Read(r.to.stage(), onRestart, r.log.apply); err != nil {
		return err
	}
	r.lastJournal = r.log.LastJournal() // The new archive must number its journals above it.
	hasTarget := slices.ContainsFunc(r.sources, func(s *source) bool { return s.name == r.log.target })
	if r.log.target != "" && !hasTarget {
		r.notef("the archive has uploaded to %s, which may be newer; unless that is lost, restore with it as a further --from", r.log.target)
	}
	return nil
}

// mendLog replaces the damaged lines of the restored log with those of the other sources, and appends entries that say so.
func (r *restoration) mendLog() error {
	mended, err := history.Restore(r.to.dir, staged(disk.AuditFile), func() (copies []history.Copy) {
		for _, s := range r.sources {
			open := func() (vfs.File, error) { return vfs.NewMemFile(s.log), nil }
			copies = append(copies, history.Copy{Name: s.name, End: int64(len(s.log)), Open: open})
		}
		return copies
	})
	for _, lines := range mended {
		for _, e := range lines.Entries() {
			if err := r.audit(e); err != nil {
				return err
			}
		}
	}
	return err
}
