package store

import (
	"bytes"
	"cmp"
	"io"
	"iter"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	markHeader  = 18
	hasDatagram = 1 << 7 // set in the kind of a stored mark
	maxDatagram = math.MaxUint16

	marksPerRecord = 16 << 10 // bytes, unless a single mark is larger
	keptMarks      = 1 << 20  // bytes; a larger buffer of marks is freed after it was written
)

func appendMark(dst []byte, m moldcast.Mark) []byte {
	start := len(dst)
	dst = append(dst, byte(m.Kind), m.Line)
	dst = be.AppendUint64(be.AppendUint64(dst, uint64(m.Next)), uint64(m.Stamp))
	if len(m.Datagram) == 0 {
		return dst
	}
	dst[start] |= hasDatagram
	return append(be.AppendUint16(dst, uint16(len(m.Datagram))), m.Datagram...)
}

// parseMarks yields the whole marks in b, each with its size. The datagrams alias b.
func parseMarks(b []byte) iter.Seq2[moldcast.Mark, int] {
	return func(yield func(moldcast.Mark, int) bool) {
		for len(b) >= markHeader {
			m, size := moldcast.Mark{Kind: moldcast.Kind(b[0] &^ hasDatagram), Line: b[1]}, markHeader
			m.Next, m.Stamp = moldcast.Seq(be.Uint64(b[2:])), moldcast.Stamp(be.Uint64(b[10:]))
			if b[0]&hasDatagram != 0 {
				const start = markHeader + 2
				if len(b) < start || len(b) < start+int(be.Uint16(b[markHeader:])) {
					return
				}
				size = start + int(be.Uint16(b[markHeader:]))
				m.Datagram = b[start:size:size]
			}
			if b = b[size:]; !yield(m, size) {
				return
			}
		}
	}
}

// appendMarkRecords divides encoded marks into records, whose bodies alias b. Next
// of a record is the highest Next among its marks.
func appendMarkRecords(dst []record, b []byte) []record {
	start, end := 0, 0
	for m, size := range parseMarks(b) {
		if end == 0 || end+size-start > marksPerRecord {
			dst, start = append(dst, record{kind: kindMarks}), end
		}
		end += size
		r := &dst[len(dst)-1]
		r.Next, r.body = max(r.Next, m.Next), b[start:end]
	}
	return dst
}

func sameMark(a, b moldcast.Mark) bool {
	return a.Kind == b.Kind && a.Stamp == b.Stamp && a.Line == b.Line && a.Next == b.Next && bytes.Equal(a.Datagram, b.Datagram)
}

// markTotals describe the marks of a run or segment.
type markTotals struct {
	Unsequenced uint64 `json:"unsequenced,omitempty"`

	// From and To are the earliest and the latest time of the marks with a datagram, or 0.
	From moldcast.Stamp `json:"from"`
	To   moldcast.Stamp `json:"to"`
}

func (t *markTotals) count(m moldcast.Mark) {
	if m.Kind == moldcast.Unsequenced {
		t.Unsequenced++
	}
	if len(m.Datagram) > 0 {
		t.include(markTotals{From: m.Stamp, To: m.Stamp})
	}
}

func (t *markTotals) include(o markTotals) {
	t.Unsequenced += o.Unsequenced
	if o.From != 0 {
		t.From, t.To = min(cmp.Or(t.From, o.From), o.From), max(t.To, o.To)
	}
}

func (r record) markTotals() (t markTotals) {
	if r.kind != kindMarks {
		return t
	}
	for m := range parseMarks(r.body) {
		t.count(m)
	}
	return t
}

// A markFile is a run or segment, as a reader of its marks sees it.
type markFile struct {
	file    *recordFile
	name    string
	extents []extent // that are not read yet

	view    *View
	left    uint64  // unsequenced packets that the extents should hold
	damaged *uint64 // of the run or segment; guarded by the mutex of the View
}

// openMarks returns the marks that the run has now.
func (r *run) openMarks() *markFile {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	f := &markFile{file: &r.journal.recordFile, name: r.journal.name(), view: r.view, left: r.Marks.Unsequenced, damaged: &r.damagedMarks}
	for i := range r.marks {
		f.extents = append(f.extents, r.marks[i].clone())
	}
	return f
}

// openMarks returns the marks in a table of the segment. The table is nil if the file is lost.
func (s *segment) openMarks(t *table) *markFile {
	f := &markFile{name: s.name(), view: s.view, left: s.Marks.Unsequenced, damaged: &s.damagedMarks}
	if t != nil {
		f.file, f.extents = &t.recordFile, t.index.marks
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
	marks, err = f.file.marks(f.extents[0])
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
	v.mu.Lock()
	changed := set(f.damaged, f.left)
	v.mu.Unlock()
	if changed && f.left > 0 {
		v.archive.opts.Log.Error("stored unsequenced packets are damaged", "session", v.ref, "file", f.name, "packets", f.left)
	}
}

// each calls visit for each extent.
func (f *markFile) each(visit func([]moldcast.Mark) error) error {
	for {
		marks, err := f.next()
		if err == nil {
			err = visit(marks)
		}
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// MarkCursor reads the marks of a recording in order of arrival. It skips damaged
// ones. Damaged unsequenced packets are logged and added to Info.UnsequencedLost.
// It belongs to one goroutine.
type MarkCursor struct {
	view *View
	from moldcast.Seq

	numbers []uint64 // of the journals and segments that are left
	done    int      // marks of numbers[0] that were read
	skip    int      // marks to pass over, after the file was opened again
	file    *markFile
	marks   []moldcast.Mark

	// In a bucket, each further node adds only the marks after those of the nodes before.
	rank          uint64
	latest, since moldcast.Stamp
}

// Marks reads the marks whose Next is at least from, so 0 selects all. It reads only
// the disk. A process that has just called Recording.Mark must call Flush first.
func (v *View) Marks(from moldcast.Seq) *MarkCursor {
	c := &MarkCursor{view: v, from: from}
	stored := v.contents()
	for _, s := range stored.segments {
		if s.LastMark >= from {
			c.numbers = append(c.numbers, s.Number)
		}
	}
	for _, r := range stored.runs {
		c.numbers = append(c.numbers, r.journal.number)
	}
	slices.Sort(c.numbers)
	return c
}

// Next returns the next mark, or io.EOF. Its datagram stays valid.
func (c *MarkCursor) Next() (moldcast.Mark, error) {
	for {
		var err error
		switch {
		case len(c.marks) > 0:
			m := c.marks[0]
			c.marks = c.marks[1:]
			c.latest = max(c.latest, m.Stamp)
			if c.done++; c.done > c.skip && m.Next >= c.from && (c.since == 0 || m.Stamp > c.since) {
				return m, nil
			}
		case len(c.numbers) == 0:
			return moldcast.Mark{}, io.EOF
		case c.file == nil:
			err = c.open()
		default:
			c.marks, err = c.file.next()
		}
		switch {
		case err == io.EOF:
			c.numbers, c.file, c.done, c.skip = c.numbers[1:], nil, 0, 0
		case err == errStale: // The journal was sealed, or the segment was closed.
			c.file, c.done, c.skip = nil, 0, max(c.done, c.skip)
		case err != nil && !lostForGood(err):
			return moldcast.Mark{}, err
		}
	}
}

// open opens the next file. It returns io.EOF if that was pruned.
func (c *MarkCursor) open() error {
	if c.view.archive.closed.Load() {
		return ErrClosed
	}
	for _, r := range c.view.contents().runs {
		if r.journal.number == c.numbers[0] {
			c.file = r.openMarks()
			return nil
		}
	}
	if rank := c.numbers[0] >> rankShift; rank != c.rank {
		c.rank, c.since = rank, c.latest
	}
	s := c.view.segment(c.numbers[0])
	if s == nil || s.removed.Load() {
		return io.EOF
	}
	t, err := s.table()
	if err != nil && !lostForGood(err) {
		return err
	}
	c.file = s.openMarks(t)
	return nil
}
