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
	breaks  []store.Break      // the places at which the hash chain is interrupted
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
	// A local log may end with an unfinished line, but a piece has whole lines, and at least one. So it is damaged if some of
	// its bytes were not parsed, or if it is empty.
	parsed := l.chain.Offset - offset
	if parsed != max(piece.object.Size, 1) {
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
	// The position must not lie before any earlier entry, and an earlier piece has a later time if it was uploaded again.
	b.At = l.newest
	if b.ID == "" { // Audit logs store this ID, so its text must not change.
		b.ID = history.HashOf(fmt.Appendf(nil, "line %d of node %s is damaged (%s)", b.Line, l.node, piece.object.Key))
	}
	l.breaks = append(l.breaks, b)
}

// A logGap is a place at which the log of a node has lost entries. It is a fault until an entry settles it, which means that
// it was repaired or accepted. That entry may be in the log of the node, or in that of a repair of the bucket, and the two name
// the gap by different IDs. The embedded Gap has the ID for the bucket.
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
		if g.Kind == inventory.LostBeginning { // The fault names the missing first piece, instead of a local file.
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
