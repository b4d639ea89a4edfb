package traffic

import (
	"slices"
	"unsafe"
)

// Compact is the part of the Counts that a timeline of a recording needs: the messages of each second, and the repaired gaps.
// It has slices in place of maps, so that a Cache can keep many. It is never changed, so goroutines share it.
type Compact struct {
	Seconds     []Second // in no order
	Gaps        []Gap
	GapsOmitted int
	LineSeconds LineSeconds
}

// Second counts the messages of one second.
type Second struct {
	Unix               int64
	Messages, Repaired uint64
}

// Compact returns a small copy of the counts.
func (s *Counts) Compact() Compact {
	c := Compact{make([]Second, 0, len(s.Seconds)), slices.Clone(s.Gaps), s.GapsOmitted, slices.Clip(s.LineSeconds)}
	for second, counts := range s.Seconds {
		if counts != nil {
			c.Seconds = append(c.Seconds, Second{second, counts[0], s.Repaired[second]})
		}
	}
	return c
}

// Size returns the bytes that c takes in memory.
func (c Compact) Size() int {
	return len(c.Seconds)*int(unsafe.Sizeof(Second{})) + len(c.Gaps)*int(unsafe.Sizeof(Gap{})) + len(c.LineSeconds)
}
