package fields

import (
	"encoding/binary"
	"time"
	_ "time/tzdata" // A minimal host or container has no time zone files.
)

// Every ITCH 5.0 message begins with this header. Integers are big-endian.
//
//	0  type u8
//	1  stock locate u16
//	3  tracking number u16
//	5  timestamp u48, in nanoseconds since midnight at the venue
const itchHeaderSize = 11

// ITCHTime returns the time of day of an ITCH message. It returns false if the message
// is too short, or if the time is 24 hours or more.
func ITCHTime(msg []byte) (time.Duration, bool) {
	if len(msg) < itchHeaderSize {
		return 0, false
	}
	d := time.Duration(uint64(binary.BigEndian.Uint16(msg[5:]))<<32 | uint64(binary.BigEndian.Uint32(msg[7:])))
	return d, d < 24*time.Hour
}

// NewYork returns the time zone of the timestamps of ITCH and PITCH.
func NewYork() *time.Location { return newYork }

var newYork, _ = time.LoadLocation("America/New_York") // It cannot fail, because time/tzdata is linked.

// ITCHMidnight returns the instant from which the timestamps of trading hours count on the date of day. It is noon minus 12
// hours, which differs from midnight when the clocks change at 02:00. For timestamps at night, use a Calendar.
func ITCHMidnight(day time.Time) time.Time {
	return time.Date(day.Year(), day.Month(), day.Day(), 12, 0, 0, 0, NewYork()).Add(-12 * time.Hour)
}

// PutITCHTime sets the time of day of an ITCH message, which must have at least 11 bytes.
func PutITCHTime(msg []byte, d time.Duration) {
	binary.BigEndian.PutUint16(msg[5:], uint16(d>>32))
	binary.BigEndian.PutUint32(msg[7:], uint32(d))
}
