package ledger

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// A Sighting is a packet with a measured time. A heartbeat or an end has no messages, so its First equals its Next.
type Sighting struct {
	First moldcast.Seq   `json:"first"`
	Next  moldcast.Seq   `json:"next"`
	Time  moldcast.Stamp `json:"time"`
	IsEnd bool           `json:"end,omitempty"`
}

// Seqs returns the messages of the packet.
func (s Sighting) Seqs() moldcast.Range { return moldcast.Range{First: s.First, Next: s.Next} }

// A Witness is what another site has seen of a take, besides its messages.
type Witness struct {
	Source  string     `json:"source,omitempty"`
	Packets []Sighting `json:"packets,omitempty"`

	// Watched has the times in which a capture was running there. They end when its next recording of the channel begins.
	Watched []Times `json:"watched,omitempty"`

	// Repeated has the times in which its lines have delivered the repetitions of the end.
	Repeated []Times `json:"repeated,omitempty"`

	// Offset is its time of a message minus ours, in nanoseconds. Both must have received that message
	// from a line. It is nil if there was no such message.
	Offset *moldcast.Stamp `json:"offset_ns,omitempty"`
}

// Nearest keeps the packets next to some instants, on both sides. It also keeps the first one and the last one.
type Nearest struct {
	instants    []moldcast.Stamp
	first, last []Sighting // between each two instants; zero if there is none
}

// NewNearest takes the instants in any order.
func NewNearest(instants ...moldcast.Stamp) *Nearest {
	parts := len(instants) + 1
	return &Nearest{slices.Sorted(slices.Values(instants)), make([]Sighting, parts), make([]Sighting, parts)}
}

// Add takes the packets in any order.
func (n *Nearest) Add(s Sighting) {
	i, _ := slices.BinarySearch(n.instants, s.Time)
	if moldcast.MinNonZero(n.first[i].Time, s.Time) != n.first[i].Time {
		n.first[i] = s
	}
	if s.Time >= n.last[i].Time {
		n.last[i] = s
	}
}

// Packets returns the result in the order of time.
func (n *Nearest) Packets() []Sighting {
	kept := slices.DeleteFunc(slices.Concat(n.first, n.last), func(s Sighting) bool { return s.Time == 0 })
	slices.SortFunc(kept, func(a, b Sighting) int { return cmp.Compare(a.Time, b.Time) })
	return slices.Compact(kept)
}

// A TimeSet is a set of instants from 1970 on. Each Times excludes its To. The zero value is empty.
type TimeSet struct{ set moldcast.Set }

func (t Times) asRange() moldcast.Range {
	return moldcast.Range{First: moldcast.Seq(max(t.From, 0)), Next: moldcast.Seq(max(t.To, 0))}
}

// Add adds periods.
func (s *TimeSet) Add(periods ...Times) {
	for _, t := range periods {
		s.set.Add(t.asRange())
	}
}

// Remove removes periods.
func (s *TimeSet) Remove(periods ...Times) {
	for _, t := range periods {
		s.set.Remove(t.asRange())
	}
}

// Lacks reports whether a part of a period is not in s.
func (s *TimeSet) Lacks(t Times) bool { return len(s.Missing(t)) > 0 }

// Within returns the parts of a period that are in s, in order.
func (s *TimeSet) Within(t Times) []Times { return s.parts(t, true) }

// Missing returns the other parts.
func (s *TimeSet) Missing(t Times) []Times { return s.parts(t, false) }

func (s *TimeSet) parts(t Times, held bool) (parts []Times) {
	for r := range s.set.Parts(t.asRange(), held) {
		parts = append(parts, Times{moldcast.Stamp(r.First), moldcast.Stamp(r.Next)})
	}
	return parts
}
