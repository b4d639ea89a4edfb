package replay

import (
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// recordedHeartbeats lets a MoldUDP64 stream send its heartbeats at the times at which the venue sent them. The archive
// stores heartbeats apart from the messages, so the reader of a recording merges them back in: it calls before for each of
// its items (a packet, a range of missing messages, or the end).
//
// Only one heartbeat is read ahead, because a busy feed has few, and the next may lie in a distant file of the archive.
type recordedHeartbeats struct {
	src     controlCursor          // nil if there are no more
	copies  feed.CopyFilter        // drops the duplicates that arise because lines A and B both deliver each heartbeat
	control moldcast.ControlPacket // the last one read from src, which also has other kinds than heartbeats
	pending bool                   // control was read and is not used yet

	begun  bool           // the stream has had an item
	latest moldcast.Stamp // time of the newest item or heartbeat; an older heartbeat is skipped
}

// before returns the time of the next heartbeat if that belongs before the item e. Call it with the same item until due is
// false. Heartbeats before the first item and after the last one are skipped.
func (m *recordedHeartbeats) before(e *item) (at moldcast.Stamp, due bool, err error) {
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
		at = m.control.Stamp + e.offset // It gets the same correction of the clock as the item.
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
