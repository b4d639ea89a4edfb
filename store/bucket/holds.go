package bucket

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"weak"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// applyHolds places and releases the holds that the logs of all nodes name.
func applyHolds(holds history.Holds, logs map[string][]store.AuditEntry) {
	latest, onBucket := lastHolds{}, lastHolds{}
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		for _, e := range logs[node] {
			ref, _ := store.ParseRef(e.Session)
			dir := partDir(node, ref)
			latest.add(cmp.Or(e.File, dir), node, e)
			onBucket.add(e.File, node, e)
		}
	}
	for dir, last := range latest {
		if onBucket[dir].entry.Event == history.AuditHold { // A node does not know this hold, so its release cannot end it.
			last = onBucket[dir]
		}
		holds.Apply(dir, last.entry)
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
		own := c.firstHold(dirsOf(parts.([]*part)))
		stray := c.firstHold(c.strays[nameOf(v.Ref())])
		c.loader.SetHold(v, cmp.Or(own, stray), own == nil && stray != nil)
	}
}

func (c *catalog) firstHold(dirs []string) (hold *store.Hold) {
	for _, dir := range dirs {
		hold = cmp.Or(hold, c.logs.holds[dir])
	}
	return hold
}

func (c *catalog) straysOf(v *store.View) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.strays[nameOf(v.Ref())]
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
	uploads, logEnds := c.nodes, c.logs.ends
	c.mu.Unlock()
	for _, node := range nodes {
		isUploader, isKnown := uploads[node]
		hasNews := !isKnown && node != c.own.copy.node
		if isUploader && node != holdsFolder {
			next, err := c.bucket.List(ctx, auditKey(node, logEnds[node]))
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

// SetHold places or releases a hold on each node's part of a recording. A release ends only
// the hold that the recording shows: its own one, or else the strays of its name.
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
	if !on && v.Protection().Borrowed {
		dirs = c.straysOf(v)
		c.client.opts.Log.Warn("the release ends holds whose segments are not in the bucket, and which may mean another take", "directories", dirs)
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
	return c.checkEffect(v, e.Event, dirs)
}

// checkEffect fails unless a hold or a release of dirs has had its effect on a recording.
func (c *catalog) checkEffect(v *store.View, event history.AuditEvent, dirs []string) error {
	c.mu.Lock()
	isOn := c.firstHold(dirs) != nil
	c.mu.Unlock()
	if isOn != (event == history.AuditHold) {
		return fmt.Errorf("%v: the %s has no effect, because the audit log has an entry with a later time; check the clocks", v.Ref(), event)
	}
	if other := v.Protection().Hold; !isOn && other != nil {
		return fmt.Errorf("%v is released, but the hold %q of another node's recording still protects it, because that may have the same messages; "+
			"release it again to end that hold too", v.Ref(), other.Reason)
	}
	return nil
}
