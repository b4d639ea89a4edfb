package traffic

import (
	"slices"
	"unsafe"
)

// Compact is a small copy of the counts, for a timeline. It is never changed.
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
	t := Compact{make([]Second, 0, len(s.Seconds)), slices.Clone(s.Gaps), s.GapsOmitted, slices.Clip(s.LineSeconds)}
	for second, counts := range s.Seconds {
		if counts != nil {
			t.Seconds = append(t.Seconds, Second{second, counts[0], s.Repaired[second]})
		}
	}
	return t
}

// Size returns the bytes that t takes in memory.
func (t Compact) Size() int {
	return len(t.Seconds)*int(unsafe.Sizeof(Second{})) + len(t.Gaps)*int(unsafe.Sizeof(Gap{})) + len(t.LineSeconds)
}
