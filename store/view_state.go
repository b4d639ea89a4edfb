package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// viewState are what a View knows of its recording. They do no I/O and take no lock.
// The mutex of the View guards them.
type viewState struct {
	*Sealed
	runs             []*run // that are not sealed; the slice is replaced and never changed
	ledger           ledger.Ledger
	tail             journal.Tail
	writing          *writerState // nil unless this Archive writes the recording
	writtenElsewhere bool
	prunedControls   record.ControlTotals
	found            []Fault // see view_findings.go
}

// files are the places where a recording is stored at one moment.
type files struct {
	segments []*storedSegment // in the order of their IDs, without pruned ones
	runs     []*run
}

// adopt replaces the Sealed value, and enters its changes in the ledger.
func (h *viewState) adopt(next *Sealed, changes segmentChanges) {
	hasNewFindings := !slices.Equal(next.Found, h.Found)
	h.Sealed = next
	if next.Facts != nil {
		h.ledger.Facts = *next.Facts
	}
	for _, s := range changes.replaced {
		h.recount(s.Bounds.Seqs())
	}
	for _, s := range changes.added {
		h.enterSegment(s)
	}
	for _, s := range changes.pruned {
		h.pruneSegment(s)
	}
	for _, s := range changes.missing {
		h.markDamaged(s, s.Bounds.Seqs())
	}
	if hasNewFindings {
		h.setFindings(next.Found, next.FoundAt)
	}
}

// detach ends the use of a run.
func (h *viewState) detach(r *run) {
	r.sealed = true
	h.runs = slices.DeleteFunc(slices.Clone(h.runs), func(o *run) bool { return o == r })
}

// enterSegment adds a segment, which may replace a run.
func (h *viewState) enterSegment(s *storedSegment) {
	if i := slices.IndexFunc(h.runs, s.replaces); i >= 0 {
		r := h.runs[i]
		h.detach(r)
		if r.journal.own {
			return // The ledger has all of it.
		}
	}
	h.ledger.AddSealed(s.Ranges)
	notes := s.Notes
	if s.rank > 0 {
		notes.Facts = nil // Each node has its own revisions, so Sealed.Facts has joined them.
	}
	h.ledger.AddNotes(notes)
	for _, hole := range s.Holes {
		if hole.Reason == moldcast.Damaged {
			h.loseCopy(hole.Seqs())
		}
	}
}

// pruneSegment notes that a segment was removed, together with its damage.
func (h *viewState) pruneSegment(s *storedSegment) {
	h.prunedControls.Include(s.Controls)
	for _, t := range s.Ranges {
		h.pruneCopy(t.Seqs())
	}
	for _, hole := range s.Holes {
		if hole.Reason == moldcast.Damaged {
			h.pruneCopy(hole.Seqs())
		}
	}
}

// recount finds out which messages of r are still held after one copy was
// damaged or removed.
func (h *viewState) recount(r moldcast.Range) {
	held := &h.ledger.Held
	held.Remove(r)
	for _, p := range h.places.Near(r) {
		for part := range p.File.damaged.Parts(p.Seqs().Intersect(r), false) {
			held.Add(part)
		}
	}
	for _, run := range h.runs {
		for part := range run.held.Parts(r, true) {
			held.Add(part)
		}
	}
}

// loseCopy notes that one copy of r is damaged.
func (h *viewState) loseCopy(r moldcast.Range) {
	l := &h.ledger
	l.AddDamaged(r)
	h.recount(r)
	for part := range l.Held.Parts(r, false) {
		l.Synced.Remove(part)
	}
}

// pruneCopy notes that one copy of r was removed.
func (h *viewState) pruneCopy(r moldcast.Range) {
	l := &h.ledger
	h.recount(r)
	for part := range l.Held.Parts(r, false) {
		l.Pruned.Add(part)
		l.Damaged.Remove(part)
		l.AddSynced(part)
	}
}

// markDamaged stops the use of a segment within a range. It returns the messages that thereby become holes.
func (h *viewState) markDamaged(s *storedSegment, within moldcast.Range) (lost []moldcast.Range) {
	for _, p := range h.places.Near(within) {
		if p.File != s {
			continue
		}
		for part := range s.damaged.Parts(p.Seqs().Intersect(within), false) {
			s.damaged.Add(part)
			h.loseCopy(part)
			lost = append(lost, h.ledger.Held.Missing(part)...)
		}
	}
	return lost
}

// markIntact resumes the use of a segment within a range.
func (h *viewState) markIntact(s *storedSegment, within moldcast.Range) {
	for part := range s.damaged.Parts(within, true) {
		s.damaged.Remove(part)
		h.recount(part)
		h.ledger.AddSynced(part)
	}
}

// location says where a message lies: in a run or in a segment.
type location struct {
	run     *run
	segment *storedSegment
	within  ledger.TimedRange // consecutive messages around it in the same file
}

// locate finds an intact copy of q on disk.
func (h *viewState) locate(q moldcast.Seq) (at location, ok bool) {
	for _, r := range h.runs {
		if r.held.Contains(q) {
			return location{run: r, within: r.index.Seek(q).TimedRange}, true
		}
	}
	for _, p := range h.places.Near(moldcast.Range{First: q, Next: q + 1}) {
		hasIntactCopy := q < p.Next && !p.File.damaged.Contains(q)
		if hasIntactCopy && (at.segment == nil || h.file(p.File.id()).preferredTo(h.file(at.segment.id()))) {
			at = location{segment: p.File, within: p.TimedRange}
		}
	}
	return at, at.segment != nil
}

// edgeTime returns the time of q if the index has it.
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
	onSync  chan struct{}     // see Recording.NotifySynced
	refused ledger.TimedRange // the messages that Append has refused, and that the ledger does not show yet

	// unenteredControls counts the unsequenced packets that no record of a journal counts yet.
	// If the disk is full, the slot of the journal reports them as lost.
	unenteredControls uint64
}
