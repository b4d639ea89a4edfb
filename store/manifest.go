package store

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// manifestEntry is one line of a manifest. One member besides Time is set.
type manifestEntry struct {
	Time            time.Time       `json:"time"`
	Sealed          *sealedFile     `json:"sealed,omitempty"`
	Removed         *sealedFile     `json:"removed,omitempty"`
	Hold            *Hold           `json:"hold,omitempty"`
	Released        bool            `json:"released,omitempty"`
	Snapshot        *storedSnapshot `json:"snapshot,omitempty"`
	SnapshotRemoved moldcast.Seq    `json:"snapshot_removed,omitempty"`
	Acknowledged    string          `json:"acknowledged,omitempty"` // identifies damage
	Uploaded        *remote         `json:"uploaded,omitempty"`

	origin *origin // see segment
	spare  bool
}

// sealedFile describes the file of a segment.
type sealedFile struct {
	summary
	Size   int64  `json:"bytes_disk"`
	SHA256 string `json:"sha256"`
}

// segment is a sealed segment of a loaded recording.
type segment struct {
	sealedFile
	view    *View
	loaded  time.Time // monotonic; the segment is at least this old
	removed atomic.Bool
	remote  atomic.Pointer[remote] // nil unless a bucket holds it

	origin *origin // nil unless the archive is a bucket
	spare  bool    // another node has recorded the same time, and the statistics count that copy

	// The mutex of the View guards the rest.
	damaged      moldcast.Set
	damagedMarks uint64 // the part of Marks.Unsequenced that cannot be read
}

func (s *segment) name() string {
	if s.origin != nil {
		return s.origin.key
	}
	return s.view.ref.file(segmentName(s.Number))
}

// manifest is what a View has read of its manifest. Its mutex is held during
// I/O, and is taken before that of the View.
type manifest struct {
	mu sync.Mutex
	chain
	segments  map[uint64]*segment              // including removed ones
	snapshots map[moldcast.Seq]*storedSnapshot // nil: it was removed
	hold      *Hold
	unlisted  map[uint64]bool // segment files without a line
	searched  bool            // searchDirectory is up to date
}

// appendManifest adds a line to the manifest and applies it.
func (v *View) appendManifest(e manifestEntry) error {
	e.Time = v.archive.opts.Clock().UTC()
	if err := v.archive.dir.mkdir(v.ref.dir()); err != nil {
		return err
	}
	if err := v.archive.appendLine(v.ref.file(manifestFile), e); err != nil {
		return err
	}
	return v.readManifest()
}

// readManifest applies the lines that were appended since the last call.
func (v *View) readManifest() error {
	m := &v.manifest
	m.mu.Lock()
	defer m.mu.Unlock()
	err := v.readLines()
	if err == nil && !m.searched {
		err = v.searchDirectory()
		m.searched = err == nil
	}
	fault := err
	if err == nil && (len(m.unlisted) > 0 || slices.ContainsFunc(m.breaks, func(b Break) bool { return !b.Acknowledged })) {
		fault = fmt.Errorf("%s is damaged or incomplete", manifestFile)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.hold, v.manifestErr = m.hold, fault
	return err
}

func (v *View) readLines() error {
	m := &v.manifest
	breaks, offset := len(m.breaks), m.offset
	entries, err := readChain[manifestEntry](v.archive.dir, v.ref.file(manifestFile), &m.chain)
	m.searched = m.searched && len(m.breaks) == breaks && m.offset >= offset
	v.applyLocked(entries)
	return err
}

// apply changes the View as lines of its manifest would.
func (v *View) apply(entries ...manifestEntry) {
	v.manifest.mu.Lock()
	defer v.manifest.mu.Unlock()
	v.applyLocked(entries)
}

func (v *View) applyLocked(entries []manifestEntry) {
	m := &v.manifest
	var added, removed []*segment
	for _, e := range entries {
		switch file := cmp.Or(e.Sealed, e.Removed); {
		case file != nil:
			delete(m.unlisted, file.Number)
			if m.segments[file.Number] == nil {
				s := v.newSegment(*file)
				s.origin, s.spare = e.origin, e.spare
				added = append(added, s)
			}
			if s := m.segments[file.Number]; e.Removed != nil && !s.removed.Swap(true) {
				removed = append(removed, s)
			}
		case e.Uploaded != nil && m.segments[e.Uploaded.Number] != nil:
			s := m.segments[e.Uploaded.Number]
			if old := s.remote.Swap(e.Uploaded); old != nil && !old.Moved && e.Uploaded.Moved {
				v.archive.tables.Remove(s) // An open file would keep its disk space.
			}
		case e.Hold != nil || e.Released:
			m.hold = e.Hold
		case e.Snapshot != nil:
			m.snapshots[e.Snapshot.Seq] = e.Snapshot
		case e.SnapshotRemoved != 0:
			m.snapshots[e.SnapshotRemoved] = nil
		case e.Acknowledged != "":
			m.acknowledge(e.Acknowledged)
		}
	}
	v.changeSegments(added, removed)
}

func (v *View) newSegment(file sealedFile) *segment {
	s := &segment{sealedFile: file, view: v, loaded: time.Now()}
	v.manifest.segments[s.Number] = s
	if s.Number>>rankShift == 0 { // A number with a rank is not that of a local journal.
		v.lastSegment.Store(max(v.lastSegment.Load(), s.Number))
	}
	return s
}

// searchDirectory compares the manifest with the files. A segment without a file
// is damaged, unless it was uploaded. A file without a line is loaded from its seal.
func (v *View) searchDirectory() error {
	m, dir := &v.manifest, v.archive.dir
	numbers, err := dir.numbers(v.ref.dir(), segmentSuffix)
	if err := cmp.Or(err, dir.checkPresent()); err != nil {
		return err
	}
	absent := slices.DeleteFunc(slices.Clone(v.segments), func(s *segment) bool {
		_, found := slices.BinarySearch(numbers, s.Number)
		return found
	})
	// While its journal exists, a segment without a line is an unfinished seal.
	numbers = slices.DeleteFunc(numbers, func(n uint64) bool { return m.segments[n] != nil || !dir.missing(journalName(n)) })
	// A seal or a removal may have finished since the manifest was read.
	if err := v.readLines(); err != nil {
		return err
	}
	for _, s := range absent {
		if s.remote.Load() == nil {
			s.markDamaged(s.Bounds.seqs())
		}
	}
	var added []*segment
	for _, n := range numbers {
		if m.segments[n] != nil {
			continue
		}
		m.unlisted[n] = true
		v.lastSegment.Store(max(v.lastSegment.Load(), n))
		name := v.ref.file(segmentName(n))
		if s, err := readSeal(dir.opener(name)); err == nil && s.Recording == v.ref.String() && s.Number == n {
			size, _ := dir.size(name) // The size is only displayed.
			added = append(added, v.newSegment(sealedFile{summary: s.summary, Size: size}))
		}
	}
	v.changeSegments(added, nil)
	return nil
}

// segment returns the segment with a number, even a removed one, or nil.
func (v *View) segment(number uint64) *segment {
	v.manifest.mu.Lock()
	defer v.manifest.mu.Unlock()
	return v.manifest.segments[number]
}

// changeSegments updates the View. The caller holds the mutex of the manifest.
func (v *View) changeSegments(added, removed []*segment) {
	if len(added)+len(removed) == 0 {
		return
	}
	// The map is built without the mutex that Append needs.
	segments := slices.DeleteFunc(slices.Concat(v.segments, added), func(s *segment) bool { return s.removed.Load() })
	slices.SortFunc(segments, func(a, b *segment) int { return cmp.Compare(a.Number, b.Number) })
	places := newPlaces(segments)

	v.mu.Lock()
	v.segments, v.places = segments, places
	for _, s := range added {
		v.enterSegment(s)
	}
	for _, s := range removed {
		for _, t := range s.Ranges {
			v.pruneCopy(t.seqs())
		}
		for _, h := range s.Holes {
			if h.Reason == moldcast.Damaged {
				v.pruneCopy(h.seqs())
			}
		}
	}
	v.mu.Unlock()
	for _, s := range removed {
		v.archive.tables.Remove(s) // An open file would keep its disk space.
	}
}

// enterSegment replaces a run with its segment. The caller holds the mutex.
func (v *View) enterSegment(s *segment) {
	if i := slices.IndexFunc(v.runs, s.replaces); i >= 0 {
		r := v.runs[i]
		if v.detach(r); r.journal.own {
			return // The ledger has all of it.
		}
	}
	for _, t := range s.Ranges {
		v.ledger.addHeld(t)
		v.ledger.addSynced(t.seqs())
	}
	v.ledger.addNotes(s.notes)
	for _, h := range s.Holes {
		if h.Reason == moldcast.Damaged {
			v.loseCopy(h.seqs())
		}
	}
}

func (s *segment) replaces(r *run) bool {
	return s.Number == r.journal.number && s.Magic == r.journal.magic
}

// places maps sequences to segments. It is sorted by first sequence. Ranges
// overlap only where a repair or another node has stored a second copy.
type places []place

type place struct {
	timedRange
	segment *segment
	reach   moldcast.Seq // the highest Next up to this place
}

func newPlaces(segments []*segment) (ps places) {
	for _, s := range segments {
		for _, t := range s.Ranges {
			ps = append(ps, place{timedRange: t, segment: s})
		}
	}
	slices.SortFunc(ps, func(a, b place) int { return cmp.Compare(a.First, b.First) })
	var reach moldcast.Seq
	for i := range ps {
		reach = max(reach, ps[i].Next)
		ps[i].reach = reach
	}
	return ps
}

// near returns the places that may overlap r.
func (ps places) near(r moldcast.Range) places {
	ps = ps[:sort.Search(len(ps), func(i int) bool { return ps[i].First >= r.Next })]
	return ps[sort.Search(len(ps), func(i int) bool { return ps[i].reach > r.First }):]
}
