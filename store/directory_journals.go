package store

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file follows the journals of a directory. A journal is the file to which one process appends all that it records,
// until the journal is sealed into segments and removed. A reader in another process learns of all this only from the files.
// At each refresh it
//
//   - opens the new journals, and rereads the headers (slots) of the known ones;
//   - scans the new records, and enters each in its run, which is the journal's part of one recording;
//   - retires a journal whose file was removed, after it has read the manifests that list the new segments.
//
// A journal of our own process needs no scan, because the writer enters each record itself.

// journalSet holds the open journals of a directory.
type journalSet struct {
	dir    *directory
	listMu sync.Mutex // held by list

	mu   sync.Mutex // never held during I/O
	open map[uint64]*openJournal
}

// all returns the open journals by number.
func (s *journalSet) all() []*openJournal {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.open), func(x, y *openJournal) int { return cmp.Compare(x.Number, y.Number) })
}

func (s *journalSet) add(j *openJournal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[j.Number] = j
}

func (s *journalSet) close(j *openJournal) {
	s.mu.Lock()
	delete(s.open, j.Number)
	s.mu.Unlock()
	j.Close()
}

// unsealed counts the finished journals that this process has to seal.
func (s *journalSet) unsealed() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.open {
		if j.Claimed() { // It is finished, and this process holds its lock.
			n++
		}
	}
	return n
}

// list opens new journals, closes removed ones, and reads the slots of those that other processes write. It returns the open
// journals by number. A reader lists the journals before it reads a manifest, so that it finds a message that is being sealed
// in one of them.
func (s *journalSet) list() ([]*openJournal, error) {
	s.listMu.Lock()
	defer s.listMu.Unlock()
	if s.dir.closed.Load() {
		return nil, ErrClosed
	}
	numbers, err := s.dir.disk.PresentNumbers(disk.JournalDir, "")
	if err != nil {
		return nil, err
	}
	for _, j := range s.all() {
		i, listed := slices.BinarySearch(numbers, j.Number)
		if listed {
			numbers = slices.Delete(numbers, i, i+1)
		}
		switch {
		case j.own || j.Claimed(): // This process writes or seals it, so it knows the journal already.
		case listed:
			j.readHeader()
		default:
			j.retire()
		}
	}
	for _, number := range numbers { // Only the new journals remain in the list.
		if err := identity.CheckFormat(s.dir.disk); err != nil { // A later version may have raised the archive's format.
			return nil, err
		}
		file, err := journal.Open(s.dir.disk, number)
		if disk.NotExist(err) {
			continue // It was sealed meanwhile.
		}
		if err != nil {
			return nil, err
		}
		j := newOpenJournal(s.dir, file)
		j.readHeader()
		s.add(j)
	}
	return s.all(), nil
}

// An openJournal is a journalFile that the directory keeps up to date, logs and finally removes.
type openJournal struct {
	journalFile
	dir *directory

	isPublished atomic.Bool // a journal of this process has got its final file name
	refusal     error       // why this version never seals it, or nil; only the sealer uses it

	logMu        sync.Mutex    // held while the audit log is written; guards the rest
	logged       map[*run]bool // the runs that the audit log names; nil until that log has the journal
	sealIsLogged bool          // the audit log has the entry for its seal
}

func newOpenJournal(d *directory, file *journal.Journal) *openJournal {
	return &openJournal{Journal: file, scanner: journal.NewScanner(file), dir: d}
}

// readHeader reads the slots of another process's journal.
func (j *openJournal) readHeader() {
	if err := j.ReadHeader(); err != nil && err != ErrStale {
		j.dir.opts.Log.Error("a journal cannot be read", "file", j.dir.disk.Path(j.Name()), "err", err)
	}
}

// retire closes a journal that another process has sealed and removed.
func (j *openJournal) retire() {
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	for _, r := range j.runs {
		if err := r.view.readManifest(); err != nil {
			return // The new segment is unknown, so the open file goes on serving its messages. The next listing tries again.
		}
		r.abandon()
	}
	j.dir.journals.close(j)
}

// scan enters the records that another process has written since the last scan.
func (j *openJournal) scan() error {
	if j.own {
		return nil
	}
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	h := j.Header()
	err := h.Err
	if err == nil {
		err = j.scanLocked(h)
	}
	if err == nil || err == ErrStale { // ErrStale is no failure: the journal was closed, because it has become segments.
		j.scanErr.Store(nil)
		return nil
	}
	err = fmt.Errorf("%s: %w", j.Name(), err)
	j.scanErr.Store(&err)
	return err
}

// scanLocked does the work of scan. The header h says how much of the journal was synced, and how many messages each run had
// then. The caller holds scanMu.
func (j *openJournal) scanLocked(h journal.Header) error {
	if j.IsClosed() { // It was retired after it was listed, so nothing would remove a new run.
		return ErrStale
	}
	// Attach the runs that the header has gained since the last scan.
	for _, r := range h.Runs[min(len(j.runs), len(h.Runs)):] {
		j.runs = append(j.runs, attachScanned(j.dir.views.view(r.Ref), &j.journalFile))
	}
	beyondSync := make([]journal.Count, len(j.runs)) // the records of each run after the synced length, which h does not count
	err := j.scanner.Scan(h, func(at int64, rec record.Record) error {
		j.runs[rec.Run].Enter(at, rec)
		if at >= h.Length {
			beyondSync[rec.Run].Add(rec)
		}
		if j.dir.closed.Load() {
			return ErrClosed
		}
		return nil
	})
	if j.dir.closed.Load() {
		return ErrClosed
	}
	if err != nil {
		return err
	}
	for i, synced := range h.Runs {
		j.runs[i].setDurable(synced, h.Growing)
		// After damaged records, or messages that a full disk has refused, the counts of the header show what is lost.
		if len(j.scanner.Damage) > 0 || synced.Refused != 0 {
			j.runs[i].reconcile(h, synced, beyondSync[i])
		}
	}
	j.isDamaged.Store(len(j.scanner.Damage) > 0)
	return nil
}
