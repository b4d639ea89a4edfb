package store

import (
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// openMarks returns the marks that the run has now.
func (r *run) openMarks() *record.MarkReader {
	m := &record.MarkReader{File: r.journal.File, AtEnd: r.view.damagedMarksOf(r.journal.Name(), &r.damagedMarks)}
	r.view.locked(func(*holdings) {
		m.Unsequenced = r.totals.Marks.Unsequenced
		for i := range r.index.MarkExtents {
			m.Extents = append(m.Extents, r.index.MarkExtents[i].Clone())
		}
	})
	return m
}

// openMarks returns the marks in a table of the segment. The table is nil if the file is lost.
func (s *storedSegment) openMarks(t *segment.Table) *record.MarkReader {
	m := &record.MarkReader{Unsequenced: s.Marks.Unsequenced, AtEnd: s.view.damagedMarksOf(s.name, &s.damagedMarks)}
	if t != nil {
		m.File = t.File
		m.Extents = t.MarkExtents
	}
	return m
}

// damagedMarksOf returns a function that sets the number of damaged unsequenced packets of a file.
func (v *View) damagedMarksOf(file string, count *uint64) func(damaged uint64) {
	return func(damaged uint64) {
		var changed bool
		v.locked(func(*holdings) { changed = set(count, damaged) })
		if changed && damaged > 0 {
			v.archive.opts.Log.Error("stored unsequenced packets are damaged; run `moldtape verify`", "recording", v.ref, "file", file, "packets", damaged)
		}
	}
}

// MarkCursor reads the marks of a recording in order of arrival. It skips damaged
// ones. Damaged unsequenced packets are logged and added to Info.UnsequencedLost.
// It belongs to one goroutine.
type MarkCursor struct {
	view *View
	from moldcast.Seq

	files []segment.MarkFile // that are left
	done  int                // marks of files[0] that were read
	skip  int                // marks to pass over, after the file was opened again
	file  *record.MarkReader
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
	for _, s := range stored.segments {
		if s.LastMark >= from {
			c.files = append(c.files, segment.MarkFile{Rank: s.rank, Number: s.Number, Seal: &s.Summary})
		}
	}
	for _, r := range stored.runs {
		c.files = append(c.files, segment.MarkFile{Number: r.journal.Number})
	}
	c.files = segment.InOrderOfMarks(c.files)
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
		case len(c.files) == 0:
			return moldcast.Mark{}, io.EOF
		case c.file == nil:
			err = c.open()
		default:
			c.marks, err = c.file.Next()
		}
		switch {
		case err == io.EOF:
			c.files = c.files[1:]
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
	id := fileID{c.files[0].Rank, c.files[0].Number}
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
	s := c.view.segment(id)
	if s == nil || s.isPruned() {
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
	c.done++
	if until := c.files[0].Until; until != 0 && m.Stamp >= until {
		return m, false
	}
	c.latest = max(c.latest, m.Stamp)
	wasReturned := c.done <= c.skip
	lowerRankHasIt := c.since != 0 && m.Stamp <= c.since
	return m, m.Next >= c.from && !wasReturned && !lowerRankHasIt
}

// restart makes the cursor open files[0], and pass over its first marks.
func (c *MarkCursor) restart(skip int) {
	c.file = nil
	c.done = 0
	c.skip = skip
}
