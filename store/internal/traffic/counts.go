// Package traffic counts the messages of a journal or segment: for each second, for each line of the feed (A, B, ...), and for
// each gap that was repaired. A journal is the file that a capture appends to, and a segment is its finished form. The seal
// (the summary that is stored in a segment) has these counts, so a report or a timeline need not read any message.
package traffic

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Rate counts the messages of the second or minute that begins at Time.
type Rate struct {
	Time     time.Time `json:"time"`
	Messages uint64    `json:"messages"`
	Bytes    uint64    `json:"bytes"` // with length fields
}

// LineInfo counts the stored messages and unsequenced packets that one line delivered.
type LineInfo struct {
	Line     string `json:"line"`   // "A", "B", …, or "answer" for retransmissions
	Pieces   uint64 `json:"pieces"` // packets
	Messages uint64 `json:"messages"`
	Bytes    uint64 `json:"bytes"` // with length fields

	Unsequenced uint64 `json:"unsequenced,omitempty"`
}

// Gap is a range that was missing and was repaired. Both ends are inclusive.
type Gap struct {
	FirstSeq moldcast.Seq `json:"first_seq"`
	LastSeq  moldcast.Seq `json:"last_seq"`
	Opened   time.Time    `json:"opened"`    // when its first message was due
	Closed   time.Time    `json:"closed"`    // when its last message arrived
	FilledBy string       `json:"filled_by"` // as LineInfo.Line
}

// maxGaps bounds the list of repaired gaps in a seal.
const maxGaps = 1000

// The elements of a value of Counts.Seconds. It is an array, because seals store it as one.
const (
	messagesIndex = 0
	bytesIndex    = 1
)

// Counts describe the traffic of one recording in one segment or journal.
type Counts struct {
	Seconds     map[int64]*[2]uint64 `json:"seconds"`            // Unix time: messages and bytes
	Repaired    map[int64]uint64     `json:"repaired,omitempty"` // Unix time: retransmitted messages
	Lines       map[uint8]*LineInfo  `json:"lines"`
	Gaps        []Gap                `json:"gaps,omitempty"`
	GapsOmitted int                  `json:"gaps_omitted,omitempty"` // counts the gaps beyond maxGaps

	// LineSeconds has the quality of the lines. The notes of a journal have a JSON member of the same name, but a seal takes it
	// from here.
	LineSeconds LineSeconds `json:"line_seconds,omitempty"`

	repairedTo moldcast.Seq // one past the last repaired message
}

// NewCounts returns empty counts.
func NewCounts() Counts {
	return Counts{Seconds: map[int64]*[2]uint64{}, Repaired: map[int64]uint64{}, Lines: map[uint8]*LineInfo{}}
}

// entry returns the value for a key, and creates it if necessary.
func entry[K comparable, V any](m map[K]*V, key K) *V {
	v := m[key]
	if v == nil {
		v = new(V)
		m[key] = v
	}
	return v
}

// LineName returns the name of a line for LineInfo.Line.
func LineName(line uint8) string {
	if line == moldcast.AnswerLine {
		return "answer"
	}
	return moldcast.LineName(int(line))
}

// Add counts packets. If they are out of sequence order, one gap may be listed in several parts, which JoinGaps joins.
func (s *Counts) Add(pieces []moldcast.Piece) {
	var sum LineInfo // of consecutive packets with the same second and line, so that the maps are updated once for all of them
	for i := range pieces {
		p := &pieces[i]
		sum.Pieces++
		sum.Messages += uint64(p.Msgs.Len())
		sum.Bytes += uint64(len(p.Msgs.Framed()))
		if i+1 == len(pieces) || pieces[i+1].Line != p.Line || SecondOf(pieces[i+1].Time) != SecondOf(p.Time) {
			s.addSecond(SecondOf(p.Time), sum.Messages, sum.Bytes)
			s.addLine(p.Line, sum)
			sum = LineInfo{}
		}
		if p.Flags&moldcast.Repaired != 0 {
			s.addRepaired(p)
		}
	}
}

// AddControls counts the unsequenced packets, which have data without sequence numbers. It skips heartbeats and ends.
func (s *Counts) AddControls(controls []moldcast.ControlPacket) {
	for _, m := range controls {
		if m.Kind == moldcast.Unsequenced {
			s.addLine(m.Line, LineInfo{Unsequenced: 1})
		}
	}
}

func (s *Counts) addSecond(second int64, messages, size uint64) {
	counts := entry(s.Seconds, second)
	counts[messagesIndex] += messages
	counts[bytesIndex] += size
}

func (s *Counts) addLine(line uint8, more LineInfo) {
	l := entry(s.Lines, line)
	if l.Line == "" {
		l.Line = LineName(line)
	}
	l.Pieces += more.Pieces
	l.Messages += more.Messages
	l.Bytes += more.Bytes
	l.Unsequenced += more.Unsequenced
}

// addRepaired counts a repaired packet. It extends the last gap if it continues that one, and otherwise begins another.
func (s *Counts) addRepaired(p *moldcast.Piece) {
	s.Repaired[SecondOf(p.Time)] += uint64(p.Msgs.Len())
	switch {
	case p.First == s.repairedTo: // It continues the last gap.
	case len(s.Gaps) == maxGaps:
		s.GapsOmitted++
	default:
		s.Gaps = append(s.Gaps, Gap{FirstSeq: p.First, Opened: p.Time.Time(), FilledBy: LineName(p.Line)})
	}
	s.repairedTo = p.Range().Next
	if s.GapsOmitted == 0 { // Otherwise the packet belongs to an omitted gap, and not to the last listed one.
		g := &s.Gaps[len(s.Gaps)-1]
		g.LastSeq = s.repairedTo - 1
		if arrival := p.Arrival.Time(); arrival.After(g.Closed) {
			g.Closed = arrival
		}
	}
}

// JoinGaps sorts gaps and joins the adjacent ones. Answers to several requests arrive interleaved.
func JoinGaps(gaps []Gap) []Gap {
	slices.SortFunc(gaps, func(a, b Gap) int { return cmp.Compare(a.FirstSeq, b.FirstSeq) })
	joined := gaps[:0]
	for _, g := range gaps {
		if n := len(joined); n == 0 || joined[n-1].LastSeq+1 != g.FirstSeq {
			joined = append(joined, g)
			continue
		}
		last := &joined[len(joined)-1]
		last.LastSeq = g.LastSeq
		if g.Closed.After(last.Closed) {
			last.Closed = g.Closed
		}
	}
	return joined
}

// Merge adds the seconds, lines and gaps of other counts.
func (s *Counts) Merge(o *Counts) {
	for second := range o.Seconds {
		counts := entry(o.Seconds, second)
		s.addSecond(second, counts[messagesIndex], counts[bytesIndex])
	}
	for line := range o.Lines {
		s.addLine(line, *entry(o.Lines, line))
	}
	s.Gaps = append(s.Gaps, o.Gaps...)
}

// Rates sums the seconds into intervals, in order of time.
func (s *Counts) Rates(interval time.Duration) []Rate {
	rates := []Rate{}
	for _, second := range slices.Sorted(maps.Keys(s.Seconds)) {
		start := time.Unix(second, 0).UTC().Truncate(interval)
		if len(rates) == 0 || !rates[len(rates)-1].Time.Equal(start) {
			rates = append(rates, Rate{Time: start})
		}
		rates[len(rates)-1].Messages += s.Seconds[second][messagesIndex]
		rates[len(rates)-1].Bytes += s.Seconds[second][bytesIndex]
	}
	return rates
}

// SecondOf returns the Unix time of a stamp.
func SecondOf(s moldcast.Stamp) int64 { return int64(s) / int64(time.Second) }
