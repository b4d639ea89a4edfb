package moldcast

import (
	"fmt"
	"slices"
	"sort"
	"time"
)

// Stamp is a wall-clock time in ns since 1970 (UTC). The value 0 means unknown.
type Stamp int64

// Time converts s to a time in UTC.
func (s Stamp) Time() time.Time { return time.Unix(0, int64(s)).UTC() }

// TimeOrZero is Time, but returns the zero time if s is unknown.
func (s Stamp) TimeOrZero() time.Time {
	if s == 0 {
		return time.Time{}
	}
	return s.Time()
}

// StampOf converts t, which must lie in the years 1678 to 2262.
func StampOf(t time.Time) Stamp { return Stamp(t.UnixNano()) }

// Shift returns the same moment on a clock that is ahead by skew. An unknown time stays unknown.
func (s Stamp) Shift(skew Stamp) Stamp {
	if s == 0 {
		return 0
	}
	return s + skew
}

// PieceFlags says how a piece was obtained.
type PieceFlags uint8

// Repaired marks the answer to a request. Its Time is that of another site, or an estimate. Its
// boundaries need not be those of an original packet.
const Repaired PieceFlags = 1 << 0

// Piece holds consecutive messages of one packet, usually all of them. It is the
// unit in which messages enter and leave an archive.
type Piece struct {
	First   Seq
	Msgs    Messages // at least one
	Time    Stamp    // when a replay sends the messages
	Arrival Stamp    // when they arrived; equal to Time unless they are repaired, or their own time was wrong
	Line    uint8    // 0 is line A, 1 line B …; AnswerLine for retransmissions
	Flags   PieceFlags
	IsExact bool // Time is that of a card or a switch. An archive only counts this, so a stored piece has false.
	Header  Header

	// Skew is Time minus the host's time, if a card or a switch takes the times. A stored piece has 0.
	Skew Stamp
}

// HostTime returns Time on the clock of the host.
func (p *Piece) HostTime() Stamp { return p.Time - p.Skew }

// AnswerLine is the line of answers to requests.
const AnswerLine = 0xFF

// LineName returns "A" to "Z" for the lines 0 to 25, and else the number.
func LineName(line int) string {
	if line >= 0 && line < 26 {
		return string(rune('A' + line))
	}
	return fmt.Sprint(line)
}

// Range returns the sequence numbers of the messages in p.
func (p *Piece) Range() Range { return Range{First: p.First, Next: p.First + Seq(p.Msgs.Len())} }

// Cut removes the first n messages from p and returns them, 0 <= n <= p.Msgs.Len().
func (p *Piece) Cut(n int) Piece {
	head := *p
	head.Msgs, p.Msgs = p.Msgs.Split(n)
	p.First, p.Header = p.First+Seq(n), p.Header.After(len(head.Msgs.Framed()))
	return head
}

// Clip removes the messages of p that lie outside r. They must overlap.
func (p *Piece) Clip(r Range) {
	if p.First < r.First {
		p.Cut(int(r.First - p.First))
	}
	if p.Range().Next > r.Next {
		p.Msgs, _ = p.Msgs.Split(int(r.Next - p.First))
	}
}

// Below returns the messages below next of pieces in sequence order. It does not change them.
func Below(pieces []Piece, next Seq) []Piece {
	whole := sort.Search(len(pieces), func(i int) bool { return pieces[i].Range().Next > next })
	if whole == len(pieces) || pieces[whole].First >= next {
		return pieces[:whole]
	}
	last := pieces[whole]
	return append(pieces[:whole:whole], last.Cut(int(next-last.First)))
}

// ControlPacket is a received packet that uses no sequence numbers.
type ControlPacket struct {
	Kind  Kind // not Data
	Stamp Stamp
	Skew  Stamp // as in Piece
	Line  uint8

	// Next is one past the last message that was sent before it. It is 0 if the
	// packet has no number, and has arrived before all numbered packets of its take.
	Next Seq

	// Unnumbered says that the packet has no number, so the receiver has chosen Next.
	// Such a packet does not show that nothing is missing.
	Unnumbered bool

	// Datagram is the venue's packet, unless the other fields describe it.
	Datagram []byte
}

// Held describes the stored take that a receiver continues.
type Held struct {
	// First is the first message, Next the first missing one, and HighWaterMark is one past
	// the highest that is known to exist. All three are 0 for a new session.
	First, Next, HighWaterMark Seq

	Holes           []Hole
	Discontinuities []Doubt // the possible restarts that are open
	HeadTime        Stamp   // the time of the highest message; without one, that of the latest packet, or 0
	Skew            Stamp   // its Piece.Skew, within 10 ms
	Ended           bool
	End             Seq // one past the last message, when Ended
	Floor           Seq // retention has deleted all messages below it; may be 0
}

// WidenedDiscontinuities returns the discontinuities that have lost a side to damage. Each then reaches to the
// stored neighbours, because a source would prove nothing with a side that it has supplied.
func (h Held) WidenedDiscontinuities() (widened []Doubt) {
	var damaged, missing Set
	for _, hole := range h.Holes {
		missing.Add(hole.Range)
		if hole.Reason == Damaged {
			damaged.Add(hole.Range)
		}
	}
	for _, d := range h.Discontinuities {
		if !damaged.Contains(d.Range.First) && !damaged.Contains(d.Range.Next-1) {
			continue
		}
		wide := Doubt{Reason: d.Reason, Range: d.Range}
		for _, r := range missing.Ranges() {
			if r.Contains(d.Range.First) {
				wide.Range.First = max(r.First-1, h.First, 1)
			}
			if r.Contains(d.Range.Next - 1) {
				wide.Range.Next = r.Next + 1
			}
		}
		if !slices.ContainsFunc(h.Discontinuities, func(o Doubt) bool { return o.Range == wide.Range }) {
			widened = append(widened, wide)
		}
	}
	return widened
}

// TimeOrNil is Time for JSON. It returns nil if s is unknown.
func (s Stamp) TimeOrNil() *time.Time {
	if s == 0 {
		return nil
	}
	return new(s.Time())
}

// TimeOrZero returns the zero time for a time that is absent, so that it sorts first.
func TimeOrZero(t *time.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return *t
}
