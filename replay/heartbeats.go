package replay

import (
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// controlFeed places the recorded heartbeats of a MoldUDP64 stream between its items. It
// reads only one ahead, because a busy feed has few, and they may lie in far segments.
type controlFeed struct {
	src     controlCursor // nil if there are no more
	copies  feed.CopyFilter
	control moldcast.ControlPacket
	pending bool // control was read and is not used yet

	begun  bool           // the stream has had an item
	latest moldcast.Stamp // time of the newest item
}

// before reports whether a heartbeat is due before the item e, and when.
// Heartbeats before the first item and after the last one are skipped.
func (m *controlFeed) before(e *item) (at moldcast.Stamp, due bool, err error) {
	if !m.begun {
		m.begun = true
		m.latest = e.time
	}
	for m.src != nil && e.kind != end {
		if !m.pending {
			m.control, err = m.src.Next()
			if errors.Is(err, io.EOF) {
				m.src = nil
				return 0, false, nil
			}
			if err != nil {
				return 0, false, err
			}
			m.pending = true
		}
		at = m.control.Stamp + e.offset
		if at > e.time {
			break
		}
		m.pending = false
		isNewHeartbeat := m.control.Kind == moldcast.Heartbeat && !m.copies.IsCopy(m.control)
		if isNewHeartbeat && at >= m.latest {
			m.latest = at
			return at, true, nil
		}
	}
	m.latest = max(m.latest, e.time)
	return 0, false, nil
}
