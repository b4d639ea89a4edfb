package bucket

import (
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// A nodeLog is the audit log of one node, as a reader of the bucket has put it together from its pieces. A piece is an object
// with some lines. The nodeLog checks the hash chain of the lines, and so notices a piece that is damaged or missing.
//
// An inventory.Log needs a position for each entry, to find the recordings that a gap may concern. Here that is the time at
// which the object store received the piece. Unlike offsets or the clocks of the nodes, these times can be compared across
// nodes.
type nodeLog struct {
	*inventory.Log
	node    string
	pieces  []logObject        // those that were read so far, in order
	entries []store.AuditEntry // the intact ones, in order
	breaks  []store.Break
	chain   history.Chain
	newest  int64 // the latest time at which the store has received one of the pieces

	confirmed map[destination]int64 // when the store received the first entry that confirms an upload
}

// A destination is a recording of a node, and the URL of that node in a bucket. A log also names the node's earlier buckets.
type destination struct{ recording, url string }

func newNodeLog(node string) *nodeLog {
	return &nodeLog{Log: inventory.NewLog(), node: node, confirmed: map[destination]int64{}}
}

// add appends the next piece, and records the breaks in it.
func (l *nodeLog) add(piece logObject, content []byte) {
	l.pieces = append(l.pieces, piece)
	l.newest = max(l.newest, piece.object.Stored)
	offset, breaks := l.chain.Offset, len(l.chain.Breaks)
	for _, e := range history.Parse[store.AuditEntry](content, &l.chain) {
		e.Log = l.node
		l.entries = append(l.entries, e)
		l.Apply(e, piece.object.Stored)
		if e.Event == history.AuditUploaded {
			l.addConfirmation(e, piece.object.Stored)
		}
	}
	for _, b := range l.chain.Breaks[breaks:] {
		l.addBreak(b, piece)
	}
	// A piece has whole lines, and at least one. So it never ends with an unfinished append.
	if l.chain.Offset-offset != max(piece.object.Size, 1) {
		l.addBreak(store.Break{Line: l.chain.Position().Line + 1, Problem: "is damaged"}, piece)
	}
}

func (l *nodeLog) addConfirmation(e store.AuditEntry, stored int64) {
	for _, listed := range e.Recordings {
		to := destination{listed.Session, e.File}
		if first := l.confirmed[to]; first == 0 || stored < first { // An earlier piece may have been uploaded again.
			l.confirmed[to] = stored
		}
	}
}

func (l *nodeLog) addBreak(b store.Break, piece logObject) {
	b.Problem = fmt.Sprintf("of node %s %s (%s)", l.node, b.Problem, piece.object.Key)
	b.At = l.newest // An earlier piece that was uploaded again has a later time, but precedes the break.
	if b.ID == "" { // Audit logs store this ID, so its text must not change.
		b.ID = history.HashOf(fmt.Appendf(nil, "line %d of node %s is damaged (%s)", b.Line, l.node, piece.object.Key))
	}
	l.breaks = append(l.breaks, b)
}

// A logGap is a place at which the log of a node has lost entries. The node may settle it in its own log, or a repair may
// settle it on the bucket, and the two use different IDs. The embedded Gap has the ID for the bucket.
type logGap struct {
	inventory.Gap
	log      *nodeLog
	idOnNode string // the ID that the node itself uses
}

// gaps returns the places at which the log has lost entries.
func (l *nodeLog) gaps() (gaps []logGap) {
	for _, g := range l.Gaps(l.breaks) {
		idOnNode := g.ID
		g.ID = l.idInBucket(g.ID)
		if g.Kind == inventory.LostBeginning {
			g.Fault = inventory.Objects.Fault(g.Kind, auditKey(l.node, 0))
		}
		gaps = append(gaps, logGap{g, l, idOnNode})
	}
	return gaps
}

// idInBucket makes the ID of a fault unique among the nodes.
func (l *nodeLog) idInBucket(id string) string { return history.HashOf([]byte(l.node + id)) }

// holdsIn returns the holds of recordings and of dates among some lines of a log.
func holdsIn(lines []byte) []store.AuditEntry {
	entries := history.Parse[store.AuditEntry](lines, new(history.Chain))
	return slices.DeleteFunc(entries, func(e store.AuditEntry) bool { return e.Event != history.AuditHold && e.Event != history.AuditHoldDate })
}
