package store

import (
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A markFile is a run or segment, as a reader of its marks sees it.
type markFile struct {
	file    *record.File
	name    string
	extents []record.Extent // that are not read yet

	view    *View
	left    uint64  // unsequenced packets that the extents should hold
	damaged *uint64 // of the run or segment; guarded by the mutex of the View
}

// openMarks returns the marks that the run has now.
func (r *run) openMarks() *markFile {
	f := &markFile{file: r.journal.File, name: r.journal.Name(), view: r.view, damaged: &r.damagedMarks}
	r.view.locked(func(*holdings) {
		f.left = r.totals.Marks.Unsequenced
		for i := range r.index.MarkExtents {
			f.extents = append(f.extents, r.index.MarkExtents[i].Clone())
		}
	})
	return f
}

// openMarks returns the marks in a table of the segment. The table is nil if the file is lost.
func (s *storedSegment) openMarks(t *segment.Table) *markFile {
	f := &markFile{name: s.name, view: s.view, left: s.Marks.Unsequenced, damaged: &s.damagedMarks}
	if t != nil {
		f.file = t.File
		f.extents = t.MarkExtents
	}
	return f
}

// next returns the intact marks of the next extent. After the last one, it notes
// how many unsequenced packets were damaged, and returns io.EOF.
func (f *markFile) next() (marks []moldcast.Mark, err error) {
	if len(f.extents) == 0 {
		f.noteDamage()
		return nil, io.EOF
	}
	marks, err = f.file.ReadMarks(f.extents[0])
	f.extents = f.extents[1:]
	for _, m := range marks {
		if m.Kind == moldcast.Unsequenced && f.left > 0 {
			f.left--
		}
	}
	return marks, err
}

func (f *markFile) noteDamage() {
	v := f.view
	var changed bool
	v.locked(func(*holdings) { changed = set(f.damaged, f.left) })
	if changed && f.left > 0 {
		v.archive.opts.Log.Error("stored unsequenced packets are damaged", "session", v.ref, "file", f.name, "packets", f.left)
	}
}

// each calls visit for each extent.
func (f *markFile) each(visit func([]moldcast.Mark) error) error {
	for {
		marks, err := f.next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(marks); err != nil {
			return err
		}
	}
}

// countDamaged reads all marks, and counts the unsequenced packets that are not intact.
func (f *markFile) countDamaged() (uint64, error) {
	for {
		_, err := f.next()
		if err == io.EOF {
			return f.left, nil
		}
		if err != nil && !disk.LostForGood(err) {
			return 0, err
		}
	}
}

// MarkCursor reads the marks of a recording in order of arrival. It skips damaged
// ones. Damaged unsequenced packets are logged and added to Info.UnsequencedLost.
// It belongs to one goroutine.
type MarkCursor struct {
	view *View
	from moldcast.Seq

	ids   []fileID // of the journals and segments that are left
	done  int      // marks of ids[0] that were read
	skip  int      // marks to pass over, after the file was opened again
	file  *markFile
	marks []moldcast.Mark

	// Each further rank adds only the marks after those of the ranks before.
	rank          int
	latest, since moldcast.Stamp
}

// Marks reads the marks whose Next is at least from, so 0 selects all. It reads only
// the disk. A process that has just called Recording.Mark must call Flush first.
func (v *View) Marks(from moldcast.Seq) *MarkCursor {
	c := &MarkCursor{view: v, from: from}
	stored := v.contents()
	sealed := map[fileID]*segment.Summary{}
	for _, s := range stored.segments {
		if s.LastMark >= from {
			c.ids = append(c.ids, s.id())
			sealed[s.id()] = &s.Summary
		}
	}
	for _, r := range stored.runs {
		c.ids = append(c.ids, r.id())
	}
	slices.SortFunc(c.ids, fileID.compare)
	// A later import may have added earlier marks.
	precedes := func(a, b fileID) bool { return a.rank == b.rank && sealed[a].MarksPrecede(sealed[b]) }
	for i := range c.ids {
		for ; i > 0 && precedes(c.ids[i], c.ids[i-1]); i-- {
			c.ids[i], c.ids[i-1] = c.ids[i-1], c.ids[i]
		}
	}
	return c
}

// Next returns the next mark, or io.EOF. Its datagram stays valid.
func (c *MarkCursor) Next() (moldcast.Mark, error) {
	for {
		var err error
		switch {
		case len(c.marks) > 0:
			if m, wanted := c.take(); wanted {
				return m, nil
			}
		case len(c.ids) == 0:
			return moldcast.Mark{}, io.EOF
		case c.file == nil:
			err = c.open()
		default:
			c.marks, err = c.file.next()
		}
		switch {
		case err == io.EOF:
			c.ids = c.ids[1:]
			c.restart(0)
		case err == ErrStale: // The journal was sealed, or the segment was closed.
			c.restart(max(c.done, c.skip))
		case err != nil && !disk.LostForGood(err):
			return moldcast.Mark{}, err
		}
	}
}

// open opens the next file. It returns io.EOF if that was pruned.
func (c *MarkCursor) open() error {
	if c.view.archive.closed.Load() {
		return ErrClosed
	}
	id := c.ids[0]
	for _, r := range c.view.contents().runs {
		if r.id() == id {
			c.file = r.openMarks()
			return nil
		}
	}
	if id.rank != c.rank {
		c.rank = id.rank
		c.since = c.latest
	}
	s := c.view.manifest.segment(id)
	if s == nil || s.pruned.Load() {
		return io.EOF
	}
	t, err := s.table()
	if err != nil && !disk.LostForGood(err) {
		return err
	}
	c.file = s.openMarks(t)
	return nil
}

// take removes the first mark that was read ahead, and reports whether Next returns it.
func (c *MarkCursor) take() (m moldcast.Mark, wanted bool) {
	m = c.marks[0]
	c.marks = c.marks[1:]
	c.latest = max(c.latest, m.Stamp)
	c.done++
	wasReturned := c.done <= c.skip
	lowerRankHasIt := c.since != 0 && m.Stamp <= c.since
	return m, m.Next >= c.from && !wasReturned && !lowerRankHasIt
}

// restart makes the cursor open ids[0], and pass over its first marks.
func (c *MarkCursor) restart(skip int) {
	c.file = nil
	c.done = 0
	c.skip = skip
}
