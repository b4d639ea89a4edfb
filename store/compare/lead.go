package compare

import (
	"maps"
	"math/bits"
	"slices"
	"time"
)

// This file measures which of two sites receives the same messages earlier, and by how much, for `moldtape diff`. A day has
// billions of messages, so the percentiles come from a table of bounded size.

// A Lead says how much earlier the messages arrived here than there, in seconds. It is
// negative if they arrived later, and includes the offset between the two clocks.
type Lead struct {
	Messages     uint64  `json:"messages"` // the equal ones that have two measured times
	EarlierHere  uint64  `json:"earlier_here"`
	EarlierThere uint64  `json:"earlier_there"`
	P1           float64 `json:"p1_seconds"`
	Median       float64 `json:"median_seconds"`
	P99          float64 `json:"p99_seconds"`
}

// maxLeads bounds the table of leads. It has room for all int64 values that are rounded to 9 significant bits, so the rounding
// never gets coarser than that.
const maxLeads = 1 << 15

// leads counts messages by their lead in ns. It is exact until the table is full. Then it rounds all values to fewer
// significant bits, until they fit again.
//
// measure.Histogram is not used, because it has no negative values and a fixed precision. If one clock is wrong by 10 minutes,
// the histogram's result would be wrong by 17 s.
type leads struct {
	counts  map[int64]uint64
	dropped int // the precision that was given up: each value keeps (64 - dropped) significant bits
}

func (l *leads) add(lead int64, messages uint64) {
	if l.counts == nil {
		l.counts = map[int64]uint64{}
	}
	l.counts[l.round(lead)] += messages
	for len(l.counts) > maxLeads {
		l.dropped++
		coarser := map[int64]uint64{}
		for value, n := range l.counts {
			coarser[l.round(value)] += n
		}
		l.counts = coarser
	}
}

// round keeps the significant bits of a lead that the table has room for. It rounds toward 0.
func (l *leads) round(lead int64) int64 {
	size := max(lead, -lead)
	shift := max(0, bits.Len64(uint64(size))-(64-l.dropped))
	size = size >> shift << shift
	if lead < 0 {
		return -size
	}
	return size
}

// summary returns nil if nothing was counted.
func (l *leads) summary() *Lead {
	if len(l.counts) == 0 {
		return nil
	}
	var s Lead
	for value, n := range l.counts {
		s.Messages += n
		if value > 0 {
			s.EarlierHere += n
		} else if value < 0 {
			s.EarlierThere += n
		}
	}
	values := slices.Sorted(maps.Keys(l.counts))
	percentile := func(percent uint64) float64 {
		i := 0
		for seen := l.counts[values[0]]; seen*100 < s.Messages*percent; seen += l.counts[values[i]] {
			i++
		}
		return time.Duration(values[i]).Seconds()
	}
	s.P1 = percentile(1)
	s.Median = percentile(50)
	s.P99 = percentile(99)
	return &s
}
