package store

import (
	"cmp"
	"fmt"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// fileID identifies a segment of a recording, or the run (a journal's part of that recording) that will become it.
type fileID struct {
	rank   int    // 0 in a local directory; in a bucket, from 1 on, the node that has uploaded it
	number uint64 // of the journal
}

func (id fileID) compare(o fileID) int {
	return cmp.Or(cmp.Compare(id.rank, o.rank), cmp.Compare(id.number, o.number))
}

// A storedSegment reads the file of one segment, or its uploaded copy, and remembers which of its messages are damaged. Each
// refresh may replace the File values of a View. The storedSegment stays the same, so it is the key of the caches.
//
// A failed read is not always damage. Another process may have pruned the segment, the bucket may be unreachable, or the
// whole archive may be unmounted. Only a failure that lasts may turn messages into a hole, so the reads rule those causes out
// first.
type storedSegment struct {
	*segment.Info
	view   *View
	rank   int
	name   string // of the file, relative to the archive
	loaded time.Time

	// The mutex of the View guards the rest.
	damaged         moldcast.Set   // the messages that cannot be read from this file
	damagedControls uint64         // how many of its packets without sequence numbers cannot be read
	damageAsOf      moldcast.Stamp // a file that was written after this time may have other damage
}

func (s *storedSegment) id() fileID { return fileID{s.rank, s.Number} }

// segment returns a segment, even a pruned one, or nil.
func (v *View) segment(id fileID) *storedSegment { return v.Sealed().file(id).segment }

// file describes the segment as it is now.
func (s *storedSegment) file() File { return s.view.Sealed().file(s.id()) }

func (s *storedSegment) isPruned() bool { return s.file().State == Pruned }

// replaces reports whether the segment is the sealed form of a run. The number alone is not enough, because a segment of
// another archive may have the same one. The magic number of a journal is random.
func (s *storedSegment) replaces(r *run) bool {
	return s.id() == r.id() && s.Journal == r.journal.Magic
}

// open opens the local file of a segment, or else its uploaded copy.
func (s *storedSegment) open() (vfs.File, error) {
	env := s.view.env
	if isOfDirectory := s.rank == 0; isOfDirectory {
		f, err := env.disk.Open(s.name)
		if !disk.NotExist(err) {
			return f, err
		}
		_ = s.view.readManifest() // Another process may have moved it to the bucket. An error is in Info.Fault.
	}
	f := s.file()
	if f.Upload == nil || f.State == Pruned {
		return nil, fmt.Errorf("%s: %w", s.name, fs.ErrNotExist)
	}
	return env.opts.Remote.Open(*f.Upload)
}

// uncacheUpload removes the uploaded copy from all caches.
func (s *storedSegment) uncacheUpload() {
	if u := s.file().Upload; u != nil {
		s.view.env.opts.Remote.Forget(*u)
	}
}

// table returns the open file of the segment, or ErrStale if it was pruned.
func (s *storedSegment) table() (*segment.Table, error) {
	env := s.view.env
	if t, ok := env.tables.Get(s); ok {
		return t, nil
	}
	t, err := segment.Open(s.open, s.Magic)
	if err != nil {
		return nil, s.ruleOutFalseDamage(err)
	}
	// Another goroutine may have opened the file meanwhile.
	if other, ok, _ := env.tables.PeekOrAdd(s, t); ok {
		t.Close()
		t = other
	}
	// If a prune or Close has emptied the cache meanwhile, nobody else would close this file.
	if s.isPruned() || env.closed.Load() {
		env.tables.Remove(s)
	}
	return t, nil
}

// ruleOutFalseDamage looks for a harmless cause of a failed read. It returns ErrStale if the segment was pruned, and another
// error if the whole archive is missing. Otherwise it returns err, which may then count as damage.
func (s *storedSegment) ruleOutFalseDamage(err error) error {
	if err == nil {
		return nil
	}
	// A prune by another process shows in the manifest or in the bucket.
	if disk.NotExist(err) && s.view.readManifest() == nil {
		if err := s.noteRemotePrune(); err != nil {
			return err
		}
		if s.isPruned() {
			return ErrStale
		}
	}
	if d := s.view.env.disk; d != nil {
		if err := d.CheckPresent(); err != nil {
			return err
		}
	}
	return err
}

// noteRemotePrune finds out whether the missing copy of a segment was pruned.
func (s *storedSegment) noteRemotePrune() error {
	f := s.file()
	if f.Upload == nil || f.State == Pruned {
		return nil
	}
	pruned, err := s.view.env.opts.Remote.Pruned(*f.Upload)
	if pruned {
		f.NotePruned()
	}
	return err
}

// read fetches the block that contains the message q. If that block is damaged or missing, it marks its messages, and returns
// neither packets nor an error. The caller then looks for another copy.
func (s *storedSegment) read(reader *segment.Reader, q moldcast.Seq) ([]moldcast.Piece, error) {
	var pieces []moldcast.Piece
	covered := ledger.Onward(0) // The messages that this read decides about: all, if the whole file is missing.
	t, err := s.table()
	if err != nil && !disk.NotExist(err) {
		return nil, err // The next read tries again.
	}
	if err == nil {
		pieces, covered, err = s.readBlock(reader, t, q)
	}
	if err != nil && !disk.LostForGood(err) {
		return nil, err
	}
	if hasMessage := record.From(pieces, q) != nil; hasMessage {
		if !reader.Borrowed() { // The reader reuses the memory of a borrowed block, so that one cannot be cached.
			s.view.env.blocks.Add(Block{s.view, s.id(), covered}, pieces)
		}
		return pieces, nil
	}
	s.uncacheUpload() // Otherwise the cache, which outlives this process, would hide a later restore of the object.
	var lost []moldcast.Range
	s.view.locked(func(st *viewState) { lost = st.markDamaged(s, covered) })
	var faults []Fault
	for _, r := range lost {
		s.view.logDamage(s.name, r)
		faults = append(faults, Unreadable(s.file(), r, "they are damaged"))
	}
	s.addFindings(faults)
	s.noteRead()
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
		err = s.ruleOutFalseDamage(err)
	}
	return pieces, e.Seqs(), err
}
