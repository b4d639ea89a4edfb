package bucket

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// This file decides which recordings of a bucket are on hold, so that no prune deletes them. A hold is an entry in an audit
// log, and concerns one part: the directory in which one node has uploaded its copy of a recording. It has one of two origins:
//
//   - A node has placed it on its own archive. The entry names the session, and the part is that node's.
//   - A command has placed it on the bucket. The entry names the directory of the part in its File.
//
// The hold of one part protects the whole recording. It also protects each other recording of that session name, unless the two
// are proved to differ. Such a recording borrows the hold, and the directory on hold is its lender. When in doubt, data is
// kept.
//
// The backend shows a bucket as one archive. It joins the parts that have the same messages into a take, and shows each take as
// one View (c.shown). From the audit logs it keeps the hold of each directory (c.logs.holds), and the directories on hold for each
// session name (c.logs.held). refreshNow lists the bucket again, which updates all of these.

// applyHolds fills holds from the logs of all nodes. For each directory, the latest hold or release counts.
func applyHolds(holds history.Holds, logs map[string][]store.AuditEntry) {
	latest, onBucket := lastHolds{}, lastHolds{} // of both origins, and only of commands on the bucket
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		for _, e := range logs[node] {
			ref, _ := store.ParseRef(e.Session)
			dir := partDir(node, ref)
			latest.add(cmp.Or(e.File, dir), node, e)
			onBucket.add(e.File, node, e) // A node's own entry has no File, so it lands under "", which is never looked up.
		}
	}
	for dir, last := range latest {
		if onBucket[dir].entry.Event == history.AuditHold { // A node does not know a hold on the bucket, so the node's release cannot end it.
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

// heldByName returns the directories on hold for each channel and session, by nameOf.
func heldByName(holds history.Holds) map[store.Ref][]string {
	held := map[store.Ref][]string{}
	for _, dir := range slices.Sorted(maps.Keys(holds)) {
		_, name, _ := strings.Cut(dir, "/")
		ref, _ := store.ParseRef(name)
		held[nameOf(ref)] = append(held[nameOf(ref)], dir)
	}
	return held
}

// holdOf returns the hold of one of the parts of a recording, or else a hold that the recording borrows.
func (c *backend) holdOf(ref store.Ref, t take) (hold *store.Hold, isBorrowed bool) {
	if own := c.firstHold(dirsOf(t.parts)); own != nil {
		return own, false
	}
	hold = c.firstHold(c.lenders(ref, t))
	return hold, hold != nil
}

// lenders returns the directories on hold that may have the messages of a recording: all with its session name that are not
// proved to differ. Such a part may not be joined with the recording only because nothing can be compared. Its node may not
// have uploaded the common messages yet, or the segment with them may be pruned, damaged or deleted.
func (c *backend) lenders(ref store.Ref, t take) []string {
	if c.onlyNode != "" {
		return nil // The parts of the other nodes are hidden on purpose.
	}
	dirs := slices.Clone(c.logs.held[nameOf(ref)])
	for _, p := range t.parts { // Nodes may have given the same session different names; see aliasesOf.
		dirs = append(dirs, c.logs.held[nameOf(p.ref)]...)
	}
	slices.Sort(dirs)
	return slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool { return slices.Contains(t.differsFrom, dir) })
}

func (c *backend) firstHold(dirs []string) (hold *store.Hold) {
	for _, dir := range dirs {
		hold = cmp.Or(hold, c.logs.holds[dir])
	}
	return hold
}

// nameOf returns the channel and the session without the take, which is the number that tells recordings of one session apart.
func nameOf(r store.Ref) store.Ref { return store.Ref{Channel: r.Channel, Session: r.Session} }

func dirsOf(parts []*part) (dirs []string) {
	for _, p := range parts {
		dirs = append(dirs, p.dir)
	}
	return dirs
}

// readNewHolds refreshes the backend at once if a hold has arrived since the last listing. The log lines with a hold are
// also copied to holdsFolder, so the check lists only that folder. A whole listing may cost thousands of requests.
func (c *backend) readNewHolds(ctx context.Context) error {
	l, err := c.bucket.List(ctx, holdsFolder+"/")
	if err != nil {
		return err
	}
	c.mu.Lock()
	known := c.logs.copies
	c.mu.Unlock()
	if slices.Equal(logObjectsIn(l), known) {
		return nil
	}
	return c.refreshNow()
}

// setHold places or releases a hold on each node's part of a recording. A release ends only
// the hold that the recording shows: its own one, or else the borrowed ones.
func (c *backend) setHold(v *store.View, e store.AuditEntry) (err error) {
	on := e.Event == history.AuditHold
	dirs := dirsOf(c.partsOf(v))
	if !on && v.Protection().Borrowed { // A borrowed hold is released at its lenders.
		dirs, err = c.unshownLenders(v)
		if err != nil {
			return err
		}
		c.client.opts.Log.Warn("the release ends holds whose segments are not in the bucket, and which may mean another take", "directories", dirs)
	}
	var objects []s3.Object
	for f := range v.Files() {
		objects = append(objects, heldObjects(*f.Upload)...)
	}
	// The object store's own legal hold is changed before the audit log, so that the command can be repeated after an error.
	if err := c.bucket.SetLegalHold(c.client.ctx, on, objects...); err != nil {
		return err
	}
	for _, dir := range dirs {
		e.File = dir
		if err := c.audit(e); err != nil {
			return err
		}
	}
	if err := c.refreshNow(); err != nil {
		return err
	}
	return c.checkEffect(v, e.Event, dirs)
}

// unshownLenders returns the lenders that a release of v should end. A lender without a visible segment has no name of its own,
// so on the bucket it can be released only through a borrower. If a lender belongs to a visible recording, it fails: the user
// must release that recording instead.
func (c *backend) unshownLenders(v *store.View) ([]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	dirs := c.lenders(v.Ref(), c.shown[v])
	for _, other := range c.views.Named(v.Ref().Session) {
		if slices.ContainsFunc(c.shown[other].parts, func(p *part) bool { return slices.Contains(dirs, p.dir) }) {
			return nil, fmt.Errorf("%v is protected by the hold of %v, which may have the same messages; release that recording", v.Ref(), other.Ref())
		}
	}
	return dirs, nil
}

// checkEffect fails unless a hold or a release of dirs has had its effect on a recording.
func (c *backend) checkEffect(v *store.View, event history.AuditEvent, dirs []string) error {
	c.mu.Lock()
	isOn := c.firstHold(dirs) != nil
	c.mu.Unlock()
	if isOn != (event == history.AuditHold) {
		return fmt.Errorf("%v: the %s has no effect, because the audit log has an entry with a later time; check the clocks", v.Ref(), event)
	}
	if other := v.Protection().Hold; !isOn && other != nil {
		return fmt.Errorf("%v is released, but the hold %q of another node's recording still protects it, because that may have the same messages; "+
			"repeat the command if that hold should end too", v.Ref(), other.Reason)
	}
	return nil
}
