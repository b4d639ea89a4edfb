package bucket

import (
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
// one View (c.shown). From the audit logs it keeps the holds of each directory (c.logs.holds), and the directories on hold for each
// session name (c.logs.held). refreshNow lists the bucket again, which updates all of these.

// holdsByDir returns the holds of each directory, from the logs of all nodes. Within the log of a node, the order counts and
// not the clock. A node does not know a hold on the bucket, so it cannot end one. But a release on the bucket also ends the
// earlier holds of the nodes.
func holdsByDir(logs map[string][]store.AuditEntry) history.HoldsByName {
	holds, onBucket := history.HoldsByName{}, history.HoldsByName{}
	var commands []store.AuditEntry // made on the bucket
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		for _, e := range logs[node] {
			if e.Session == "" || !e.Event.IsDecision() {
				continue
			}
			if e.File != "" {
				commands = append(commands, e)
				continue
			}
			ref, _ := store.ParseRef(e.Session)
			dir := partDir(node, ref)
			if e.Event == history.AuditHold { // A hold that is placed again counts from its later time.
				holds.End(dir, e.Hold().Is)
			}
			holds.Apply(dir, e)
		}
	}
	slices.SortStableFunc(commands, func(a, b store.AuditEntry) int { return a.Time.Compare(b.Time) })
	for _, e := range commands {
		onBucket.Apply(e.File, e)
		holds.End(e.File, func(h store.Hold) bool { return e.Releases(h) && !e.Time.Before(h.Time) })
	}
	for dir, more := range onBucket {
		holds[dir] = holds[dir].With(more...)
	}
	return holds
}

// heldByName returns the directories on hold for each channel and session, by nameOf.
func heldByName(holds history.HoldsByName) map[store.Ref][]string {
	held := map[store.Ref][]string{}
	for _, dir := range slices.Sorted(maps.Keys(holds)) {
		_, name, _ := strings.Cut(dir, "/")
		ref, _ := store.ParseRef(name)
		held[nameOf(ref)] = append(held[nameOf(ref)], dir)
	}
	return held
}

// holdsOf returns the holds of the parts of a recording, or else those that the recording borrows.
func (c *backend) holdsOf(ref store.Ref, t take) (holds store.Holds, areBorrowed bool) {
	if own := c.holdsOfDirs(dirsOf(t.parts)); own != nil {
		return own, false
	}
	holds = c.holdsOfDirs(c.lenders(ref, t))
	return holds, holds != nil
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

func (c *backend) holdsOfDirs(dirs []string) (holds store.Holds) {
	for _, dir := range dirs {
		holds = holds.With(c.logs.holds[dir]...)
	}
	return holds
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

// setHold places or ends a hold on each node's part of a recording. A release ends only
// a hold that the recording shows: one of its own, or else a borrowed one.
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
	staysHeld := e.Event != history.AuditRelease
	if err := c.bucket.SetLegalHold(c.client.ctx, staysHeld, objects...); err != nil {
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
	return c.checkEffect(v, e, dirs)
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
func (c *backend) checkEffect(v *store.View, e store.AuditEntry, dirs []string) error {
	c.mu.Lock()
	holds := c.holdsOfDirs(dirs)
	c.mu.Unlock()
	isLost := e.Event == history.AuditHold && !holds.Has(e.Hold())
	if isLost || slices.ContainsFunc(holds, e.Releases) {
		return fmt.Errorf("%v: the %s has no effect, because the audit log has an entry with a later time; check the clocks", v.Ref(), e.Event)
	}
	return nil
}
