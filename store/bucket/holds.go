package bucket

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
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
	sizes   map[string]int64 // of the log of each node
	holds   history.Holds    // by the directory of a part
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
	logs := auditLogs{pieces: pieces, sizes: map[string]int64{}, holds: history.Holds{}}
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
		l.sizes[node] = int64(len(byNode[node]))
		breaks := chain.BreaksOf(entries)
		// A piece has whole lines, and at least one. So it is never an unfinished append.
		isEmptyPiece := func(o s3.Object) bool { return o.Size == 0 && path.Dir(o.Key) == node }
		if chain.Offset < l.sizes[node] || slices.ContainsFunc(l.pieces, isEmptyPiece) {
			breaks = append(breaks, store.Break{Line: len(entries) + 1, Problem: "is damaged"})
		}
		for _, b := range breaks {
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

// showHolds puts each recording on hold that has a part on hold, or a stray hold of its
// name. It also forgets the Views that nobody uses any more.
func (c *catalog) showHolds() {
	c.strays = c.findStrays()
	for key, parts := range c.shown.Range {
		v := key.(weak.Pointer[store.View]).Value()
		if v == nil {
			c.shown.Delete(key)
			continue
		}
		var hold *store.Hold
		for _, dir := range slices.Concat(dirsOf(parts.([]*part)), c.strays[nameOf(v.Ref())]) {
			hold = cmp.Or(hold, c.logs.holds[dir])
		}
		c.loader.SetHold(v, hold)
	}
}

// findStrays returns the directories on hold that belong to no shown recording, by channel
// and session. Their node has uploaded nothing of it yet, or its part was pruned. Any take
// of that name may then hold the same messages.
func (c *catalog) findStrays() map[store.Ref][]string {
	if c.only != "" {
		return nil // The parts of the other nodes are hidden on purpose.
	}
	unshown := maps.Clone(c.logs.holds)
	for _, v := range c.archive.Views() {
		for _, p := range c.partsOf(v) {
			delete(unshown, p.dir)
		}
	}
	strays := map[store.Ref][]string{}
	for _, dir := range slices.Sorted(maps.Keys(unshown)) {
		_, name, _ := strings.Cut(dir, "/")
		if ref, ok := store.ParseRef(name); ok {
			strays[nameOf(ref)] = append(strays[nameOf(ref)], dir)
		}
	}
	return strays
}

// nameOf returns the channel and the session without the take.
func nameOf(r store.Ref) store.Ref { return store.Ref{Channel: r.Channel, Session: r.Session} }

func dirsOf(parts []*part) (dirs []string) {
	for _, p := range parts {
		dirs = append(dirs, p.dir)
	}
	return dirs
}

// readNewHolds refreshes the catalog at once if a hold may have arrived since
// the last listing. That costs a few requests, and a listing may cost thousands.
//
// A command on the bucket logs under a new ID. A node appends a piece to its log.
func (c *catalog) readNewHolds(ctx context.Context) error {
	nodes, err := c.bucket.Folders(ctx)
	if err != nil {
		return err
	}
	c.mu.Lock()
	uploads, logSizes := c.nodes, c.logs.sizes
	c.mu.Unlock()
	for _, node := range nodes {
		isUploader, isKnown := uploads[node]
		hasNews := !isKnown && node != c.own.copy.node
		if isUploader {
			next, err := c.bucket.List(ctx, auditKey(node, logSizes[node]))
			if err != nil {
				return err
			}
			hasNews = len(next) > 0
		}
		if hasNews {
			return c.refreshNow()
		}
	}
	return nil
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
	dirs := dirsOf(c.partsOf(v))
	if !on {
		c.mu.Lock()
		dirs = append(dirs, c.strays[nameOf(v.Ref())]...)
		c.mu.Unlock()
	}
	for _, dir := range dirs {
		e.File = dir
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
