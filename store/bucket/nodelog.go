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
	node    string
	entries []store.AuditEntry // the intact ones, in order
	breaks  []store.Break
	notes   []store.Fault
	single  []readSpan // the pieces with a hold that have no copy

	content  []byte
	end      int64    // of the content in the log of the node, which counts missing bytes too
	lineKeys []string // for each whole line of the content, the object in which it ends
	lastKey  string
}

// joinLog joins the pieces of a log, and takes what they lack from the copies. Both are in
// order of their offsets. Each hold in a copy is then in the log, or the log has a break.
func joinLog(node string, pieces, copies []readSpan) *nodeLog {
	l := &nodeLog{node: node}
	for _, piece := range pieces {
		l.fill(copies, piece.span.offset)
		l.add(piece, piece.span.offset, piece.span.end())
	}
	l.fill(copies, math.MaxInt64)
	l.parse()
	l.findLostHolds(copies)
	l.findSingleHolds(pieces, copies)
	return l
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
		l.addBreak(store.Break{Line: len(l.lineKeys) + 1, Problem: "is damaged"}, l.lastKey)
		return
	}
	part := r.content[from-r.span.offset : to-r.span.offset]
	l.content = append(l.content, part...)
	for range bytes.Count(part, []byte{'\n'}) {
		l.lineKeys = append(l.lineKeys, l.lastKey)
	}
}

func (l *nodeLog) parse() {
	var chain history.Chain
	l.entries = history.Parse[store.AuditEntry](l.content, &chain)
	keys := append(l.lineKeys, l.lastKey) // The last line may have lost its newline.
	for _, b := range chain.BreaksOf(l.entries) {
		l.addBreak(b, keys[b.Line-1])
	}
	// A piece has whole lines. So it is never an unfinished append.
	if chain.Offset < int64(len(l.content)) {
		l.addBreak(store.Break{Line: len(keys), Problem: "is damaged"}, l.lastKey)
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
				l.addBreak(store.Break{Line: len(l.lineKeys) + 1, Problem: problem}, c.span.object.Key)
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
		if !copied[p.copyKey()] && len(holdsIn(p.content)) > 0 {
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

func (l *nodeLog) addBreak(b store.Break, key string) {
	b.Problem = fmt.Sprintf("of node %s %s (%s)", l.node, b.Problem, key)
	l.breaks = append(l.breaks, b)
}
