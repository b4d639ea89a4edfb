package importer

import (
	"bytes"
	"fmt"
	"sync/atomic"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/span"
)

// A take is a recording that the import has opened. It is the merge.TakeWriter through which the arbiter, which merges
// the redundant lines of a feed, stores packets.
//
// It differs from the writer of a live capture, because a file can wait and a feed cannot. So it waits for the disk, compares
// each duplicate with the stored bytes, and reports each conflict with its place in the file. And it declares no gap lost
// before the import ends, because a later file may fill it.
//
// The embedded Adapter has the store.Recording, and passes on the calls that need no change. t.channel.im is the import as a
// whole. Most calls of the arbiter cannot return an error, so failOn keeps it in im.err, which ends the reading of the files.
type take struct {
	capture.Adapter
	channel       *channel
	result        Result
	contribution  *contribution   // what the file that has last changed it has added
	contributions []*contribution // of the files that may still add messages
	lastAddition  addition        // the last packet with a message that the take never had
	isNewInBatch  bool            // the files that are being read have created it
	isUsed        bool            // a packet of the files has belonged to it
	previous      *take           // the current take of the name when this one was created, or nil

	heldBefore  moldcast.Set // the messages before the import, including damaged ones
	refusals    int64        // how many of Report.Faults are conflicts with it
	notedPruned bool         // notePruned has added its note
	isTakenOver atomic.Bool  // a capture has started, and has closed the recording

	// These describe the recording before the import.
	ownTimes     moldcast.Set        // the messages whose times are neither invented nor copied
	isOfCapture  bool                // a live capture has written it
	captureTimes *store.TimeSet      // when a capture was running
	clocks       map[*file]fileClock // how far the times of each file differ from ours

	// The arbiter compares a packet twice: while it waits for a decision, and when it is accepted. The two positions differ,
	// so each has its own reader.
	waiting, accepted sequentialReader

	lines [moldcast.AnswerLine]uint8 // the results of ownLine plus 1, or 0 if a line has none yet
}

// failOn ends the import if err is not nil, or if a capture has taken the recording over.
func (t *take) failOn(err error) {
	if t.isTakenOver.Load() {
		err = ErrTakenOver
	}
	if err != nil {
		t.channel.im.fail(fmt.Errorf("%v: %w", t.Ref(), err))
	}
}

// history returns what the arbiter needs to decide whether a packet of an old file belongs to t.
func (t *take) history() merge.History {
	from, to := timesOf(t.View())
	return merge.History{From: from, To: to, Holds: t.holds, Place: t.placeRaw}
}

// timesOf returns the times of the first and the last message, or else that of the first control packet, or 0.
func timesOf(v *store.View) (from, to moldcast.Stamp) {
	if info := v.Info(); info.FirstTime != nil && info.LastTime != nil {
		return moldcast.StampOf(*info.FirstTime), moldcast.StampOf(*info.LastTime)
	}
	m, _ := v.Controls(0).Next()
	return m.Stamp, m.Stamp
}

// holds is merge.History.Holds: it reports whether p is stored with the same bytes and the same time.
func (t *take) holds(p *merge.Packet) bool {
	stored, err := t.View().Cursor(p.First).Next()
	return err == nil && stored.Time == p.Piece().Time && t.Compare(p.First, p.Msgs) == merge.Same
}

// placeRaw is merge.History.Place. A datagram of a raw feed has no number, so this finds it by its time, and returns its
// number in t. A new one gets the next number if this import has used t on the same day, so that the files of a folder become
// one recording. Otherwise the result is 0.
func (t *take) placeRaw(p *merge.Packet) moldcast.Seq {
	v := t.View()
	// Several datagrams may have the time of p, so each of them is compared.
	for p.First = 1; ; p.First++ {
		// This finds the next stored datagram, from p.First on, that has exactly the time of p.
		found, err := span.FirstWithin(v, moldcast.Range{First: p.First, Next: v.Extent().Next}, p.Stamp, p.Stamp+1)
		t.failOn(err)
		if found == 0 {
			break
		}
		p.First = found
		if t.holds(p) {
			return found
		}
	}
	from, to := timesOf(v)
	followsOnSameDay := to <= p.Stamp && from/day == p.Stamp/day
	if t.isUsed && followsOnSameDay {
		return v.Extent().Next
	}
	return 0
}

// ownLine converts the channel's number of a line to the take's. They may differ, because an earlier import or capture may
// have stored other groups, or the same ones in another order.
func (t *take) ownLine(number uint8) uint8 {
	if int(number) >= len(t.channel.groups) { // It is no group, as for a retransmission or a message file.
		return number
	}
	if t.lines[number] == 0 {
		groups := t.View().Groups()
		for n, group := range t.channel.groups[:number+1] {
			// The lower lines are added first, so that A stays before B. But in a feed with units (partitions), a lower line may
			// carry only other units, and so may not belong to this take.
			if n == int(number) || t.channel.feed.Covers != feed.CoversUnit {
				t.lines[n] = lineIn(&groups, group) + 1
			}
		}
		t.SetLines(groups)
	}
	return t.lines[number] - 1
}

// AddSeqRegression stores d with the take's own number for its line.
func (t *take) AddSeqRegression(d moldcast.SeqRegression) {
	d.Line = t.ownLine(d.Line)
	t.Adapter.AddSeqRegression(d)
}

// AddLineStats stores s with the take's own numbers for its lines. A file of messages
// does not show what the lines have delivered, and invented times show no lag.
func (t *take) AddLineStats(s measure.Second) {
	if !t.channel.im.batch.showsLines {
		return
	}
	for i, l := range s.Lines {
		s.Lines[i].Line = t.ownLine(l.Line)
	}
	t.Adapter.AddLineStats(s)
}

// seqRegressions returns the stored places at which the numbers of a line went back, with the channel's numbers for their lines.
func (t *take) seqRegressions() []moldcast.SeqRegression {
	seqRegressions, groups := t.View().Senders().SeqRegressions, t.View().Groups()
	for i, d := range seqRegressions {
		if int(d.Line) < len(groups) {
			seqRegressions[i].Line = lineIn(&t.channel.groups, groups[d.Line])
		}
	}
	return seqRegressions
}

// Append stores the new messages of p, and counts the others as duplicates.
func (t *take) Append(p moldcast.Piece) (int, error) { return t.AppendBatch([]moldcast.Piece{p}) }

// AppendBatch is Append for consecutive packets of one file.
func (t *take) AppendBatch(pieces []moldcast.Piece) (int, error) {
	if err := t.channel.im.err; err != nil {
		return 0, err // A comparison may have failed.
	}
	t.isUsed = true
	for i := range pieces {
		// The test is for speed: the CPU copies a piece more slowly just after a write to one of its fields.
		if line := t.ownLine(pieces[i].Line); line != pieces[i].Line {
			pieces[i].Line = line
		}
	}
	first := pieces[0] // The recording may change the pieces.
	all := moldcast.Range{First: first.First, Next: pieces[len(pieces)-1].Range().Next}
	// The audit log must name a file before its first new message is stored.
	if t.contribution.file != t.channel.file() && t.addsTo(all) {
		if err := t.beginChange(); err != nil {
			return 0, err
		}
	}
	stored, err := t.Recording.AppendBatch(pieces)
	t.failOn(err)
	if stored > 0 {
		t.noteAdded(all, stored)
	}
	if err != nil {
		return stored, err
	}
	t.result.Messages += uint64(stored)
	t.result.Duplicates += all.Len() - uint64(stored)
	if uint64(stored) < all.Len() {
		t.notePruned(all.First)
		t.compareClock(&first)
	}
	return stored, nil
}

// notePruned says once that messages are skipped because a prune has deleted them.
func (t *take) notePruned(first moldcast.Seq) {
	if !t.notedPruned && first < t.View().Joinable() { // Joinable follows the highest pruned message.
		t.notedPruned = true
		t.channel.im.report.notef("%v: pruned messages count as duplicates, but are neither compared nor stored again; use another --channel to store them", t.Ref())
	}
}

// A sequentialReader keeps its cursor between comparisons. A repeated import compares every packet in order, and so needs no
// seek.
type sequentialReader struct {
	cursor *store.Cursor
	piece  moldcast.Piece
}

// equal reports whether m is stored as one packet that begins at first.
func (r *sequentialReader) equal(v *store.View, first moldcast.Seq, m moldcast.Messages) bool {
	if r.piece.First != first {
		if r.cursor == nil || r.cursor.Seq() != first {
			r.cursor = v.Cursor(first)
		}
		r.piece, _ = r.cursor.Next() // The full comparison reports errors.
	}
	return r.piece.First == first && bytes.HasPrefix(r.piece.Msgs.Framed(), m.Framed())
}

// compare compares m with the stored messages. It first tries the cheap cases: all are equal, or none is stored.
func (t *take) compare(r *sequentialReader, first moldcast.Seq, m moldcast.Messages) compare.Comparison {
	sameInMemory, _ := t.View().CompareRecent(first, m)
	if sameInMemory == m.Len() || sameInMemory == 0 && r.equal(t.View(), first, m) {
		return compare.Comparison{Same: m.Len()}
	}
	all := moldcast.Range{First: first, Next: first + moldcast.Seq(m.Len())}
	if part, stored := t.View().Covers(all); part == all && !stored {
		return compare.Comparison{}
	}
	const mayReadDisk = true
	c, err := compare.Messages(t.View(), first, m, mayReadDisk)
	t.failOn(err)
	return c
}

// Compare tells the arbiter whether a packet that waits for its decision agrees with the stored messages.
func (t *take) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	c := t.compare(&t.waiting, first, m)
	return merge.MatchOf(c.Same, c.Different)
}

// CompareRecent also reads the disk, so that no conflict passes as a duplicate.
func (t *take) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	c := t.compare(&t.accepted, first, m)
	return c.Same, c.Different
}

// Refuse counts a packet that contradicts the take, and reports its place in the file.
func (t *take) Refuse(p *merge.Packet) {
	c := t.compare(&t.accepted, p.First, p.Msgs)
	t.isUsed = true
	t.result.Duplicates += uint64(c.Same)
	t.result.Conflicts += uint64(c.Different)
	reason := fmt.Sprintf("%v: message %d differs from the one in the archive", t.Ref(), c.At)
	switch {
	case c.Same == p.Msgs.Len(): // All are stored already, so nothing is lost.
		return
	case c.Different == 0:
		reason = fmt.Sprintf("%v: messages %v are kept only as strays, because they follow a conflict or the End of Session", t.Ref(), p.Range())
	default:
		reason += ", and is kept as a stray"
	}
	t.refusals++
	im := t.channel.im
	im.report.faultAt(im.files[p.File], Fault{Position: p.Origin.Pos, Frame: p.Origin.Frame, refusedBy: t}, reason)
}

// Room is always true, because Append waits for the disk.
func (t *take) Room(moldcast.Seq) bool { return true }

// Lose does nothing, because a later file may hold the range.
func (t *take) Lose(moldcast.Range, moldcast.HoleReason) {}

// SetCurrent does nothing, because importing an old file again must not make its
// take the current one. Close decides about new takes.
func (t *take) SetCurrent(bool) {}

// Close decides whether a take that the files have just created is the current one, which a capture would continue. closed is
// the arbiter's state of t, and next is the take that continues it, or nil. The recording stays open until finish.
func (t *take) Close(closed, next *merge.Take) {
	if !t.isNewInBatch {
		return
	}
	t.isNewInBatch = false
	t.Recording.SetCurrent(closed.IsCurrent())
	// If t is not current and no take continues it, it holds only isolated packets, and must not replace the previous take.
	if t.previous != nil && (closed.IsCurrent() || next != nil) {
		t.previous.Supersede(t.Ref().String())
	}
}
