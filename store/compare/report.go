package compare

import (
	"encoding/hex"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file has the result of Diff, which is also the JSON of `moldtape diff`. "Here" and "there" are the two sites. The lists
// are limited, so that a report stays small even if every message differs.

// An Outcome says whether two sides hold the same messages.
type Outcome string

// The outcomes. Same does not mean complete, because both sides may lack a range.
const (
	Same    Outcome = "same"      // Both sides hold the same messages. Both may lack a range.
	Unknown Outcome = "unknown"   // A side is damaged, has changed, still receives, or cannot be compared.
	Differs Outcome = "different" // A message differs, or only one side has it.
)

// These reasons explain why a side lacks a range outside of its recording. A range within it is a hole, with its own reason.
const (
	BeforeJoin moldcast.HoleReason = "before_late_join" // The recording begins later.
	AfterEnd   moldcast.HoleReason = "after_end"        // The recording ends earlier.
	StillLive  moldcast.HoleReason = "still_live"       // The side may yet receive the messages.
)

// A Report is `diff --json`. Its outcome is the worst one, or Unknown without recordings.
type Report struct {
	Outcome    Outcome  `json:"outcome"`
	Recordings []Result `json:"recordings"`
}

// A Result compares the recordings of a Pair.
type Result struct {
	Outcome Outcome        `json:"outcome"`
	Doubts  []string       `json:"doubts,omitempty"` // what keeps the comparison from being certain
	Here    *store.Summary `json:"here"`             // nil if that side lacks the recording
	There   *store.Summary `json:"there"`

	Equal     uint64      `json:"equal"` // messages
	Different Spans       `json:"different"`
	OnlyHere  Spans       `json:"only_here"`
	OnlyThere Spans       `json:"only_there"`
	Neither   Spans       `json:"neither"`
	First     *Difference `json:"first_difference"`
	Lead      *Lead       `json:"lead"` // which site received the messages earlier; nil if no equal message has two measured times

	// SharedSegments counts the files that one side has copied from the other.
	SharedSegments int `json:"shared_segments"`
}

// MaxSpans limits Spans.List.
const MaxSpans = 100

// Spans counts ranges of messages, and lists the first ones.
type Spans struct {
	Messages uint64 `json:"messages"`
	Ranges   uint64 `json:"ranges"`
	List     []Span `json:"list,omitempty"`
	last     Span   // the latest range, even if List has no room for it
}

// A Span is a range with both ends inclusive. Here and There say why that side lacks it, and are empty if the side has it.
type Span struct {
	FirstSeq moldcast.Seq        `json:"first_seq"`
	LastSeq  moldcast.Seq        `json:"last_seq"`
	Here     moldcast.HoleReason `json:"reason_here,omitempty"`
	There    moldcast.HoleReason `json:"reason_there,omitempty"`
}

// add counts a range that lies above all earlier ones.
func (s *Spans) add(r moldcast.Range, here, there moldcast.HoleReason) {
	continues := s.Ranges > 0 && s.last.LastSeq+1 == r.First && s.last.Here == here && s.last.There == there
	if !continues {
		s.Ranges++
		s.last = Span{FirstSeq: r.First, Here: here, There: there}
	}
	s.last.LastSeq = r.Next - 1
	s.Messages += r.Len()
	if s.Ranges <= MaxSpans {
		s.List = append(s.List[:s.Ranges-1], s.last) // This appends a new span, or replaces the one that has grown.
	}
}

// A Difference describes two messages that have one number and different bytes.
type Difference struct {
	Seq    moldcast.Seq `json:"seq"`
	Offset int          `json:"offset"` // of the first byte that differs, from 0
	Here   Excerpt      `json:"here"`
	There  Excerpt      `json:"there"`
}

// An Excerpt shows a message from Difference.Offset on.
type Excerpt struct {
	Length int    `json:"length"` // of the whole message, in bytes
	Hex    string `json:"hex"`
}

func newDifference(q moldcast.Seq, here, there []byte) *Difference {
	const excerptBytes = 16
	offset := 0
	for offset < min(len(here), len(there)) && here[offset] == there[offset] {
		offset++
	}
	excerpt := func(message []byte) Excerpt {
		return Excerpt{Length: len(message), Hex: hex.EncodeToString(message[offset:min(offset+excerptBytes, len(message))])}
	}
	return &Difference{Seq: q, Offset: offset, Here: excerpt(here), There: excerpt(there)}
}
