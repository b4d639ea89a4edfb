package store

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A manifest is what a View knows of its segments, snapshots and holds. In a directory,
// that comes from the file of that name. Other backends supply it through a Loader.
type manifest struct {
	view *View

	mu        sync.Mutex                         // held during I/O; guards the rest
	segments  map[fileID]*storedSegment          // including pruned ones
	snapshots map[moldcast.Seq]*history.Snapshot // nil: it was removed
	hold      *Hold
	uploads   map[uint64]*history.Upload // also of segments whose line is lost
	found     []Fault                    // of the last such line
	chain     history.Chain
	unlisted  map[uint64]bool // segment files without a line
	searched  bool            // searchDirectory is up to date
}

func newManifest(v *View) *manifest {
	return &manifest{
		view:      v,
		segments:  map[fileID]*storedSegment{},
		snapshots: map[moldcast.Seq]*history.Snapshot{},
		uploads:   map[uint64]*history.Upload{},
		unlisted:  map[uint64]bool{},
	}
}

// append adds a line to the file and applies it.
func (m *manifest) append(e history.Entry) error {
	a, ref := m.view.archive, m.view.ref
	if a.local == nil {
		return ErrInBucket
	}
	e.Time = a.opts.Clock().UTC()
	if err := a.local.disk.Mkdir(ref.Dir()); err != nil {
		return err
	}
	if err := a.local.appendLine(ref.File(disk.ManifestFile), e); err != nil {
		return err
	}
	return m.read()
}

// read applies the lines that were appended to the file since the last call.
func (m *manifest) read() error {
	if m.view.archive.local == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.readLines()
	if err == nil && !m.searched {
		err = m.searchDirectory()
		m.searched = err == nil
	}
	fault := err
	if err == nil && m.isDamaged() {
		fault = fmt.Errorf("%s is damaged or incomplete", disk.ManifestFile)
	}
	m.view.locked(func(h *holdings) {
		h.hold = m.hold
		h.manifestErr = fault
	})
	return err
}

func (m *manifest) isDamaged() bool {
	return len(m.unlisted) > 0 || slices.ContainsFunc(m.chain.Breaks, func(b Break) bool { return !b.Acknowledged })
}

func (m *manifest) readLines() error {
	v := m.view
	breaks, offset := len(m.chain.Breaks), m.chain.Offset
	entries, err := history.Read[history.Entry](v.archive.local.disk, v.ref.File(disk.ManifestFile), &m.chain)
	mayHaveLostLines := len(m.chain.Breaks) != breaks || m.chain.Offset < offset
	if mayHaveLostLines {
		m.searched = false
	}
	var changes segmentChanges
	var found *history.Found
	for _, e := range entries {
		m.apply(e, &changes)
		found = cmp.Or(e.Found, found)
	}
	m.commit(changes)
	if found != nil {
		m.applyFindings(found.Faults)
	}
	return err
}

// segmentChanges are collected, so that the places of a View are computed once for all.
type segmentChanges struct{ added, pruned, replaced []*storedSegment }

func (c *segmentChanges) prune(s *storedSegment) {
	if !s.pruned.Swap(true) {
		c.pruned = append(c.pruned, s)
	}
}

func (m *manifest) apply(e history.Entry, changes *segmentChanges) {
	switch {
	case e.Sealed != nil:
		m.applyListed(*e.Sealed, changes)
	case e.Removed != nil:
		s := m.applyListed(*e.Removed, changes)
		s.removed.Store(true)
		changes.prune(s)
	case e.Uploaded != nil:
		m.uploads[e.Uploaded.Number] = e.Uploaded
		if s := m.segments[fileID{number: e.Uploaded.Number}]; s != nil {
			s.setUpload(e.Uploaded)
		}
	case e.Hold != nil || e.Released:
		m.hold = e.Hold
	case e.Snapshot != nil:
		m.snapshots[e.Snapshot.Seq] = e.Snapshot
	case e.SnapshotRemoved != 0:
		m.snapshots[e.SnapshotRemoved] = nil
	case e.Acknowledged != "":
		m.chain.Acknowledge(e.Acknowledged)
	}
}

// applyListed returns the segment that a line describes. A line with another file
// replaces what was known, because a repair has restored that file.
func (m *manifest) applyListed(info segment.Info, changes *segmentChanges) *storedSegment {
	delete(m.unlisted, info.Number)
	old := m.segments[fileID{number: info.Number}]
	if old != nil && !old.unlisted && old.Magic == info.Magic && old.SHA256 == info.SHA256 {
		return old
	}
	if old != nil {
		changes.replaced = append(changes.replaced, old)
	}
	return m.addLocal(info, changes)
}

// addLocal adds a segment that a journal of this directory has become.
func (m *manifest) addLocal(info segment.Info, changes *segmentChanges) *storedSegment {
	label := disk.SegmentName(info.Number)
	s := &storedSegment{Info: info, name: m.view.ref.File(label), label: label, unlisted: m.unlisted[info.Number]}
	s.unrecorded.Store(s.unlisted)
	s.upload.Store(m.uploads[info.Number])
	m.noteNumber(info.Number)
	m.add(s, changes)
	return s
}

// addLost adds the segments of which only the audit log knows.
func (m *manifest) addLost(lost []segment.Info) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var changes segmentChanges
	for _, info := range lost {
		if !m.hasLocal(info.Number) {
			m.unlisted[info.Number] = true
			m.addLocal(info, &changes)
		}
	}
	m.commit(changes)
}

func (m *manifest) add(s *storedSegment, changes *segmentChanges) {
	s.view = m.view
	s.loaded = time.Now()
	m.segments[s.id()] = s
	changes.added = append(changes.added, s)
}

// noteNumber keeps later journals from taking the number of a segment.
func (m *manifest) noteNumber(number uint64) {
	last := &m.view.lastSegment
	last.Store(max(last.Load(), number))
}

// adopt adds the segments of a listing that are new, and applies their removals.
func (m *manifest) adopt(listing Listing) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var changes segmentChanges
	var missing []*storedSegment
	for _, l := range listing.Segments {
		s := m.segments[fileID{l.Rank, l.Info.Number}]
		if s == nil {
			s = &storedSegment{Info: l.Info, rank: l.Rank, name: l.Upload.Key, label: l.Label, spare: l.Spare}
			s.Recording = m.view.name // Each node has its own take numbers and revisions.
			s.Facts = nil
			m.add(s, &changes)
		}
		s.setUpload(new(l.Upload))
		s.unrecorded.Store(l.Foreign)
		if l.Pruned {
			changes.prune(s)
		} else if l.Missing {
			missing = append(missing, s)
		}
	}
	m.view.locked(func(h *holdings) { h.ledger.Facts = listing.Facts })
	m.commit(changes)
	for _, s := range missing {
		s.markDamaged(s.Bounds.Seqs())
	}
}

// setPruned notes a removal that no line of the file shows.
func (m *manifest) setPruned(s *storedSegment) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var changes segmentChanges
	changes.prune(s)
	m.commit(changes)
}

// searchDirectory compares the manifest with the files. A segment without a file
// is damaged, unless it was uploaded. A file without a line is loaded from its seal.
func (m *manifest) searchDirectory() error {
	d := m.view.archive.local
	numbers, err := d.disk.PresentNumbers(m.view.ref.Dir(), disk.SegmentSuffix)
	if err != nil {
		return err
	}
	absent := slices.DeleteFunc(slices.Clone(m.view.contents().segments), func(s *storedSegment) bool {
		_, found := slices.BinarySearch(numbers, s.Number)
		return found
	})
	// While its journal exists, a segment without a line is an unfinished seal.
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool { return m.hasLocal(n) || !d.disk.Missing(disk.JournalName(n)) })
	// A seal or a removal may have finished since the manifest was read.
	if err := m.readLines(); err != nil {
		return err
	}
	for _, s := range absent {
		if s.upload.Load() == nil {
			s.markDamaged(s.Bounds.Seqs())
		}
	}
	var changes segmentChanges
	for _, number := range numbers {
		if !m.hasLocal(number) {
			m.addUnlisted(number, &changes)
		}
	}
	m.commit(changes)
	return nil
}

func (m *manifest) hasLocal(number uint64) bool { return m.segments[fileID{number: number}] != nil }

// addUnlisted notes a file without a line. It is used if it has a seal of this recording.
func (m *manifest) addUnlisted(number uint64, changes *segmentChanges) {
	v, dir := m.view, m.view.archive.local.disk
	m.unlisted[number] = true
	m.noteNumber(number)
	name := v.ref.File(disk.SegmentName(number))
	seal, err := segment.ReadSeal(dir.Opener(name))
	if err == nil && seal.Recording == v.name && seal.Number == number {
		size, _ := dir.Size(name) // The size is only displayed.
		m.addLocal(segment.Info{Summary: seal.Summary, Size: size}, changes)
	}
}

// commit updates the View.
func (m *manifest) commit(changes segmentChanges) {
	if len(changes.added)+len(changes.pruned) == 0 {
		return
	}
	// The places are computed without the mutex that Append needs.
	v := m.view
	isReplaced := func(s *storedSegment) bool { return slices.Contains(changes.replaced, s) }
	changes.added = slices.DeleteFunc(changes.added, isReplaced)
	segments := slices.Concat(v.contents().segments, changes.added)
	segments = slices.DeleteFunc(segments, func(s *storedSegment) bool { return s.pruned.Load() || isReplaced(s) })
	slices.SortFunc(segments, compareSegments)
	places := ledger.NewPlaces(segments, func(s *storedSegment) []ledger.TimedRange { return s.Ranges })

	v.locked(func(h *holdings) {
		h.segments = segments
		h.places = places
		for _, s := range changes.replaced {
			h.recount(s.Bounds.Seqs())
		}
		for _, s := range changes.added {
			h.enterSegment(s)
		}
		for _, s := range changes.pruned {
			h.pruneSegment(s)
		}
	})
	for _, s := range slices.Concat(changes.pruned, changes.replaced) {
		v.archive.tables.Remove(s) // An open file would keep its disk space.
	}
	if len(changes.replaced) > 0 {
		v.archive.blocks.Purge()
	}
	for _, s := range changes.added {
		if s.IsLost() {
			s.markDamaged(s.Bounds.Seqs())
		}
	}
}

// segment returns a segment, even a pruned one, or nil.
func (m *manifest) segment(id fileID) *storedSegment {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.segments[id]
}

// allSegments lists the segments with the pruned ones, in the order of their IDs.
func (m *manifest) allSegments() []*storedSegment {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.segments), compareSegments)
}

// foreignFiles lists the segment files that have neither a line nor a seal of this recording.
func (m *manifest) foreignFiles() []uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.unlisted)), m.hasLocal)
}

// SnapshotLines returns the last line of each snapshot, for package snapshot. The line
// of a removed snapshot is nil.
func (v *View) SnapshotLines() map[moldcast.Seq]*history.Snapshot {
	m := v.manifest
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.snapshots)
}
