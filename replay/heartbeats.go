package replay

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// markFeed places the recorded heartbeats of a MoldUDP64 stream between its items.
type markFeed struct {
	marks   *feed.Marks // nil if there are no more
	mark    moldcast.Mark
	pending bool // mark was read and is not used yet

	begun  bool           // the stream has had an item
	latest moldcast.Stamp // time of the newest item
}

// open begins to read. The copies of a heartbeat are stored near each other, so
// one cursor serves all lines.
func (m *markFeed) open(src markCursor) {
	m.marks = feed.NewMarks(1, func() feed.MarkCursor { return src })
}

// before reports whether a heartbeat is due before the item e, and when.
// Heartbeats before the first item and after the last one are skipped.
func (m *markFeed) before(e *item) (at moldcast.Stamp, due bool, err error) {
	if !m.begun {
		m.begun = true
		m.latest = e.time
	}
	for m.marks != nil && e.kind != end {
		if !m.pending {
			m.mark, m.pending, err = m.marks.Rest()
			if err != nil {
				return 0, false, err
			}
			if !m.pending {
				m.marks = nil
				return 0, false, nil
			}
		}
		at = m.mark.Stamp + e.offset
		if at > e.time {
			break
		}
		m.pending = false
		if at >= m.latest && m.mark.Kind == moldcast.Heartbeat {
			m.latest = at
			return at, true, nil
		}
	}
	m.latest = max(m.latest, e.time)
	return 0, false, nil
}
