package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"sync"
	"weak"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// auditLogs are the audit logs of all nodes, as the last listing has shown them.
type auditLogs struct {
	pieces  []s3.Object
	entries []store.AuditEntry // in order of time
	breaks  []store.Break
	holds   history.Holds // by the directory of a part
}

// readAudit checks the audit log of each node, and applies the holds of all.
func (c *catalog) readAudit(pieces []s3.Object) error {
	if slices.Equal(pieces, c.logs.pieces) {
		return nil
	}
	contents := make([][]byte, len(pieces))
	err := inParallel(len(pieces), func(i int) (err error) {
		contents[i], err = c.bucket.ReadAll(c.client.ctx, pieces[i])
		return err
	})
	if err != nil {
		return err
	}
	byNode := map[string][]byte{}
	for i, o := range pieces {
		node := path.Dir(o.Key)
		byNode[node] = append(byNode[node], contents[i]...)
	}
	logs := auditLogs{pieces: pieces, holds: history.Holds{}}
	maps.Copy(logs.holds, c.logs.holds) // A piece that vanishes releases nothing.
	logs.parse(byNode)
	c.logs = logs
	return nil
}

func (l *auditLogs) parse(byNode map[string][]byte) {
	latest, onBucket := lastHolds{}, lastHolds{}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		var chain history.Chain
		entries := history.Parse[store.AuditEntry](byNode[node], &chain)
		for _, b := range chain.BreaksOf(entries) {
			b.Problem = fmt.Sprintf("of node %s %s", node, b.Problem)
			l.breaks = append(l.breaks, b)
		}
		for _, e := range entries {
			ref, _ := store.ParseRef(e.Session)
			dir := partDir(node, ref)
			latest.add(cmp.Or(e.File, dir), node, e)
			onBucket.add(e.File, node, e)
		}
		l.entries = append(l.entries, entries...)
	}
	slices.SortStableFunc(l.entries, func(a, b store.AuditEntry) int { return a.Time.Compare(b.Time) })
	for dir, last := range latest {
		if onBucket[dir].entry.Event == history.AuditHold { // A node does not know this hold, so its release cannot end it.
			last = onBucket[dir]
		}
		l.holds.Apply(dir, last.entry)
	}
}

// lastHolds has the last hold or release for the directory of each part.
type lastHolds map[string]loggedEntry

type loggedEntry struct {
	entry store.AuditEntry
	node  string // whose log has it
}

func (l lastHolds) add(dir, node string, e store.AuditEntry) {
	changesHold := e.Event == history.AuditHold || e.Event == history.AuditRelease
	// Within one log, the order counts and not the clock.
	isLater := l[dir].node == node || !e.Time.Before(l[dir].entry.Time)
	if changesHold && isLater {
		l[dir] = loggedEntry{e, node}
	}
}

// showHolds puts each recording on hold that has a part on hold. It also forgets the
// Views that nobody uses any more.
func (c *catalog) showHolds() {
	for key, parts := range c.shown.Range {
		v := key.(weak.Pointer[store.View]).Value()
		if v == nil {
			c.shown.Delete(key)
			continue
		}
		var hold *store.Hold
		for _, p := range parts.([]*part) {
			hold = cmp.Or(hold, c.logs.holds[p.dir])
		}
		c.loader.SetHold(v, hold)
	}
}

func (c *catalog) ReadHolds() error { return c.refresh() }

func (c *catalog) AuditLog() ([]store.AuditEntry, []store.Break, error) {
	err := c.refresh()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.logs.entries, c.logs.breaks, err
}

// ownLog is the audit log of what this process does to a bucket. It has a node ID of its own.
type ownLog struct {
	mu    sync.Mutex
	lines []byte
	prev  string // hash of the last line
	copy  auditCopy
}

// Audit uploads the entry even after an interruption.
func (c *catalog) Audit(e store.AuditEntry) error {
	l := &c.own
	l.mu.Lock()
	defer l.mu.Unlock()
	line, err := history.Line(l.prev, e)
	if err != nil {
		return err
	}
	l.prev = history.HashOf(line)
	l.lines = append(append(l.lines, line...), '\n')
	return l.copy.update(context.Background(), io.NewSectionReader(bytes.NewReader(l.lines), 0, int64(len(l.lines))))
}

// SetHold places or releases a hold on each node's part of a recording.
func (c *catalog) SetHold(v *store.View, e store.AuditEntry) error {
	on := e.Event == history.AuditHold
	var objects []s3.Object
	for f := range v.Files() {
		objects = append(objects, heldObjects(*f.Upload)...)
	}
	// The objects come first, so that the command can be repeated after an error.
	if err := c.bucket.SetLegalHold(c.client.ctx, on, objects...); err != nil {
		return err
	}
	for _, p := range c.partsOf(v) {
		e.File = p.dir
		if err := c.Audit(e); err != nil {
			return err
		}
	}
	if err := c.refreshNow(); err != nil {
		return err
	}
	if isOn := v.Protection().Hold != nil; isOn != on {
		return fmt.Errorf("%v: the %s has no effect, because the audit log has an entry with a later time; check the clocks", v.Ref(), e.Event)
	}
	return nil
}

// CheckHold returns nil only if a prune of each bucket that has segments of a local
// recording would see its hold. It reads the buckets as that prune does. Call it after Upload.
func CheckHold(v *store.View) error {
	a := v.Archive()
	c := clientOf(a)
	if c == nil || a.Uploads() && c.opts.URL == "" {
		return errors.New("this command has no key bucket")
	}
	dirs := map[string][]string{} // by the URL of their bucket
	for f := range v.Files() {
		countsOnCopy := f.State == store.Moved || f.State == store.Uploaded && a.Uploads()
		if countsOnCopy && f.Rank == 0 {
			dirs[f.Upload.URL] = append(dirs[f.Upload.URL], path.Dir(f.Upload.Key))
		}
	}
	for _, url := range slices.Sorted(maps.Keys(dirs)) {
		if err := checkHeld(url, c.opts, dirs[url]); err != nil {
			return err
		}
	}
	return nil
}

// checkHeld fails if a recording of a bucket has a part in one of dirs, and is not on hold.
func checkHeld(url string, o Options, dirs []string) error {
	c, err := openCatalog(url, o)
	if err != nil {
		return err
	}
	defer c.archive.Close()
	for _, v := range c.archive.Views() {
		isOurs := slices.ContainsFunc(c.partsOf(v), func(p *part) bool { return slices.Contains(dirs, p.dir) })
		if isOurs && v.Protection().Hold == nil {
			return fmt.Errorf("%s has segments of it as %v, and shows no hold for them", url, v.Ref())
		}
	}
	return nil
}
