package bucket

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A nodeLog is the audit log of one node, as the objects of a bucket give it.
type nodeLog struct {
	node      string
	spans     []span             // that it was made from, by key
	entries   []store.AuditEntry // the intact ones, in order
	inventory *history.Inventory
	stored    map[string]int64 // for each recording, when the store received the first entry of a segment
	breaks    []store.Break
	notes     []store.Fault
	single    []readSpan // the pieces with a hold that have no copy

	chain   history.Chain
	rest    []byte // after the last whole line
	end     int64  // in the log of the node, which counts missing bytes too
	lines   int
	lastKey string
	isFinal bool // later pieces cannot be appended, because they may change what was read
}

func newNodeLog(node string) *nodeLog {
	return &nodeLog{node: node, inventory: history.NewInventory(), stored: map[string]int64{}}
}

// extend appends pieces, and takes what they lack from the copies. Both are in order of
// their offsets. Each hold in a copy is then in the log, or the log has a break.
func (l *nodeLog) extend(pieces, copies []readSpan) {
	for _, piece := range pieces {
		l.fill(copies, piece.span.offset)
		l.add(piece, piece.span.offset, piece.span.end())
	}
	l.fill(copies, math.MaxInt64)
	if len(l.rest) > 0 { // A piece has whole lines. So it is never an unfinished append.
		l.isFinal = true
		l.addBreak(store.Break{Line: l.lines + 1, Problem: "is damaged"}, l.lastKey)
	}
	l.findLostHolds(copies)
	l.findSingleHolds(pieces, copies)
}

// unread returns the spans that extend needs. The result is not ok if the log must be joined anew.
func (l *nodeLog) unread(spans []span) (added []span, ok bool) {
	known := map[span]bool{}
	for _, s := range l.spans {
		known[s] = true
	}
	added = slices.DeleteFunc(slices.Clone(spans), func(s span) bool { return known[s] })
	hasLostSpans := len(spans)-len(added) < len(l.spans)
	isAppended := !l.isFinal && !slices.ContainsFunc(added, func(s span) bool { return s.isCopy || s.offset < l.end })
	return added, !hasLostSpans && (len(added) == 0 || isAppended)
}

// fill extends the log from the copies, but not beyond an offset.
func (l *nodeLog) fill(copies []readSpan, limit int64) {
	if l.end >= limit {
		return
	}
	for _, c := range copies {
		from := max(l.end, c.span.offset)
		to := min(limit, c.span.end())
		if from < to {
			l.add(c, from, to)
			l.isFinal = true
			problem := "the audit log of its node lacks its lines, so this copy is used; a piece was deleted, or its upload is not finished"
			l.notes = append(l.notes, store.Fault{File: c.span.object.Key, Problem: problem})
		}
	}
}

// add appends the bytes of a span that have the offsets [from, to) in the log.
func (l *nodeLog) add(r readSpan, from, to int64) {
	l.end = to
	l.lastKey = r.span.object.Key
	size := int64(len(r.content))
	if size == 0 || size != r.span.object.Size { // A piece has at least one line.
		l.addBreak(store.Break{Line: l.lines + 1, Problem: "is damaged"}, l.lastKey)
		return
	}
	l.rest = append(l.rest, r.content[from-r.span.offset:to-r.span.offset]...)
	offset, breaks := l.chain.Offset, len(l.chain.Breaks)
	for _, e := range history.Parse[store.AuditEntry](l.rest, &l.chain) {
		l.apply(e, r.span.object.Stored)
	}
	parsed := l.chain.Offset - offset
	l.lines += bytes.Count(l.rest[:parsed], []byte{'\n'})
	l.rest = append([]byte(nil), l.rest[parsed:]...)
	for _, b := range l.chain.Breaks[breaks:] {
		l.addBreak(b, l.lastKey)
	}
}

func (l *nodeLog) apply(e store.AuditEntry, stored int64) {
	l.entries = append(l.entries, e)
	l.inventory.Apply(e)
	for _, r := range e.Recordings {
		if _, isKnown := l.stored[r.Session]; !isKnown && r.SHA256 != "" {
			l.stored[r.Session] = stored
		}
	}
}

// findLostHolds shows a piece that was replaced by other lines with an unbroken chain.
func (l *nodeLog) findLostHolds(copies []readSpan) {
	type holdID struct {
		prev, session, file string
	}
	logged := map[holdID]bool{}
	for _, e := range l.entries {
		if e.Event == history.AuditHold {
			logged[holdID{e.Prev, e.Session, e.File}] = true
		}
	}
	for _, c := range copies {
		for _, e := range holdsIn(c.content) {
			if !logged[holdID{e.Prev, e.Session, e.File}] {
				problem := fmt.Sprintf("is missing: the hold of %s is only in a copy", e.Session)
				l.addBreak(store.Break{Line: l.lines + 1, Problem: problem}, c.span.object.Key)
			}
		}
	}
}

// findSingleHolds notes the holds that would end with the loss of one more object.
func (l *nodeLog) findSingleHolds(pieces, copies []readSpan) {
	copied := map[string]bool{}
	for _, c := range copies {
		copied[c.span.object.Key] = true
	}
	for _, p := range pieces {
		mayHaveHold := bytes.Contains(p.content, []byte(history.AuditHold)) // This saves a second decoding.
		if mayHaveHold && !copied[p.copyKey()] && len(holdsIn(p.content)) > 0 {
			l.single = append(l.single, p)
			l.notes = append(l.notes, store.Fault{File: p.span.object.Key, Problem: "it has a hold, but no copy; the next prune of the bucket writes one"})
		}
	}
}

// holdsIn returns the holds among some lines of a log.
func holdsIn(lines []byte) []store.AuditEntry {
	entries := history.Parse[store.AuditEntry](lines, new(history.Chain))
	return slices.DeleteFunc(entries, func(e store.AuditEntry) bool { return e.Event != history.AuditHold })
}

// idInBucket returns the ID under which a repair of the bucket settles a fault of this log.
// The node itself uses the ID that the fault has in its directory.
func (l *nodeLog) idInBucket(id string) string { return history.HashOf([]byte(l.node + id)) }

func (l *nodeLog) addBreak(b store.Break, key string) {
	b.Problem = fmt.Sprintf("of node %s %s (%s)", l.node, b.Problem, key)
	if b.ID == "" {
		b.ID = history.HashOf([]byte(b.String()))
	}
	l.breaks = append(l.breaks, b)
}
