package replay

import (
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
)

// markFeed reads the recorded heartbeats of a stream. A heartbeat that was
// received on several lines counts once.
type markFeed struct {
	src     markSource // nil if there are no more
	mark    moldcast.Mark
	pending bool // mark was read and is not used yet

	begun  bool           // the stream has had an item
	latest moldcast.Stamp // time of the newest item
	seq    moldcast.Seq   // sequence in the newest heartbeats
	beats  map[uint8]int  // heartbeats with seq, by line
	sent   int            // heartbeats with seq that were sent
}

// before reports whether a heartbeat is due before the item e, and when.
// Heartbeats before the first item and after the last one are skipped.
func (m *markFeed) before(e *item) (at moldcast.Stamp, due bool, err error) {
	if !m.begun {
		m.begun, m.latest = true, e.time
	}
	for m.src != nil && e.kind != end {
		if !m.pending {
			if m.mark, err = m.src.Next(); errors.Is(err, io.EOF) {
				m.src = nil
				return 0, false, nil
			} else if err != nil {
				return 0, false, err
			}
			m.pending = true
		}
		at = m.mark.Stamp + e.offset
		if at > e.time {
			break
		}
		m.pending = false
		if at >= m.latest && m.first(m.mark) {
			m.latest = at
			return at, true, nil
		}
	}
	m.latest = max(m.latest, e.time)
	return 0, false, nil
}

// first reports whether k is a heartbeat that no other line has delivered yet.
func (m *markFeed) first(k moldcast.Mark) bool {
	if k.Kind != moldcast.Heartbeat || k.Next < m.seq {
		return false
	}
	if k.Next > m.seq || m.beats == nil {
		m.seq, m.sent, m.beats = k.Next, 0, map[uint8]int{}
	}
	m.beats[k.Line]++
	if m.beats[k.Line] <= m.sent {
		return false
	}
	m.sent = m.beats[k.Line]
	return true
}
