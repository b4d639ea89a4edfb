package measure

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const second = moldcast.Instant(time.Second)

func arrival(line int, first, next moldcast.Seq, at time.Duration) *Arrival {
	return &Arrival{Line: line, Range: moldcast.Range{First: first, Next: next}, Stamp: moldcast.Stamp(at)}
}

func TestSkippedMessagesAreLostUnlessTheyArriveSoon(t *testing.T) {
	ls := NewLines(LinesConfig{Report: func(Second) {}})
	ls.Add(arrival(0, 1, 11, 0))
	ls.Add(arrival(0, 31, 41, 0))
	ls.Add(arrival(0, 41, 41, 0))
	ls.Age(second)
	ls.Add(arrival(0, 6, 21, 0)) // It repeats 5 messages, and 10 are late.
	want := LineCounters{Packets: 4, Heartbeats: 1, Messages: 35, Repeated: 5, Missing: 10, Skips: 1}
	if s := ls.Stats()[0]; s.LineCounters != want || s.Disorder.Max() != 35 {
		t.Errorf("%+v, disorder %d", s.LineCounters, s.Disorder.Max())
	}
	ls.Age(2 * second)
	if c := ls.Stats()[0].LineCounters; c.Lost != 10 || c.Missing != 0 {
		t.Errorf("after a second: %+v", c)
	}
	ls.Close(44)
	if c := ls.Stats()[0].LineCounters; c.Lost != 13 {
		t.Errorf("after the end: %+v", c)
	}
}

func TestTheKernelsTimeDecidesWhichLineIsFirst(t *testing.T) {
	ls := NewLines(LinesConfig{Report: func(Second) {}})
	ls.Add(arrival(1, 1, 1, 0))
	ls.Add(arrival(0, 1, 11, 10))
	ls.Add(arrival(1, 1, 11, 15))
	ls.Add(arrival(0, 11, 21, 27))
	ls.Add(arrival(1, 11, 21, 20)) // It was read later, but arrived earlier.
	ls.Add(arrival(0, 21, 31, 30))
	ls.Add(arrival(1, 21, 31, time.Minute)) // The clock was set.
	stats := ls.Stats()
	for line, skew := range []int64{7, 5} {
		if s := &stats[line]; s.Compared != 2 || s.First != 1 || s.Skew.Max() != skew {
			t.Errorf("line %d: %+v, skew %d", line, s.LineCounters, s.Skew.Max())
		}
	}
}
