package capfile

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file recognises two streams as lines of one channel although they have no message in common. That happens if a
// vendor of capture files has removed the second copy of each packet. Each line then continues exactly where the other one
// stops:
//
//	line A  1..40           56..90
//	line B         41..55           91..95
//
// So each sample (what the Survey keeps of one session of a stream) also records its runs of consecutive numbers.

const (
	maxRuns  = 256              // of one sample, which keeps its first runs and its last one
	maxPause = 10 * time.Minute // between two runs that are compared
	maxLag   = 10 * time.Second // of one line behind another
)

// A run is a series of packets with consecutive numbers, and the heartbeats after them.
type run struct {
	moldcast.Range
	from, to moldcast.Stamp
	ended    bool // by an End of Session
}

// extendRuns adds a packet to the last run of s if it continues that run. Otherwise a packet with messages begins a new one.
func (s *sample) extendRuns(p *feed.Packet, at moldcast.Stamp) {
	r := run{Range: p.Range(), from: at, to: at}
	if last := len(s.runs) - 1; last >= 0 && s.runs[last].Next == r.First {
		s.runs[last].Next = r.Next
		s.runs[last].to = at
		s.runs[last].ended = p.Kind == moldcast.End
	} else if !r.Empty() {
		s.runs = append(s.runs[:min(len(s.runs), maxRuns-1)], r)
	}
	s.messages += r.Len()
}

// complements reports whether each sample continues exactly where the other one stops. It counts such handovers, and the
// conflicts: runs that overlap, or that follow each other in numbers but not in time. Two unrelated channels with similar
// numbers have handovers only by chance, and about as many conflicts.
func (s *sample) complements(o *sample) bool {
	handovers, conflicts := 0, 0
	for _, ours := range s.runs {
		for _, theirs := range o.runs {
			lower, higher := ours, theirs
			if theirs.First < ours.First {
				lower, higher = theirs, ours
			}
			pause := time.Duration(max(lower.from-higher.to, higher.from-lower.to)) // the time between the two runs
			lag := time.Duration(lower.to - higher.from)                            // how long lower went on after higher began
			switch {
			case pause > maxPause, lower.Next < higher.First: // The runs are too far apart, in time or in numbers, to show anything.
			case lower.Next > higher.First, lag > maxLag, lower.ended: // An overlap, the wrong order in time, or messages after the end.
				conflicts++
			case lag <= 0:
				handovers++
			}
		}
	}
	// The slower lines of two unrelated channels keep so few messages that they may not conflict at all. So the two samples
	// together must also cover a fair share of their numbers.
	return handovers > 4*conflicts && s.density()+o.density() > 0.25
}

// density returns the share of the numbers within its bounds that s has.
func (s *sample) density() float64 { return float64(s.messages) / float64(max(s.bounds.Len(), 1)) }
