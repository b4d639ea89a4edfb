package store

import (
	"cmp"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// fileID identifies a segment of a recording, or the run that will become it.
type fileID struct {
	rank   int    // see File
	number uint64 // of the journal
}

func (id fileID) compare(o fileID) int {
	return cmp.Or(cmp.Compare(id.rank, o.rank), cmp.Compare(id.number, o.number))
}

// storedSegment is a sealed segment of a loaded recording. File explains its fields.
type storedSegment struct {
	segment.Info
	view        *View
	rank        int
	name, label string
	spare       bool
	loaded      time.Time
	unlisted    bool        // the manifest lacks it
	removed     atomic.Bool // the manifest says that it was pruned
	unrecorded  atomic.Bool // the audit log lacks it
	pruned      atomic.Bool
	upload      atomic.Pointer[history.Upload]

	// The mutex of the View guards the rest.
	damaged      moldcast.Set
	damagedMarks uint64 // the part of Marks.Unsequenced that cannot be read
}

func (s *storedSegment) id() fileID { return fileID{s.rank, s.Number} }

func compareSegments(a, b *storedSegment) int { return a.id().compare(b.id()) }

// preferredTo chooses between two copies of a message. A recorded segment wins. Then the lowest
// rank wins, so that the times come from one clock, and then the later segment, which holds a repair.
func (s *storedSegment) preferredTo(o *storedSegment) bool {
	if isForeign := o.unrecorded.Load(); isForeign != s.unrecorded.Load() {
		return isForeign
	}
	if s.rank != o.rank {
		return s.rank < o.rank
	}
	return s.Number > o.Number
}

func (s *storedSegment) replaces(r *run) bool {
	return s.id() == r.id() && s.Journal == r.journal.Magic
}

func (s *storedSegment) setUpload(u *history.Upload) {
	old := s.upload.Swap(u)
	if old != nil && !old.Moved && u.Moved {
		s.view.archive.tables.Remove(s) // An open file would keep its disk space.
	}
}

// file describes the segment as it is now.
func (s *storedSegment) file() File {
	f := File{
		View: s.view, Name: s.name, Label: s.label, Rank: s.rank, Spare: s.spare, Unlisted: s.unlisted,
		Loaded: s.loaded, Upload: s.upload.Load(), Info: s.Info, segment: s,
	}
	switch {
	case s.pruned.Load():
		f.State = Pruned
	case f.Upload == nil:
		f.State = Local
	case f.Upload.Moved:
		f.State = Moved
	default:
		f.State = Uploaded
	}
	return f
}

// open opens the local file of a segment, or else its uploaded copy.
func (s *storedSegment) open() (vfs.File, error) {
	a := s.view.archive
	if s.rank == 0 {
		f, err := a.local.disk.Open(s.name)
		if !disk.NotExist(err) {
			return f, err
		}
		if s.upload.Load() == nil {
			_ = s.view.manifest.read() // Another process may have moved it. An error is in Info.Fault.
		}
		if s.upload.Load() == nil {
			return nil, err
		}
	}
	if s.pruned.Load() {
		return nil, fmt.Errorf("%s: %w", s.name, fs.ErrNotExist)
	}
	return a.opts.Remote.Open(*s.upload.Load())
}

// forget removes the uploaded copy from all caches.
func (s *storedSegment) forget() {
	if u := s.upload.Load(); u != nil {
		s.view.archive.opts.Remote.Forget(*u)
	}
}

// table returns the open file of the segment, or ErrStale if it was pruned.
func (s *storedSegment) table() (*segment.Table, error) {
	a := s.view.archive
	if t, ok := a.tables.Get(s); ok {
		return t, nil
	}
	t, err := segment.Open(s.open, s.Magic)
	if err != nil {
		return nil, s.explain(err)
	}
	if other, ok, _ := a.tables.PeekOrAdd(s, t); ok {
		t.Close()
		t = other
	}
	if s.pruned.Load() || a.closed.Load() {
		a.tables.Remove(s)
	}
	return t, nil
}

// explain keeps an error from counting as damage if the segment was pruned, or if the
// whole archive is missing. For a pruned segment it returns ErrStale.
func (s *storedSegment) explain(err error) error {
	if err == nil {
		return nil
	}
	if disk.NotExist(err) && s.view.manifest.read() == nil {
		if err := s.noteRemotePrune(); err != nil {
			return err
		}
		if s.pruned.Load() {
			return ErrStale
		}
	}
	if d := s.view.archive.local; d != nil {
		return cmp.Or(d.disk.CheckPresent(), err)
	}
	return err
}

// noteRemotePrune finds out whether the missing copy of a segment was pruned.
func (s *storedSegment) noteRemotePrune() error {
	u := s.upload.Load()
	if u == nil || s.pruned.Load() {
		return nil
	}
	pruned, err := s.view.archive.opts.Remote.Pruned(*u)
	if pruned {
		s.view.manifest.setPruned(s)
	}
	return err
}

// read fetches the block that contains q, or marks it as damaged.
func (s *storedSegment) read(reader *segment.Reader, q moldcast.Seq) ([]moldcast.Piece, error) {
	var pieces []moldcast.Piece
	suspect := ledger.Onward(0)
	t, err := s.table()
	if err != nil && !disk.NotExist(err) {
		return nil, err // The next read tries again.
	}
	if err == nil {
		pieces, suspect, err = s.readBlock(reader, t, q)
	}
	if err != nil && !disk.LostForGood(err) {
		return nil, err
	}
	if record.From(pieces, q) != nil {
		if !reader.Borrowed() {
			s.view.archive.blocks.Add(Block{s.view, s.id(), suspect}, pieces)
		}
		return pieces, nil
	}
	s.forget() // The copy may be restored, and the cache would outlive this process.
	var faults []Fault
	for _, lost := range s.markDamaged(suspect) {
		s.view.logDamage(s.name, lost)
		faults = append(faults, Unreadable(s.file(), lost, "they are damaged"))
	}
	if len(faults) > 0 && !disk.NotExist(err) { // Each process sees a missing file by itself.
		s.view.addFindings(faults...)
	}
	return nil, nil
}

// readBlock returns the block that should contain q, and its range. If the table lacks
// that block, the range reaches up to the next one.
func (s *storedSegment) readBlock(reader *segment.Reader, t *segment.Table, q moldcast.Seq) ([]moldcast.Piece, moldcast.Range, error) {
	e := t.Seek(q)
	switch {
	case e == nil:
		return nil, ledger.Onward(q), nil
	case e.First > q:
		return nil, moldcast.Range{First: q, Next: e.First}, nil
	}
	pieces, err := reader.Pieces(t, e)
	if disk.NotExist(err) { // An uploaded copy can vanish while it is open.
		err = s.explain(err)
	}
	return pieces, e.Seqs(), err
}

// markDamaged stops the use of the segment within a range. It returns the
// messages that thereby become holes.
func (s *storedSegment) markDamaged(within moldcast.Range) (lost []moldcast.Range) {
	s.view.locked(func(h *holdings) {
		for _, p := range h.places.Near(within) {
			if p.File != s {
				continue
			}
			for part := range ledger.Parts(&s.damaged, p.Seqs().Intersect(within), false) {
				s.damaged.Add(part)
				h.loseCopy(part)
				lost = append(lost, h.ledger.Held.Missing(part)...)
			}
		}
	})
	return lost
}

// markIntact resumes the use of the segment within a range.
func (s *storedSegment) markIntact(within moldcast.Range) {
	wasDamaged := false
	s.view.locked(func(h *holdings) {
		for part := range ledger.Parts(&s.damaged, within, true) {
			wasDamaged = true
			s.damaged.Remove(part)
			if !s.pruned.Load() {
				h.ledger.Held.Add(part)
				h.ledger.AddSynced(part)
			}
		}
	})
	if wasDamaged {
		s.view.archive.tables.Remove(s) // The open file may have been replaced.
	}
}
