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
	ends    map[string]int64   // of the last piece of each node
	entries []store.AuditEntry // in order of time
	breaks  []store.Break
	notes   []store.Fault
	holds   history.Holds // by the directory of a part
}

// readAudit checks the audit log of each node, and applies the holds of all.
func (c *catalog) readAudit(spans []span) error {
	if slices.Equal(spans, c.logs.spans) {
		return nil
	}
	logs := auditLogs{spans: spans, ends: map[string]int64{}, holds: history.Holds{}}
	excerpts := logs.selectExcerpts()
	if err := inParallel(len(excerpts), func(i int) error { return c.readExcerpt(&excerpts[i]) }); err != nil {
		return err
	}
	byNode := map[string][]excerpt{}
	for _, e := range excerpts {
		byNode[e.span.node] = append(byNode[e.span.node], e)
	}
	entries := map[string][]store.AuditEntry{}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		entries[node] = logs.parse(node, byNode[node])
		logs.entries = append(logs.entries, entries[node]...)
	}
	slices.SortStableFunc(logs.entries, func(a, b store.AuditEntry) int { return a.Time.Compare(b.Time) })
	maps.Copy(logs.holds, c.logs.holds) // A piece that vanishes releases nothing.
	applyHolds(logs.holds, entries)
	c.logs = logs
	return nil
}

// An excerpt is what a reader uses of a span.
type excerpt struct {
	span    span
	skip    int64  // bytes at the start of the span that the log has already
	content []byte // the rest; nil if that is empty or too large
}

// selectExcerpts returns all pieces, and then the copies that reach beyond the last piece
// of their node. The chain shows a missing piece only if another one follows it.
func (l *auditLogs) selectExcerpts() (excerpts []excerpt) {
	for _, s := range l.spans {
		if !s.isCopy {
			excerpts = append(excerpts, excerpt{span: s})
			l.ends[s.node] = s.end()
		}
	}
	ends := maps.Clone(l.ends)
	for _, s := range l.spans {
		if s.isCopy && s.end() > ends[s.node] {
			excerpts = append(excerpts, excerpt{span: s, skip: max(0, ends[s.node]-s.offset)})
			ends[s.node] = s.end()
			problem := "the audit log of its node lacks its lines, so this copy is used; a piece was deleted, or its upload is not finished"
			l.notes = append(l.notes, store.Fault{File: s.object.Key, Problem: problem})
		}
	}
	return excerpts
}

func (c *catalog) readExcerpt(e *excerpt) error {
	size := e.span.object.Size
	if size == 0 || size > maxSmallObject {
		return nil
	}
	content, err := c.bucket.ReadAll(c.client.ctx, e.span.object)
	if err != nil {
		return err
	}
	if e.skip < int64(len(content)) { // The object may be shorter than the listing says.
		e.content = content[e.skip:]
	}
	return nil
}

// parse returns the intact entries of the log of a node, and adds its breaks.
func (l *auditLogs) parse(node string, excerpts []excerpt) []store.AuditEntry {
	var log []byte
	hasUnread := false
	for _, e := range excerpts {
		log = append(log, e.content...)
		hasUnread = hasUnread || e.content == nil
	}
	var chain history.Chain
	entries := history.Parse[store.AuditEntry](log, &chain)
	breaks := chain.BreaksOf(entries)
	// A piece has whole lines, and at least one. So it is never an unfinished append.
	if chain.Offset < int64(len(log)) || hasUnread {
		breaks = append(breaks, store.Break{Line: len(entries) + 1, Problem: "is damaged"})
	}
	for _, b := range breaks {
		b.Problem = fmt.Sprintf("of node %s %s", node, b.Problem)
		l.breaks = append(l.breaks, b)
	}
	return entries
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
