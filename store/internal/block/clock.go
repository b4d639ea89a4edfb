package block

import (
	"encoding/binary"
	"math/bits"

	"github.com/moldtape/moldtape/moldcast"
)

// A clock is the timestamp within the messages of a feed. The arrival time of each packet must be stored, but it advances
// almost like the venue's timestamp. So only the error of that prediction is stored, which needs fewer bits.
//
// The codec knows no message types, so findClock tries each offset, unit and byte order. Only the lowest four bytes are read,
// which suits timestamps of any width.
type clock struct {
	tick      uint64 // ns per count, or 0 if the feed has no clock
	offset    uint8  // in the message
	bigEndian bool
}

// clockSize is the number of bytes that are read of a timestamp.
const clockSize = 4

// advance reads the timestamp in a message, which is the last one of its packet. It returns the ns since the previous
// reading, *last, and updates *last. It returns 0 if the message is too short.
func (c clock) advance(last *uint32, message []byte) int64 {
	if int(c.offset)+clockSize > len(message) {
		return 0
	}
	reading := binary.LittleEndian.Uint32(message[c.offset:])
	if c.bigEndian {
		reading = bits.ReverseBytes32(reading)
	}
	counts := int32(reading - *last) // This is right even if the four bytes have wrapped around.
	*last = reading
	return int64(counts) * int64(c.tick)
}

// lastOf returns the last one of the first count messages in framed, and its end.
func lastOf(framed []byte, count int) (message []byte, end int) {
	start := 0
	for range count {
		start = end
		end += framedSize(framed[end:])
	}
	return framed[start+moldcast.LengthSize : end], end
}

// An interval is the time between two packets, with the last message of each.
type interval struct {
	ns            int64
	before, after []byte
}

// findClock returns the clock that best predicts the times of a sample, or the
// zero clock.
func findClock(sample [][]moldcast.Piece) (best clock) {
	const enough = 256 // about this many intervals are examined
	var intervals []interval
	for _, packets := range sample {
		for i := 1; i < len(packets); i += 1 + len(packets)*len(sample)/enough {
			a, b := packets[i-1], packets[i]
			before, _ := lastOf(a.Msgs.Framed(), a.Msgs.Len())
			after, _ := lastOf(b.Msgs.Framed(), b.Msgs.Len())
			intervals = append(intervals, interval{int64(b.Time - a.Time), before, after})
		}
	}
	least := clock{}.errorBits(intervals) - len(intervals) // A clock must save a bit per packet, compared with none.
	for offset := range uint8(searchWidth) {
		for _, tick := range []uint64{1, 1e3, 1e6} { // ns, µs and ms
			for _, c := range []clock{{tick: tick, offset: offset, bigEndian: true}, {tick: tick, offset: offset}} {
				if size := c.errorBits(intervals); size < least {
					best, least = c, size
				}
			}
		}
	}
	return best
}

// errorBits estimates the size of what c fails to predict: the binary digits of each
// error, plus the bits that say how many digits it has.
func (c clock) errorBits(intervals []interval) (total int) {
	var lengths histogram
	for _, i := range intervals {
		var reading uint32
		c.advance(&reading, i.before)
		digits := bits.Len64(zigzag(i.ns - c.advance(&reading, i.after)))
		lengths[digits]++
		total += digits
	}
	content, _ := lengths.bits()
	return total + content
}
