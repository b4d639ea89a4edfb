package bucket

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// This file has three small things that concern repairs and restores: the copies of the audit log from which a repair mends
// damaged lines, the rule that keeps the setting keep_local from deleting restored segments, and the test whether a repair
// has added a file to a bucket.

// AuditCopies lists the pieces of the audit log that the directory a has uploaded to source. The result is empty unless source
// is a bucket.
func AuditCopies(a, source *store.Archive) (copies []history.Copy, err error) {
	url := source.Dir()
	if !IsURL(url) {
		return nil, nil
	}
	node, err := a.ID()
	if err != nil {
		return nil, err
	}
	c := clientOf(source)
	// Each directory uploads below its own ID. The URL of source may or may not end with that ID already.
	withoutNode := strings.TrimSuffix(strings.TrimSuffix(url, "/"), "/"+node)
	b, err := c.bucket(withoutNode)
	if err != nil {
		return nil, err
	}
	l, err := b.List(c.ctx, node+"/"+auditPrefix)
	for _, s := range logObjectsIn(l) {
		open := func() (vfs.File, error) {
			content, err := b.Open(c.ctx, s.object)
			return objectFile{content: content}, err
		}
		copies = append(copies, history.Copy{Name: b.URL(s.object.Key), Offset: s.offset, End: s.end(), Open: open})
	}
	return copies, err
}

// restoredFiles finds the segments that a restore has put into a directory.
//
// The setting keep_local deletes an old local file if the bucket has its copy, or has deleted (pruned) it on purpose. But a
// user may have restored the file just to undo that prune, and it is then the only copy. So such a file stays.
type restoredFiles struct {
	last   uint64          // the highest journal number at the last restore; later segments were not restored
	isKept map[string]bool // the names for which keep has returned true; nil until the audit log is read
}

// keep reports whether the local file of a segment must stay although the bucket has pruned it. It reads the audit log only
// once, because no restore changes an open archive.
func (r *restoredFiles) keep(dir disk.Dir, f store.File) (bool, error) {
	if r.isKept == nil {
		log := inventory.NewLog()
		onRestart := func() {} // The log is read only once, so there is nothing to forget.
		err := new(history.Follower).Read(dir, onRestart, func(e store.AuditEntry, offset int64) {
			log.Apply(e, offset)
			if e.Event == history.AuditRestore {
				r.last = log.LastJournal()
			}
		})
		if err != nil {
			return false, err
		}
		r.isKept = map[string]bool{}
	}
	if f.Number > r.last { // A segment has the number of its journal.
		return false, nil
	}
	r.isKept[f.Name] = true
	f.View.Archive().Options().Log.Info("a restored segment stays in spite of keep_local, because the bucket has pruned it", "file", f.Name)
	return true, nil
}

// IsPatch reports whether f is a file that a repair has added to a bucket. The key of a file begins with the ID of its
// uploader, and that uploader's audit log says whether it was a repair.
func IsPatch(f store.File) bool {
	c, isBucket := f.View.Archive().Backend().(*backend)
	if !isBucket {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	k, _ := parseKey(f.Name)
	return c.logs.of(k.node).IsPatch
}
