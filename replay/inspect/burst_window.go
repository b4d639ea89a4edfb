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
	measures // their number
)

var measureNames = [measures]string{"packets", "messages", "bits"} // Bytes are shown as a bit rate.

// A position lies between two packets, and has the totals of all packets before it. So the traffic of a run of packets is
// the difference of two positions.
type position struct {
	seq      moldcast.Seq // the message after it
	traffic  [measures]uint64
	repaired uint64 // messages that were filled in later
}

// A burstStart is a position at which a burst may begin.
type burstStart struct {
	position
	time moldcast.Stamp // the earliest time of the packets since that position
}

// An interval is a run of packets.
type interval struct {
	from burstStart
	to   position
}

func (s *interval) amount(measure int) uint64 { return s.to.traffic[measure] - s.from.traffic[measure] }

// A window with more than exactStarts keeps only one start in each coarseStep. That bounds
// the memory for a second at two million starts.
const (
	exactStarts = 1_000_000
	coarseStep  = moldcast.Stamp(time.Microsecond)
)

// A burstWindow finds the busiest period of a given width, such as 1 ms, in a recording. Fixed slots would miss a burst
// that crosses their border. So it slides over the packets in sequence order, and after each one it measures the longest
// run that ends there and whose times differ by less than the width.
//
// Times may go back. A packet that lies back by the width or more starts the window afresh, so a step of the clock cannot
// squeeze two periods into one burst.
type burstWindow struct {
	width   time.Duration
	starts  []burstStart       // with ascending times
	oldest  int                // the index of the first start that is still within the window
	highest moldcast.Stamp     // the latest time within the window
	busiest [measures]interval // the result so far
	dropped uint64             // starts that were not kept, because of exactStarts
}

// add moves the window over one packet, which arrived at a time and lies between the positions before and after.
func (w *burstWindow) add(before, after *position, at moldcast.Stamp) {
	if len(w.starts) == 0 || w.excludes(at) { // This is the first packet, or the clock has stepped back.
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
	// Reuse the memory of the starts that have left the window.
	if w.oldest > len(w.starts)/2 {
		w.starts = append(w.starts[:0], w.starts[w.oldest:]...)
		w.oldest = 0
	}
}

// excludes reports whether a time lies too far back to be within the window.
func (w *burstWindow) excludes(at moldcast.Stamp) bool {
	return at < w.highest && uint64(w.highest-at) >= uint64(w.width)
}

// addStart adds the position before a packet as a start, and keeps the times of the starts ascending.
func (w *burstWindow) addStart(p *position, at moldcast.Stamp) {
	n := len(w.starts)
	for n > w.oldest && w.starts[n-1].time >= at {
		n--
	}
	switch {
	case n < len(w.starts):
		// The time has gone back. The starts from n on now all have this packet as their earliest, and so leave the window
		// together. Only the first of them matters, because it begins the longest run.
		w.starts[n].time = at
		w.starts = w.starts[:n+1]
	case n-w.oldest > exactStarts && uint64(at-w.starts[n-1].time) < uint64(coarseStep): // The window is crowded; see exactStarts.
		w.dropped++
	default:
		w.starts = append(w.starts, burstStart{*p, at})
	}
}
