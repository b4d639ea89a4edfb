package store

import (
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file reads control packets: those that use no sequence number, such as heartbeats, the End of Session, and the
// unsequenced packets of some venues. They are stored apart from the messages, in order of arrival, so they need their own
// cursor. It visits the files of the recording one after another.
//
// A View is one recording. Its files are sealed segments, and runs: its parts of the journals that are not sealed yet. Of the
// control packets, only the unsequenced ones carry data, so only their damage is counted as a loss.

// openControls returns a reader of the control packets that a run, the recording's part of a journal, has now.
func (r *run) openControls() *record.ControlReader {
	reader := &record.ControlReader{File: r.journal.File, AtEnd: r.view.damagedControlsOf(r.journal.Name(), &r.damagedControls)}
	r.view.locked(func(*viewState) {
		reader.Unsequenced = r.totals.Controls.Unsequenced
		for i := range r.index.ControlExtents {
			reader.Extents = append(reader.Extents, r.index.ControlExtents[i].Clone())
		}
	})
	return reader
}

// openControls returns a reader of the control packets of a segment. t is its open file, or nil if that is lost.
func (s *storedSegment) openControls(t *segment.Table) *record.ControlReader {
	reader := &record.ControlReader{Unsequenced: s.Controls.Unsequenced, AtEnd: s.view.damagedControlsOf(s.name, &s.damagedControls)}
	if t != nil {
		reader.File = t.File
		reader.Extents = t.ControlExtents
	}
	return reader
}

// damagedControlsOf returns the function that a reader calls at the end of a file, with the number of unsequenced packets
// that it could not read. That function stores the number in count, and logs new damage.
func (v *View) damagedControlsOf(file string, count *uint64) func(damaged uint64) {
	return func(damaged uint64) {
		var changed bool
		v.locked(func(*viewState) {
			changed = *count != damaged
			*count = damaged
		})
		if changed && damaged > 0 {
			v.env.opts.Log.Error("stored unsequenced packets are damaged; run `moldtape verify`", "recording", v.ref, "file", file, "packets", damaged)
		}
	}
}

// ControlCursor reads the control packets of a recording in order of arrival. It skips damaged
// ones. Damaged unsequenced packets are logged and added to Info.UnsequencedLost.
// It belongs to one goroutine.
type ControlCursor struct {
	view        *View
	from        moldcast.Seq // see View.Controls
	wantsStrays bool         // It returns only strays, and else none.

	files    []segment.ControlFile    // the files that remain; the first one is being read
	done     int                      // how many control packets of files[0] were read since it was opened
	skip     int                      // how many of them were read before, if it had to be opened again
	file     *record.ControlReader    // reads files[0]; nil until that is opened
	controls []moldcast.ControlPacket // read from the file, and not returned yet

	// In a bucket, several nodes (ranks) may have recorded the same control packets. So each further node adds only
	// those after since, which is the latest time that the nodes before it have reached.
	rank          int
	latest, since moldcast.Stamp
}

// Controls reads the control packets whose Next is at least from, so 0 selects all but the strays. It reads only
// the disk. A process that has just called Recording.AddControl must call Flush first.
func (v *View) Controls(from moldcast.Seq) *ControlCursor {
	c := &ControlCursor{view: v, from: from}
	stored := v.fileSet()
	for _, s := range stored.segments {
		if s.LastControl >= from {
			c.files = append(c.files, segment.ControlFile{Rank: s.rank, Number: s.Number, Seal: &s.Summary})
		}
	}
	for _, r := range stored.runs {
		c.files = append(c.files, segment.ControlFile{Number: r.journal.Number})
	}
	c.files = segment.InOrderOfControls(c.files)
	return c
}

// Strays reads the strays of the recording, file by file. In a bucket, it returns those of each node. Like Controls, it reads only
// the disk.
func (v *View) Strays() *ControlCursor {
	c := &ControlCursor{view: v, wantsStrays: true}
	stored := v.fileSet()
	for _, s := range stored.segments {
		if s.Controls.Strays > 0 {
			c.files = append(c.files, segment.ControlFile{Rank: s.rank, Number: s.Number})
		}
	}
	for _, r := range stored.runs {
		c.files = append(c.files, segment.ControlFile{Number: r.journal.Number})
	}
	return c
}

// StrayBytes returns the framed bytes of all strays that the recording has ever kept. Strays returns fewer if some are pruned,
// damaged, or not written yet.
func (v *View) StrayBytes() (bytes uint64) {
	v.locked(func(st *viewState) { bytes = st.ledger.StrayBytes })
	return bytes
}

// All yields the remaining control packets. An error is the last thing that it yields.
func (c *ControlCursor) All(yield func(moldcast.ControlPacket, error) bool) {
	for {
		m, err := c.Next()
		if err == io.EOF || !yield(m, err) || err != nil {
			return
		}
	}
}

// Next returns the next control packet, or io.EOF. Its datagram stays valid.
func (c *ControlCursor) Next() (moldcast.ControlPacket, error) {
	for {
		var err error
		switch {
		case len(c.controls) > 0:
			if m, wanted := c.pop(); wanted {
				return m, nil
			}
		case len(c.files) == 0:
			return moldcast.ControlPacket{}, io.EOF
		case c.file == nil:
			err = c.open()
		default:
			c.controls, err = c.file.Next()
		}
		switch {
		case err == io.EOF: // This file is finished.
			c.files = c.files[1:]
			c.restart(0)
		case err == ErrStale: // The journal was sealed, or the segment was closed. Open it again, and continue at the same place.
			c.restart(max(c.done, c.skip))
		case err != nil && !disk.LostForGood(err): // Damage is skipped, but a failure that may pass is returned.
			return moldcast.ControlPacket{}, err
		}
	}
}

// open opens the next file. It returns io.EOF if that was pruned.
func (c *ControlCursor) open() error {
	if c.view.env.closed.Load() {
		return ErrClosed
	}
	id := fileID{c.files[0].Rank, c.files[0].Number}
	for _, r := range c.view.fileSet().runs {
		if r.id() == id {
			c.file = r.openControls()
			return nil
		}
	}
	if id.rank != c.rank { // The files of the next node begin.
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
	c.file = s.openControls(t)
	return nil
}

// pop removes the first control packet that was read ahead, and reports whether Next returns it.
func (c *ControlCursor) pop() (m moldcast.ControlPacket, wanted bool) {
	m = c.controls[0]
	c.controls = c.controls[1:]
	c.done++
	wasReturned := c.done <= c.skip // before the file was opened again
	if isStray := m.Kind == moldcast.Stray; isStray || c.wantsStrays {
		return m, isStray == c.wantsStrays && !wasReturned
	}
	// segment.InOrderOfControls may have limited the file to the packets before a time.
	if until := c.files[0].Until; until != 0 && m.Stamp >= until {
		return m, false
	}
	c.latest = max(c.latest, m.Stamp)
	lowerRankHasIt := c.since != 0 && m.Stamp <= c.since
	return m, m.Next >= c.from && !wasReturned && !lowerRankHasIt
}

// restart makes the cursor open files[0], and pass over its first control packets.
func (c *ControlCursor) restart(skip int) {
	c.file = nil
	c.done = 0
	c.skip = skip
}
