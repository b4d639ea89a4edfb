package ledger

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// An Observation is a packet with a measured time. A heartbeat or an end has no messages, so its First equals its Next.
type Observation struct {
	First moldcast.Seq   `json:"first"`
	Next  moldcast.Seq   `json:"next"`
	Time  moldcast.Stamp `json:"time"`
	IsEnd bool           `json:"end,omitempty"`

	// File is the number of the file in which the receiving capture has stored the packet, or 0 if that is unknown.
	// Unlike Time, it shows on which side of a Restart the packet has arrived.
	File uint64 `json:"file,omitempty"`
}

// Seqs returns the messages of the packet.
func (s Observation) Seqs() moldcast.Range { return moldcast.Range{First: s.First, Next: s.Next} }

// A Witness is what another site has seen of a take, besides its messages. All its times are those of one clock.
// It keeps the name of that clock when it is copied, so each copy of a day is judged from the same facts.
type Witness struct {
	Source string `json:"source,omitempty"` // from which it was copied

	// Site is the ID of the archive whose capture has measured the times, or ThisSite. It is
	// empty if that is unknown, as for a peer of version 1.2 or an imported file.
	Site string `json:"site,omitempty"`

	Packets []Observation `json:"packets,omitempty"`

	// Timed has the stored messages whose times are those of this site.
	Timed Ranges `json:"timed,omitempty"`

	Restarts []Restart `json:"restarts,omitempty"` // of its capture

	// Watched has the times in which a capture was running there. They end when its next recording of the channel begins.
	Watched []Times `json:"watched,omitempty"`

	// Repeated has the times in which its lines have delivered the repetitions of the end.
	Repeated []Times `json:"repeated,omitempty"`

	// Offset is its time of a message minus that of the site Base, in nanoseconds. Both must have received that
	// message from a line. An empty Base is the archive that stores the Witness. A Witness with an Offset has no other evidence.
	Offset *moldcast.Stamp `json:"offset_ns,omitempty"`
	Base   string          `json:"base,omitempty"`
}

// Ranges have the members "first" and "next" in JSON, like an Observation.
type Ranges []moldcast.Range

// MarshalJSON needs no counterpart, because decoding ignores the case of names.
func (all Ranges) MarshalJSON() ([]byte, error) {
	var objects []map[string]moldcast.Seq
	for _, r := range all {
		objects = append(objects, map[string]moldcast.Seq{"first": r.First, "next": r.Next})
	}
	return json.Marshal(objects)
}

// ThisSite is the Witness.Site of our own times. A peer returns them after we have lost them, such as by a restore.
const ThisSite = "self"

// Include adds the evidence of another Witness, except its offset.
func (w *Witness) Include(other Witness) {
	w.Packets = append(w.Packets, other.Packets...)
	w.Timed = append(w.Timed, other.Timed...)
	w.Restarts = append(w.Restarts, other.Restarts...)
	w.Watched = append(w.Watched, other.Watched...)
	w.Repeated = append(w.Repeated, other.Repeated...)
}

// IsEmpty reports whether the Witness has only names.
func (w *Witness) IsEmpty() bool {
	return len(w.Packets)+len(w.Timed)+len(w.Restarts)+len(w.Watched)+len(w.Repeated) == 0 && w.Offset == nil
}

// A Restart is the change from one capture process of a site to its next one. If the clock was set back, Started may lie before Stopped.
type Restart struct {
	Stopped   moldcast.Stamp `json:"stopped"` // the highest time that the previous process has stored
	Started   moldcast.Stamp `json:"started"`
	FirstFile uint64         `json:"first_file"` // of the next process

	// WasSynchronized says that a time daemon kept the clock of the previous process right.
	WasSynchronized bool `json:"synchronized,omitempty"`
}

// Touches reports whether any time between the stop and the start lies within a period.
func (r Restart) Touches(t Times) bool {
	return min(r.Stopped, r.Started) <= t.To && t.From <= max(r.Stopped, r.Started)
}

// Nearest keeps the packets next to some instants, on both sides. It also keeps the first one and the last one.
type Nearest struct {
	instants    []moldcast.Stamp
	first, last []Observation // between each two instants; zero if there is none
}

// NewNearest takes the instants in any order.
func NewNearest(instants ...moldcast.Stamp) *Nearest {
	parts := len(instants) + 1
	return &Nearest{slices.Sorted(slices.Values(instants)), make([]Observation, parts), make([]Observation, parts)}
}

// Add takes the packets in any order.
func (n *Nearest) Add(s Observation) {
	i, _ := slices.BinarySearch(n.instants, s.Time)
	if moldcast.MinNonZero(n.first[i].Time, s.Time) != n.first[i].Time {
		n.first[i] = s
	}
	if s.Time >= n.last[i].Time {
		n.last[i] = s
	}
}

// Packets returns the result in the order of time.
func (n *Nearest) Packets() []Observation {
	kept := slices.DeleteFunc(slices.Concat(n.first, n.last), func(s Observation) bool { return s.Time == 0 })
	slices.SortFunc(kept, func(a, b Observation) int { return cmp.Compare(a.Time, b.Time) })
	return slices.Compact(kept)
}

// A TimeSet is a set of instants from 1970 on. Each Times excludes its To. The zero value is empty.
type TimeSet struct{ set moldcast.Set }

// TimeSetOf returns the union of some periods.
func TimeSetOf(periods []Times) *TimeSet {
	s := new(TimeSet)
	s.Add(periods...)
	return s
}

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
