package inspect

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// The measures of traffic.
const (
	inPackets = iota
	inMessages
	inBytes
	measures
)

var measureNames = [measures]string{"packets", "messages", "bits"}

// A position lies between two packets, and counts all that precedes it.
type position struct {
	seq      moldcast.Seq
	traffic  [measures]uint64
	repaired uint64 // messages
}

// A start is a position at which a burst may begin.
type start struct {
	position
	time moldcast.Stamp // the earliest of the packets since then
}

// An interval is a run of packets.
type interval struct {
	from start
	to   position
}

func (s *interval) amount(measure int) uint64 { return s.to.traffic[measure] - s.from.traffic[measure] }

// A window with more than exactStarts keeps only one start in each coarseStep. That bounds
// the memory for a second at two million starts.
const (
	exactStarts = 1_000_000
	coarseStep  = moldcast.Stamp(time.Microsecond)
)

// A window slides over the packets in sequence order. It holds the latest ones whose times
// differ by less than its width. So a clock that steps back cannot squeeze packets together.
type window struct {
	width   time.Duration
	starts  []start // with ascending times
	oldest  int     // the earlier starts have left the window
	highest moldcast.Stamp
	busiest [measures]interval
	dropped uint64 // starts, because of exactStarts
}

// add takes the packet between two positions.
func (w *window) add(before, after *position, at moldcast.Stamp) {
	if len(w.starts) == 0 || w.excludes(at) {
		w.starts = w.starts[:0]
		w.oldest = 0
		w.highest = at
	}
	w.highest = max(w.highest, at)
	w.addStart(before, at)
	for w.excludes(w.starts[w.oldest].time) {
		w.oldest++
	}
	from := &w.starts[w.oldest]
	for m := range measures {
		if after.traffic[m]-from.traffic[m] > w.busiest[m].amount(m) {
			w.busiest[m] = interval{*from, *after}
		}
	}
	if w.oldest > len(w.starts)/2 {
		w.starts = append(w.starts[:0], w.starts[w.oldest:]...)
		w.oldest = 0
	}
}

func (w *window) excludes(at moldcast.Stamp) bool {
	return at < w.highest && uint64(w.highest-at) >= uint64(w.width)
}

func (w *window) addStart(p *position, at moldcast.Stamp) {
	n := len(w.starts)
	for n > w.oldest && w.starts[n-1].time >= at {
		n--
	}
	switch {
	case n < len(w.starts):
		// These starts now leave the window together, so only the first one matters.
		w.starts[n].time = at
		w.starts = w.starts[:n+1]
	case n-w.oldest > exactStarts && uint64(at-w.starts[n-1].time) < uint64(coarseStep):
		w.dropped++
	default:
		w.starts = append(w.starts, start{*p, at})
	}
}
