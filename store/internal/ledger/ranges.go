package ledger

import (
	"github.com/moldtape/moldtape/moldcast"
)

// This file has small helpers for ranges of sequences. A range includes First and excludes Next, and sequences begin at 1.

// MaxSeq is above every message.
const MaxSeq = ^moldcast.Seq(0)

// Onward is the range of all sequences from first on.
func Onward(first moldcast.Seq) moldcast.Range { return moldcast.Range{First: first, Next: MaxSeq} }

// FirstAbsent is the lowest sequence at or above from that is not in s.
func FirstAbsent(s *moldcast.Set, from moldcast.Seq) moldcast.Seq {
	if part, contained := s.Cut(Onward(from)); contained {
		return part.Next
	}
	return from
}

// TimedRange is a half-open range of sequences with the earliest and the latest
// time of its messages.
type TimedRange struct {
	First moldcast.Seq   `json:"first"`
	Next  moldcast.Seq   `json:"next"`
	From  moldcast.Stamp `json:"from"`
	To    moldcast.Stamp `json:"to"`
}

// TimedRangeOf returns the range and the time of a packet.
func TimedRangeOf(p *moldcast.Piece) TimedRange {
	return TimedRange{First: p.First, Next: p.Range().Next, From: p.Time, To: p.Time}
}

// Seqs returns the range without its times.
func (t TimedRange) Seqs() moldcast.Range { return moldcast.Range{First: t.First, Next: t.Next} }

// Include widens t so that it contains o.
func (t *TimedRange) Include(o TimedRange) {
	switch {
	case o.Next == 0: // o is the zero value, and adds nothing.
	case t.Next == 0: // t is the zero value, whose zeros must not count as a minimum.
		*t = o
	default:
		t.First, t.Next = min(t.First, o.First), max(t.Next, o.Next)
		t.From, t.To = min(t.From, o.From), max(t.To, o.To)
	}
}

// LastOf is the inclusive end of a range, or 0 for the zero range.
func LastOf(r moldcast.Range) moldcast.Seq { return max(r.Next, 1) - 1 }
