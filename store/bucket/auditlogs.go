package bucket

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// This file reads the audit logs of all nodes from a bucket. A node is one archive that uploads there, and its log consists of
// immutable objects, the pieces. The logs tell a reader which segments should exist, which were pruned, and which are on hold.
//
// A command that changes the bucket itself, such as prune or hold, must log that too. It acts as a node of its own; see ownLog.
//
// The backend is the reader of a bucket. Each of its refreshes lists all objects, and calls readAudit with c.mu held. The
// result stays in c.logs, for the later steps of that refresh and for the next one. A hold is an order to delete nothing, and
// a break is a place where the hash chain of a log is damaged.

// auditLogs are the audit logs of all nodes, as the last listing has shown them.
type auditLogs struct {
	objects []logObject // all pieces and their copies
	nodes   map[string]*nodeLog
	copies  []logObject            // the extra copies of the pieces that have a hold
	entries []store.AuditEntry     // in order of time
	notes   []store.Fault          // about holds that only a copy has
	holds   history.HoldsByName    // by the directory in which one node has uploaded one recording
	held    map[store.Ref][]string // the directories on hold, by channel and session
	settled inventory.Settled      // the faults that any node has repaired or accepted
	pruned  map[string]bool        // the keys of the segments that a prune of the bucket has logged
}

// readAudit updates c.logs from a listing. It checks the audit log of each node, and applies the holds of all nodes.
func (c *backend) readAudit(l listing) error {
	objects := logObjectsIn(l)
	if slices.Equal(objects, c.logs.objects) {
		return nil
	}
	logs := auditLogs{objects: objects, nodes: map[string]*nodeLog{}, settled: inventory.Settled{}, pruned: map[string]bool{}}
	pieces := map[string][]logObject{}
	for _, s := range objects {
		if s.isCopy {
			logs.copies = append(logs.copies, s)
		} else {
			pieces[s.node] = append(pieces[s.node], s)
		}
	}
	if err := c.readNodeLogs(l, pieces, logs.nodes); err != nil {
		return err
	}
	entries := map[string][]store.AuditEntry{}
	for _, node := range slices.Sorted(maps.Keys(logs.nodes)) {
		log := logs.nodes[node]
		entries[node] = slices.Clip(log.entries)
		logs.entries = append(logs.entries, log.entries...)
		for id, names := range log.Settled {
			logs.settled[id] = append(logs.settled[id], names...)
		}
	}
	for _, e := range logs.entries {
		if e.Event == history.AuditPrune {
			logs.pruned[e.File] = true // A node's prune of its own disk names a local file, which matches no key.
		}
	}
	if err := c.addCopiedHolds(&logs, entries); err != nil {
		return err
	}
	slices.SortStableFunc(logs.entries, func(a, b store.AuditEntry) int { return a.Time.Compare(b.Time) })
	logs.holds = holdsByDir(entries)
	logs.held = heldByName(logs.holds)
	c.logs = logs
	return nil
}

// readNodeLogs adds the log of each node to logs. Of a log that has only grown, it reads the new pieces.
func (c *backend) readNodeLogs(l listing, pieces map[string][]logObject, logs map[string]*nodeLog) error {
	bundled := map[string][]byte{}
	var unread []logObject
	for node, all := range pieces {
		log := c.logs.of(node)
		hasOnlyGrown := slices.Equal(log.pieces, all[:min(len(all), len(log.pieces))])
		if !hasOnlyGrown {
			log = newNodeLog(node)
		}
		logs[node] = log
		unread = append(unread, all[len(log.pieces):]...)
		// A bundle repeats many pieces in one object. It speeds up the first read of a command that needs few recordings,
		// but would hide a damaged piece from a check.
		needsFew := len(c.client.opts.Names) > 0 || c.client.opts.OnDemand
		mayUseBundles := needsFew && !c.client.opts.ChecksLogs
		if len(log.pieces) == 0 && mayUseBundles {
			bundled[node] = c.readBundles(l, all)
		}
	}
	contents, err := c.readLogObjects(unread, bundled)
	if err != nil {
		return err
	}
	for i, piece := range unread {
		log := logs[piece.node]
		log.add(piece, contents[i])
		if err := log.chain.Newer; err != nil {
			c.logs = auditLogs{} // The line has a newer format. The next listing must read it again, and fail too.
			return fmt.Errorf("%s: %w", c.bucket.URL(piece.node), err)
		}
	}
	return nil
}

// readLogObjects returns the content of each object. It saves the request if the bundled beginning of that node's log has the
// content.
func (c *backend) readLogObjects(objects []logObject, bundled map[string][]byte) ([][]byte, error) {
	contents := make([][]byte, len(objects))
	return contents, store.InParallel(len(objects), func(i int) (err error) {
		contents[i] = objects[i].within(bundled[objects[i].node])
		if contents[i] == nil {
			contents[i], err = readLines(c.client.ctx, c.bucket, c.uncachedForCheck(objects[i].object))
		}
		return err
	})
}

// addCopiedHolds keeps a hold in force although the piece with its line is missing. For that case, each piece with a hold was
// also uploaded as a copy. A hold that only a copy has is appended to the entries of its node. There it comes after all
// releases of that node, so only a release on the bucket ends it. The hold of a date is also added to logs.entries, where the
// archive looks for such holds.
func (c *backend) addCopiedHolds(logs *auditLogs, entries map[string][]store.AuditEntry) error {
	contents, err := c.readLogObjects(logs.copies, nil)
	logged := map[string]bool{} // A line is identified by Prev, the hash of the line before it, and by its event.
	for _, e := range logs.entries {
		logged[e.Prev+string(e.Event)] = true
	}
	for i, s := range logs.copies {
		for _, e := range holdsIn(contents[i]) {
			if logged[e.Prev+string(e.Event)] {
				continue
			}
			entries[s.node] = append(entries[s.node], e)
			name := e.Session
			if e.Event == history.AuditHoldDate {
				name = path.Join(e.Channel, e.FirstDate)
				e.Log = s.node
				logs.entries = append(logs.entries, e)
			}
			problem := fmt.Sprintf("only this copy has the hold of %s; a piece of the audit log is lost, or its upload is not finished", name)
			logs.notes = append(logs.notes, store.Fault{File: s.object.Key, Problem: problem})
		}
	}
	return err
}

// of returns the log of a node, which is empty if the bucket has none.
func (l *auditLogs) of(node string) *nodeLog {
	if log := l.nodes[node]; log != nil {
		return log
	}
	return newNodeLog(node)
}

// AuditLog implements store.Backend. It returns the entries of all nodes in the order of time, and the breaks in their hash
// chains.
func (c *backend) AuditLog(func([]byte) []byte) (_ []store.AuditEntry, breaks []store.Break, _ error) {
	err := c.refresh()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(c.logs.nodes)) {
		log := c.logs.nodes[node]
		for _, b := range log.breaks {
			// A break may have been settled by its node, or by a repair of the bucket, which uses another ID for it.
			b.Acknowledged = log.Settled.Has(b.ID) || c.logs.settled.Has(log.idInBucket(b.ID))
			breaks = append(breaks, b)
		}
	}
	return c.logs.entries, breaks, err
}

// ownLog is the audit log of what this process does to a bucket. It has a new node ID, because only a node itself can continue
// the hash chain of its log. The lines are kept in memory, and uploaded at once.
type ownLog struct {
	mu    sync.Mutex
	lines []byte
	prev  string // hash of the last line
	copy  auditCopy
}

// Write implements store.Backend. A bucket has no manifests, so it accepts only the manifest lines that it can store in another
// way: findings, holds and releases. Without a line, it only logs e.
func (c *backend) Write(e *store.AuditEntry, v *store.View, line *history.Entry) error {
	switch {
	case line == nil:
		return c.audit(*e)
	case line.Found != nil:
		return c.storeFindings(v, line.Found)
	case line.Hold != nil || line.HoldEnded != nil || line.Released:
		return c.setHold(v, *e)
	}
	return store.ErrInBucket
}

// audit appends an entry to the log of this process. It uploads the entry even if the command was interrupted.
func (c *backend) audit(e store.AuditEntry) error {
	l := &c.own
	l.mu.Lock()
	defer l.mu.Unlock()
	entries := []store.AuditEntry{e}
	if isFirst := l.lines == nil; isFirst {
		entries = []store.AuditEntry{{Event: history.AuditCreated, Time: e.Time, Node: e.Node}, e}
	}
	for _, entry := range entries {
		line, err := history.Line(l.prev, entry)
		if err != nil {
			return err
		}
		l.prev = history.HashOf(line)
		l.lines = append(append(l.lines, line...), '\n')
	}
	return l.copy.update(context.Background(), io.NewSectionReader(bytes.NewReader(l.lines), 0, int64(len(l.lines))))
}
