package importer

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
)

// maxMarks bounds the heartbeats of a take that a repeated import recognizes.
const maxMarks = 1 << 20

// A sink opens the takes of a channel. They stay open until the import ends.
type sink struct{ *channel }

func (s sink) Load(id arbiter.ID) ([]arbiter.Stored, error) {
	stored, err := s.load(id.Session)
	if s.im.fail(err) != nil {
		return nil, arbiter.ErrUnwanted
	}
	return stored, nil
}

func (s sink) load(name moldcast.Session) (stored []arbiter.Stored, err error) {
	im := s.im
	if im.archive == nil {
		if im.archive, err = im.Open(); err != nil {
			return nil, err
		}
	}
	refs, err := im.archive.Takes(s.name, name)
	if err != nil || len(refs) == 0 {
		return nil, err
	}
	current, err := im.archive.CurrentTake(s.name, name)
	if err != nil {
		return nil, err
	}
	for _, ref := range append(slices.DeleteFunc(refs, func(r store.Ref) bool { return r == current }), current) {
		t := im.byRef[ref]
		if t == nil {
			rec, err := im.archive.Record(ref)
			if err != nil {
				return nil, err
			}
			t = s.wrap(rec)
		}
		held := t.Held()
		held.Floor = 0 // Pruned messages reach Append, which counts them as duplicates.
		stored = append(stored, arbiter.Stored{Recording: t, Held: held, History: t.history()})
	}
	return stored, nil
}

func (s sink) Create(id arbiter.ID, cause string) (arbiter.Recording, error) {
	name := id.Session
	previous, _ := s.im.archive.CurrentTake(s.name, name) // Load has reported a failure already.
	rec, err := s.im.archive.RecordNew(s.name, name)
	if err != nil {
		s.im.fail(err)
		return nil, arbiter.ErrUnwanted
	}
	if cause != "" {
		s.im.Log.Warn("NEW TAKE: the session name is used again, so a new recording begins",
			"channel", s.name, "session", name, "take", rec.Ref().Take, "why", cause)
	}
	t := s.wrap(rec)
	t.created, t.used, t.previous = true, true, s.im.byRef[previous]
	return t, nil
}

func (s sink) wrap(rec *store.Recording) *take {
	t := &take{Recording: capture.Recording{Recording: rec, Archive: s.im.archive}, channel: s.channel}
	s.im.takes, s.im.byRef[rec.Ref()] = append(s.im.takes, t), t
	return t
}

// A take is a recording that the import has opened.
type take struct {
	capture.Recording
	channel  *channel
	result   Result
	created  bool  // by the current file
	used     bool  // a packet belonged to it
	previous *take // the current take of the name when this one was created, or nil

	// The arbiter compares a waiting packet twice, at different times.
	waiting, accepted reader

	lines []uint8          // its own number for each line of the channel
	marks map[markKey]bool // the stored ones; nil until they are needed
}

func (t *take) check(err error) {
	if err != nil {
		t.channel.im.fail(fmt.Errorf("%v: %w", t.Ref(), err))
	}
}

func (t *take) history() arbiter.History {
	h := arbiter.History{Holds: t.holds}
	if info := t.View().Info(); info.FirstTime != nil && info.LastTime != nil {
		h.From, h.To = moldcast.StampOf(*info.FirstTime), moldcast.StampOf(*info.LastTime)
	} else if m, err := t.View().Marks(0).Next(); err == nil {
		h.From, h.To = m.Stamp, m.Stamp
	}
	return h
}

func (t *take) holds(p *arbiter.Packet) bool {
	stored, err := t.View().Cursor(p.First).Next()
	return err == nil && stored.Time == p.Stamp && t.Compare(p.First, p.Msgs) == arbiter.Same
}

// line converts a line of the channel, because the take may have other groups.
func (t *take) line(number uint8) uint8 {
	if int(number) >= len(t.channel.groups) {
		return number
	}
	for len(t.lines) <= int(number) {
		groups := t.View().Groups()
		t.lines = append(t.lines, lineIn(&groups, t.channel.groups[len(t.lines)]))
		t.Lines(groups)
	}
	return t.lines[number]
}

func (t *take) Append(p moldcast.Piece) (int, error) {
	if err := t.channel.im.err; err != nil {
		return 0, err // A comparison may have failed.
	}
	t.used, p.Line = true, t.line(p.Line)
	stored, err := t.Recording.Append(p)
	if t.check(err); err == nil {
		t.result.Messages += uint64(stored)
		t.result.Duplicates += uint64(p.Msgs.Len() - stored)
	}
	return stored, err
}

// A reader speeds up comparisons with the disk that proceed in order.
type reader struct {
	cursor *store.Cursor
	piece  moldcast.Piece
}

// equal reports whether m is stored as one packet that begins at first.
func (r *reader) equal(v *store.View, first moldcast.Seq, m moldcast.Messages) bool {
	if r.piece.First != first {
		if r.cursor == nil || r.cursor.Seq() != first {
			r.cursor = v.Cursor(first)
		}
		r.piece, _ = r.cursor.Next() // The full comparison reports errors.
	}
	return r.piece.First == first && bytes.HasPrefix(r.piece.Msgs.Framed(), m.Framed())
}

func (t *take) compare(r *reader, first moldcast.Seq, m moldcast.Messages) store.Comparison {
	if same, _ := t.View().CompareRecent(first, m); same == m.Len() || same == 0 && r.equal(t.View(), first, m) {
		return store.Comparison{Same: m.Len()}
	}
	all := moldcast.Range{First: first, Next: first + moldcast.Seq(m.Len())}
	if part, stored := t.View().Covers(all); part == all && !stored {
		return store.Comparison{}
	}
	c, err := t.View().Compare(first, m, true)
	t.check(err)
	return c
}

func (t *take) Compare(first moldcast.Seq, m moldcast.Messages) arbiter.Match {
	c := t.compare(&t.waiting, first, m)
	return arbiter.MatchOf(c.Same, c.Different)
}

// CompareRecent also reads the disk, so that no conflict passes as a duplicate.
// It reports no equal messages, so that Append receives and counts them.
func (t *take) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	return 0, t.compare(&t.accepted, first, m).Different
}

func (t *take) refuse(p *arbiter.Packet) {
	c := t.compare(&t.accepted, p.First, p.Msgs)
	t.used = true
	t.result.Duplicates += uint64(c.Same)
	t.result.Conflicts += uint64(c.Different)
	reason := fmt.Sprintf("%v: message %d differs from the one in the archive", t.Ref(), c.At)
	switch {
	case c.Same == p.Msgs.Len():
		return
	case c.Different == 0:
		reason = fmt.Sprintf("%v: messages %v were not stored, because they follow a conflict or the End of Session", t.Ref(), p.Range())
	case c.Same+c.Different < p.Msgs.Len():
		reason += fmt.Sprintf(", so the rest of its packet (%v) may be missing", p.Range())
	}
	t.channel.im.faultAt(Fault{Position: p.Origin.Pos, Frame: p.Origin.Frame}, reason)
}

// Mark stores a heartbeat or an End of Session unless it is stored already.
func (t *take) Mark(m moldcast.Mark) {
	t.used, m.Line = true, t.line(m.Line)
	if m.Kind == moldcast.End {
		if end, _ := t.View().Ended(); end != m.Next {
			t.Recording.Mark(m)
		}
		return
	}
	if t.result.Heartbeats++; t.marks == nil {
		t.check(t.loadMarks())
	}
	if !t.marks[keyOf(m)] {
		t.Recording.Mark(m)
	}
	if len(t.marks) < maxMarks {
		t.marks[keyOf(m)] = true
	}
}

// A markKey identifies a mark.
type markKey struct {
	next  moldcast.Seq
	stamp moldcast.Stamp
	line  uint8
}

func keyOf(m moldcast.Mark) markKey { return markKey{m.Next, m.Stamp, m.Line} }

func (t *take) loadMarks() error {
	t.marks = map[markKey]bool{}
	for c := t.View().Marks(0); len(t.marks) < maxMarks; {
		m, err := c.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		t.marks[keyOf(m)] = true
	}
	return nil
}

// Room is always true, because Append waits for the disk.
func (t *take) Room(moldcast.Seq) bool { return true }

// Lose does nothing, because a later file may hold the range.
func (t *take) Lose(moldcast.Range) {}

// SetCurrent does nothing, because importing an old file again must not make its
// take the current one. Close decides about new takes.
func (t *take) SetCurrent(bool) {}

func (t *take) Close(closed, next *arbiter.Take) {
	if !t.created {
		return
	}
	t.created = false
	t.Recording.SetCurrent(closed.Current())
	// A stray take replaces nothing: it is not current, and no take continues it.
	if t.previous != nil && (closed.Current() || next != nil) {
		t.previous.Supersede(t.Ref().String())
	}
}
