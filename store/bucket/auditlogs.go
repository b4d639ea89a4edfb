package bucket

import (
	"bytes"
	"context"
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
	copies  []span             // those of the spans that are copies
	entries []store.AuditEntry // in order of time
	breaks  []store.Break
	notes   []store.Fault
	single  []readSpan    // see nodeLog
	holds   history.Holds // by the directory of a part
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
func (c *catalog) readAudit(spans []span) error {
	if slices.Equal(spans, c.logs.spans) {
		return nil
	}
	read := make([]readSpan, len(spans))
	err := inParallel(len(spans), func(i int) (err error) {
		read[i].span = spans[i]
		if spans[i].object.Size <= maxSmallObject {
			read[i].content, err = c.bucket.ReadAll(c.client.ctx, spans[i].object)
		}
		return err
	})
	if err != nil {
		return err
	}
	logs := auditLogs{spans: spans, holds: history.Holds{}}
	pieces := map[string][]readSpan{}
	copies := map[string][]readSpan{}
	nodes := map[string]bool{}
	for _, r := range read {
		node := r.span.node
		nodes[node] = true
		if r.span.isCopy {
			copies[node] = append(copies[node], r)
			logs.copies = append(logs.copies, r.span)
		} else {
			pieces[node] = append(pieces[node], r)
		}
	}
	entries := map[string][]store.AuditEntry{}
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		log := joinLog(node, pieces[node], copies[node])
		entries[node] = log.entries
		logs.entries = append(logs.entries, log.entries...)
		logs.breaks = append(logs.breaks, log.breaks...)
		logs.notes = append(logs.notes, log.notes...)
		logs.single = append(logs.single, log.single...)
	}
	slices.SortStableFunc(logs.entries, func(a, b store.AuditEntry) int { return a.Time.Compare(b.Time) })
	maps.Copy(logs.holds, c.logs.holds) // A piece that vanishes releases nothing.
	applyHolds(logs.holds, entries)
	c.logs = logs
	return nil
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
	line, err := history.Line(l.prev, e)
	if err != nil {
		return err
	}
	l.prev = history.HashOf(line)
	l.lines = append(append(l.lines, line...), '\n')
	return l.copy.update(context.Background(), io.NewSectionReader(bytes.NewReader(l.lines), 0, int64(len(l.lines))))
}
