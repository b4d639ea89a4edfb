package moldcast

import (
	"fmt"
	"time"
)

// Stamp is a wall-clock time: ns since 1970-01-01T00:00:00Z. 0 is "none".
type Stamp int64

// Time is s in UTC.
func (s Stamp) Time() time.Time { return time.Unix(0, int64(s)).UTC() }

// StampOf is t as a Stamp; t must lie in 1678..2262.
func StampOf(t time.Time) Stamp { return Stamp(t.UnixNano()) }

// PieceFlags says how a piece came to be stored.
type PieceFlags uint8

// Repaired marks the answer to a request. Its Time is interpolated, and its
// boundaries are not those of an original packet.
const Repaired PieceFlags = 1 << 0

// Piece holds consecutive messages of one packet, usually all of them. It is the
// unit in which messages enter and leave an archive.
type Piece struct {
	First   Seq
	Msgs    Messages // at least one
	Time    Stamp    // when a replay sends the messages
	Arrival Stamp    // when they arrived; equal to Time unless they are repaired
	Line    uint8    // 0 is line A, 1 line B …; AnswerLine for retransmissions
	Flags   PieceFlags
}

// AnswerLine is the line of answers to requests.
const AnswerLine = 0xFF

// LineName returns "A" to "Z" for the lines 0 to 25, and else the number.
func LineName(line int) string {
	if line >= 0 && line < 26 {
		return string(rune('A' + line))
	}
	return fmt.Sprint(line)
}

// Range is the sequences of p.
func (p Piece) Range() Range { return Range{First: p.First, Next: p.First + Seq(p.Msgs.Len())} }

// Mark is a received heartbeat or End of Session.
type Mark struct {
	Kind  Kind // Heartbeat or End
	Next  Seq  // the sequence it carried: one past the last message sent
	Stamp Stamp
	Line  uint8
}

// Hole is a missing range of an archive.
type Hole struct {
	Range  Range
	Reason HoleReason
	Time   Stamp // when it was put on record; 0 where there is no record

	// Before and After are the times of the neighbouring messages, or 0.
	Before, After Stamp
}

// HoleReason says why a range is missing.
type HoleReason string

// The reasons of a hole.
const (
	NotCaptured   HoleReason = "not_captured"  // has no other reason on record
	Unrecoverable HoleReason = "unrecoverable" // did not arrive within the budget
	Damaged       HoleReason = "damaged"       // was stored, but fails its checksum
	Pruned        HoleReason = "pruned"        // was stored; retention removed it

	// Absent marks the skipped numbers of a Rising feed. They are not listed as holes.
	Absent HoleReason = "absent"
)

// HoleError reports that a reader has reached a hole.
type HoleError struct{ Hole Hole }

func (e *HoleError) Error() string {
	return fmt.Sprintf("hole %v (%s)", e.Hole.Range, e.Hole.Reason)
}

// Held describes the stored take that a receiver continues.
type Held struct {
	First, Next, Head Seq // Next: no hole below; Head: one past the highest. All 0 for a new session
	Holes             []Hole
	HeadTime          Stamp // time of the highest message, 0 if none: the next gap's Before
	Ended             bool
	End               Seq // one past the last message, when Ended
	Floor             Seq // retention has removed everything below; or 0
}
