package traffic

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// LineSeconds holds the quality of a feed's lines (A, B, ...) in each second: their packets, their losses, and how far each
// lagged behind the first copy. Only the first copy of a message is stored, so this cannot be computed later.
//
// A day has tens of thousands of these seconds, so they are packed as small differences in varints, as cmd/manual/15-format.md
// says for line_seconds. Two values are joined by appending their bytes.
type LineSeconds []byte

const microsecond = moldcast.Stamp(time.Microsecond)

// PackSecond encodes one second. It rounds the stamps down to microseconds.
func PackSecond(s measure.Second) (packed LineSeconds) {
	put := func(n int64) { packed = binary.AppendVarint(packed, n) }
	from, to := int64(s.From/microsecond), int64(s.To/microsecond)
	put(from)
	put(to - from)
	put(int64(len(s.Lines)))
	for _, l := range s.Lines {
		put(int64(l.Line))
		put(int64(l.Packets))
		put(int64(l.Packets - l.First)) // First counts the packets that this line has delivered before any other.
		put(int64(l.Lost))
		put(int64(l.Lag.Median)) // Lag is measured on all packets, so it needs no count of its own.
		put(int64(l.Lag.Max - l.Lag.Median))
		put(int64(l.Latency.Packets))
		put(int64(l.Latency.Median))
		put(int64(l.Latency.Max - l.Latency.Median))
	}
	return packed
}

// Unpack decodes the seconds. It reads the fields in the order of PackSecond, and drops an incomplete last entry.
func (packed LineSeconds) Unpack() (seconds []measure.Second) {
	in := bytes.NewReader(packed)
	var err error
	next := func() (n int64) {
		if err == nil {
			n, err = binary.ReadVarint(in)
		}
		return n
	}
	spread := func(packets uint64) measure.Spread {
		median := time.Duration(next())
		return measure.Spread{Packets: packets, Median: median, Max: median + time.Duration(next())}
	}
	for {
		s := measure.Second{From: moldcast.Stamp(next()) * microsecond}
		s.To = s.From + moldcast.Stamp(next())*microsecond
		s.Lines = make([]measure.LineSecond, uint8(next())) // The conversion bounds what damaged bytes can allocate.
		for i := range s.Lines {
			l := &s.Lines[i]
			l.Line = uint8(next())
			l.Packets = uint64(next())
			l.First = l.Packets - uint64(next())
			l.Lost = uint64(next())
			l.Lag = spread(l.Packets)
			l.Latency = spread(uint64(next()))
		}
		if err != nil {
			return seconds
		}
		seconds = append(seconds, s)
	}
}
