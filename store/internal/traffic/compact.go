package traffic

import (
	"slices"
	"unsafe"
)

// Compact is the part of the Counts that a timeline of a recording needs: the messages of each second, and the repaired gaps.
// It has slices in place of maps, so that a Cache can keep many. It is never changed, so goroutines share it.
type Compact struct {
	Seconds     []Second    // in no order
	Gaps        []Gap       // ranges that were missing, and were repaired
	GapsOmitted int         // counts the gaps that did not fit into Gaps
	LineSeconds LineSeconds // the packed measurements of the feed's lines (A, B, ...)
}

// Second counts the messages of one second.
type Second struct {
	Unix               int64
	Messages, Repaired uint64 // Repaired is the part of Messages that was retransmitted
}

// Compact returns a small copy of the counts.
func (s *Counts) Compact() Compact {
	c := Compact{make([]Second, 0, len(s.Seconds)), slices.Clone(s.Gaps), s.GapsOmitted, slices.Clip(s.LineSeconds)}
	for second, counts := range s.Seconds {
		if counts != nil { // Stored JSON may have a null here.
			c.Seconds = append(c.Seconds, Second{second, counts[messagesIndex], s.Repaired[second]})
		}
	}
	return c
}

// Size returns the bytes that c takes in memory.
func (c Compact) Size() int {
	return len(c.Seconds)*int(unsafe.Sizeof(Second{})) + len(c.Gaps)*int(unsafe.Sizeof(Gap{})) + len(c.LineSeconds)
}
