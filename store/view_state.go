package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// These are the last argument of Set.Parts, which yields the parts of a range that are, or are not, in the set.
const (
	inSet    = true
	notInSet = false
)

// viewState is all that a View knows of its recording. The mutex of the View guards it, so its methods do no I/O and take no
// lock.
//
// A message may have several copies: a repair stores a damaged message again, and in a bucket several nodes upload the same
// session. The methods of this file keep one invariant while files appear, are pruned, or prove to be damaged: ledger.Held
// has a stored message exactly as long as one copy of it is not known to be damaged. For example:
//
//	segment 7 is sealed with 1..1000            Held is 1..1000
//	a read finds 400..499 damaged there         Held is 1..399 and 500..1000; the rest is a hole
//	a repair stores 400..499 in journal 9       Held is 1..1000, and locate prefers the new copy
//
// So whoever loses a copy calls recount, which looks for the others.
//
// A journal is the file to which a writer appends, and sealing compresses it into immutable segments. The embedded Sealed lists
// those segments, and its field places finds their ranges by sequence number. Each segment has its own set of damaged messages.
type viewState struct {
	*Sealed
	runs             []*run               // each is its part of one unsealed journal; the slice is replaced, never changed
	ledger           ledger.Ledger        // which messages are held, synced, missing, pruned or in doubt
	tail             journal.Tail         // the newest packets in memory; empty unless this Archive writes the recording
	writing          *writerState         // nil unless this Archive writes the recording
	writtenElsewhere bool                 // another process had the lock of the recording at the last refresh
	prunedControls   record.ControlTotals // of the pruned segments, whose times still date the recording
	findings         []Fault              // the damage that was found by reading; see view_findings.go
}

// A fileSet lists the places on disk where a recording is stored at one moment.
type fileSet struct {
	segments []*storedSegment // in the order of their IDs, without pruned ones
	runs     []*run
}

// adopt replaces the Sealed value, and enters its changes in the ledger.
func (st *viewState) adopt(next *Sealed, changes segmentChanges) {
	hasNewFindings := !slices.Equal(next.Found, st.Found)
	st.Sealed = next
	if next.Facts != nil {
		st.ledger.Facts = *next.Facts
	}
	for _, s := range changes.replaced {
		st.recount(s.Bounds.Seqs())
	}
	for _, s := range changes.added {
		st.enterSegment(s)
	}
	for _, s := range changes.pruned {
		st.pruneSegment(s)
	}
	for _, s := range changes.missing {
		st.markDamaged(s, s.Bounds.Seqs())
	}
	if hasNewFindings {
		st.setFindings(next.Found, next.FoundAt)
	}
}

// detach removes a run from the recording, because a segment has replaced it or its journal was deleted.
func (st *viewState) detach(r *run) {
	r.sealed = true
	st.runs = slices.DeleteFunc(slices.Clone(st.runs), func(o *run) bool { return o == r })
}

// enterSegment adds the messages and notes of a new segment to the ledger. If the segment is the sealed form of a run, it
// replaces that run in the same step, so a reader always finds one of the two. A segment without a file replaces nothing.
func (st *viewState) enterSegment(s *storedSegment) {
	hasFile := !st.file(s.id()).isMissing()
	if i := slices.IndexFunc(st.runs, s.replaces); i >= 0 && hasFile {
		r := st.runs[i]
		st.detach(r)
		if r.journal.own {
			return // This process has written the run, so the ledger has its messages and notes already.
		}
	}
	st.ledger.AddSealed(s.Ranges)
	notes := s.Notes
	if isOfBucket := s.rank > 0; isOfBucket {
		notes.Facts = nil // Each node numbers the revisions of its facts itself, so adopt uses the joined Sealed.Facts.
	}
	st.ledger.AddNotes(notes)
	// These messages were damaged in the journal already, so the segment has only a note of them.
	for _, hole := range s.Holes {
		if hole.Reason == moldcast.Damaged {
			st.loseCopy(hole.Seqs())
		}
	}
}

// pruneSegment notes that a segment was removed, together with its damage.
func (st *viewState) pruneSegment(s *storedSegment) {
	if i := slices.IndexFunc(st.runs, s.replaces); i >= 0 { // The run has stood in for the missing file of the segment.
		st.detach(st.runs[i])
	}
	st.prunedControls.Include(s.Controls)
	for _, t := range s.Ranges {
		st.pruneCopy(t.Seqs())
	}
	for _, hole := range s.Holes {
		if hole.Reason == moldcast.Damaged {
			st.pruneCopy(hole.Seqs())
		}
	}
}

// recount finds out which messages of r are still held after one copy was
// damaged or removed.
func (st *viewState) recount(r moldcast.Range) {
	held := &st.ledger.Held
	held.Remove(r)
	for _, p := range st.places.Near(r) {
		for part := range p.File.damaged.Parts(p.Seqs().Intersect(r), notInSet) {
			held.Add(part)
		}
	}
	for _, run := range st.runs {
		for part := range run.held.Parts(r, inSet) {
			held.Add(part)
		}
	}
}

// loseCopy notes that one copy of r is damaged. Messages without another copy no longer count as being on disk.
func (st *viewState) loseCopy(r moldcast.Range) {
	l := &st.ledger
	l.AddDamaged(r)
	st.recount(r)
	for part := range l.Held.Parts(r, notInSet) {
		l.Synced.Remove(part)
	}
}

// pruneCopy notes that one copy of r was deleted on purpose. Messages without another copy count as pruned, and not as
// damaged. They also count as synced, so that the durable watermark does not fall back.
func (st *viewState) pruneCopy(r moldcast.Range) {
	l := &st.ledger
	st.recount(r)
	for part := range l.Held.Parts(r, notInSet) {
		l.Pruned.Add(part)
		l.Damaged.Remove(part)
		l.AddSynced(part)
	}
}

// markDamaged stops the use of a segment within a range. It returns the messages that thereby become holes.
func (st *viewState) markDamaged(s *storedSegment, within moldcast.Range) (lost []moldcast.Range) {
	for _, p := range st.places.Near(within) {
		// Near also returns the ranges of other segments.
		if p.File != s {
			continue
		}
		for part := range s.damaged.Parts(p.Seqs().Intersect(within), notInSet) {
			s.damaged.Add(part)
			st.loseCopy(part)
			lost = append(lost, st.ledger.Held.Missing(part)...)
		}
	}
	return lost
}

// markIntact resumes the use of a segment within a range.
func (st *viewState) markIntact(s *storedSegment, within moldcast.Range) {
	for part := range s.damaged.Parts(within, inSet) {
		s.damaged.Remove(part)
		st.recount(part)
		st.ledger.AddSynced(part)
	}
}

// location says where a message lies: in a run or in a segment.
type location struct {
	run     *run
	segment *storedSegment
	within  ledger.TimedRange // consecutive messages around it in the same file
}

// locate finds an intact copy of the message q on disk. A run comes first, and File.preferredTo chooses among segments.
func (st *viewState) locate(q moldcast.Seq) (at location, ok bool) {
	for _, r := range st.runs {
		if r.held.Contains(q) {
			return location{run: r, within: r.index.Seek(q).TimedRange}, true
		}
	}
	for _, p := range st.places.Near(moldcast.Range{First: q, Next: q + 1}) {
		hasIntactCopy := q < p.Next && !p.File.damaged.Contains(q)
		if hasIntactCopy && (at.segment == nil || st.file(p.File.id()).preferredTo(st.file(at.segment.id()))) {
			at = location{segment: p.File, within: p.TimedRange}
		}
	}
	return at, at.segment != nil
}

// edgeTime returns the time of q if it is the first or the last message of at.within. The index stores only those two times.
func (at location) edgeTime(q moldcast.Seq) (t moldcast.Stamp, ok bool) {
	switch q {
	case at.within.First:
		return at.within.From, true
	case at.within.Next - 1:
		return at.within.To, true
	}
	return 0, false
}

// set stores a value and reports whether it differs from the old one.
func set[T comparable](field *T, value T) bool {
	changed := *field != value
	*field = value
	return changed
}

// writerState is the part of an open Recording that the runs of its View need too. The mutex of the View guards it.
type writerState struct {
	onSync  chan struct{}     // is signalled after each sync; see Recording.NotifySynced
	refused ledger.TimedRange // the messages that Append has refused, and that the ledger does not show yet

	// unenteredControls counts the unsequenced packets that no record of a journal counts yet.
	// If the disk is full, the header of the journal reports them as lost.
	unenteredControls uint64
}
