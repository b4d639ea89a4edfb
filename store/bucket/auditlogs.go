package bucket

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// auditLogs are the audit logs of all nodes, as the last listing has shown them.
type auditLogs struct {
	spans   []span
	nodes   map[string]*nodeLog
	copies  []span             // those of the spans that are copies
	entries []store.AuditEntry // in order of time
	breaks  []store.Break
	notes   []store.Fault
	single  []readSpan      // see nodeLog
	holds   history.Holds   // by the directory of a part
	settled map[string]bool // the IDs of faults
	pruned  map[string]bool // the keys of the segments that a prune of the bucket has logged
}

// A readSpan is a span with its content, which is nil if the object is too large.
type readSpan struct {
	span    span
	content []byte
}

func (r readSpan) copyKey() string { return holdCopyKey(r.span.node, r.span.offset, len(r.content)) }

// copySingleHolds writes the copies of holds that were deleted or never written.
func (c *catalog) copySingleHolds(ctx context.Context) error {
	c.mu.Lock()
	pieces := c.logs.single
	c.mu.Unlock()
	for _, p := range pieces {
		if err := c.bucket.Create(ctx, p.copyKey(), p.content); err != nil {
			return err
		}
	}
	return nil
}

// readAudit checks the audit log of each node, and applies the holds of all.
func (c *catalog) readAudit(l listing) error {
	spans := spansOf(l)
	if slices.Equal(spans, c.logs.spans) {
		return nil
	}
	nodes, err := c.readNodeLogs(l, spans)
	if err != nil {
		return err
	}
	logs := auditLogs{spans: spans, nodes: nodes, holds: history.Holds{}, settled: map[string]bool{}, pruned: map[string]bool{}}
	logs.copies = slices.DeleteFunc(slices.Clone(spans), func(s span) bool { return !s.isCopy })
	entries := map[string][]store.AuditEntry{}
	for _, log := range nodes {
		maps.Copy(logs.settled, log.inventory.Settled)
	}
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		log := nodes[node]
		entries[node] = log.entries
		logs.entries = append(logs.entries, log.entries...)
		logs.breaks = append(logs.breaks, logs.breaksOf(log)...)
		logs.notes = append(logs.notes, log.notes...)
		logs.single = append(logs.single, log.single...)
	}
	for _, e := range logs.entries {
		if e.Event == history.AuditPrune {
			logs.pruned[e.File] = true // The prune of a directory names a file, which is no key.
		}
	}
	slices.SortStableFunc(logs.entries, func(a, b store.AuditEntry) int { return a.Time.Compare(b.Time) })
	maps.Copy(logs.holds, c.logs.holds) // A piece that vanishes releases nothing.
	applyHolds(logs.holds, entries)
	c.logs = logs
	return nil
}

// readNodeLogs returns the log of each node. Of a log that has only grown, it reads the new pieces.
func (c *catalog) readNodeLogs(l listing, spans []span) (map[string]*nodeLog, error) {
	byNode := map[string][]span{}
	for _, s := range spans {
		byNode[s.node] = append(byNode[s.node], s)
	}
	nodes := map[string]*nodeLog{}
	bundled := map[string][]byte{}
	var unread []span
	for node, all := range byNode {
		log := c.logs.of(node)
		added, ok := log.unread(all)
		if !ok {
			log = newNodeLog(node)
			added = all
		}
		nodes[node] = log
		unread = append(unread, added...)
		if len(added) == len(all) && len(c.client.opts.Names) > 0 { // A check of the whole bucket reads each piece.
			bundled[node] = c.readBundles(l, all)
		}
	}
	pieces, copies, err := c.readSpans(unread, bundled)
	if err != nil {
		return nil, err
	}
	for node, log := range nodes {
		if len(pieces[node])+len(copies[node]) > 0 {
			log.extend(pieces[node], copies[node])
			log.spans = byNode[node]
		}
		if err := log.chain.Newer; err != nil {
			return nil, fmt.Errorf("%s: %w", c.bucket.URL(node), err)
		}
	}
	return nodes, nil
}

// readSpans returns the contents by node.
func (c *catalog) readSpans(spans []span, bundled map[string][]byte) (pieces, copies map[string][]readSpan, err error) {
	read := make([]readSpan, len(spans))
	err = inParallel(len(spans), func(i int) (err error) {
		read[i].span = spans[i]
		read[i].content = spans[i].within(bundled[spans[i].node])
		if read[i].content == nil && spans[i].object.Size <= maxSmallObject {
			read[i].content, err = readLines(c.client.ctx, c.bucket, spans[i].object)
		}
		return err
	})
	pieces = map[string][]readSpan{}
	copies = map[string][]readSpan{}
	for _, r := range read {
		if r.span.isCopy {
			copies[r.span.node] = append(copies[r.span.node], r)
		} else {
			pieces[r.span.node] = append(pieces[r.span.node], r)
		}
	}
	return pieces, copies, err
}

// of returns the log of a node, which is empty if the bucket has none.
func (l *auditLogs) of(node string) *nodeLog {
	if log := l.nodes[node]; log != nil {
		return log
	}
	return newNodeLog(node)
}

// breaksOf returns the breaks of a log. Its node may have settled them, or a repair of the bucket.
func (l *auditLogs) breaksOf(log *nodeLog) (breaks []store.Break) {
	for _, b := range log.breaks {
		b.Acknowledged = log.inventory.Settled[b.ID]
		b.ID = log.idInBucket(b.ID)
		b.Acknowledged = b.Acknowledged || l.settled[b.ID]
		breaks = append(breaks, b)
	}
	return breaks
}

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
	entries := []store.AuditEntry{e}
	if l.lines == nil {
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
