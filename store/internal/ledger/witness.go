package ledger

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the evidence that a repair copies from another site together with the messages. Messages alone do not show
// that a day is complete: package judge also needs to know when packets arrived, and when a capture was running.

// An Observation says that a packet with these numbers was received at this time, which was measured and not estimated. A
// heartbeat or an End of Session has no messages, so its First equals its Next.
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

// A Witness is what another site has observed of a recording, besides its messages. All its times come from one clock. The Witness
// keeps the name of that clock (Site) when it is copied again, so each copy of a day is judged from the same facts.
type Witness struct {
	Source string `json:"source,omitempty"` // the source of the repair that has copied it

	// Site is the ID of the archive whose capture has measured the times, or ThisSite. It is
	// empty if that is unknown, as for an imported file. Older archives lack it too.
	Site string `json:"site,omitempty"`

	Packets []Observation `json:"packets,omitempty"`

	// Timed has the stored messages whose times are those of this site.
	Timed Ranges `json:"timed,omitempty"`

	Restarts []Restart `json:"restarts,omitempty"` // of the site's capture

	// Watched has the periods in which a capture was running at the site, up to the beginning of its next recording of the
	// channel.
	Watched []Times `json:"watched,omitempty"`

	// Repeated has the periods in which the site's lines kept delivering repetitions of the End of Session.
	Repeated []Times `json:"repeated,omitempty"`

	// Awaited has the periods in which the site's lines kept delivering heartbeats with the number 1.
	Awaited []Times `json:"awaited,omitempty"`

	// Offset is the site's time of a message minus the time of that message at the site Base, in nanoseconds. Both must have
	// received the message from a line. An empty Base is the archive that stores the Witness. A Witness with an Offset has no
	// other evidence.
	Offset *moldcast.Stamp `json:"offset_ns,omitempty"`

	Base string `json:"base,omitempty"`
}

// Ranges are ranges whose JSON has the lower-case members "first" and "next", like that of an Observation.
type Ranges []moldcast.Range

// MarshalJSON needs no counterpart, because decoding ignores the case of names.
func (all Ranges) MarshalJSON() ([]byte, error) {
	var objects []map[string]moldcast.Seq
	for _, r := range all {
		objects = append(objects, map[string]moldcast.Seq{"first": r.First, "next": r.Next})
	}
	return json.Marshal(objects)
}

// ThisSite is the Witness.Site of our own times. They can come back to us: a peer has copied them, we lose them (such as by a
// restore from an older backup), and a repair from that peer returns them.
const ThisSite = "self"

// Include adds the evidence of another Witness, except its offset.
func (w *Witness) Include(other Witness) {
	w.Packets = append(w.Packets, other.Packets...)
	w.Timed = append(w.Timed, other.Timed...)
	w.Restarts = append(w.Restarts, other.Restarts...)
	w.Watched = append(w.Watched, other.Watched...)
	w.Repeated = append(w.Repeated, other.Repeated...)
	w.Awaited = append(w.Awaited, other.Awaited...)
}

// IsEmpty reports whether the Witness has no evidence, but at most the names Source, Site and Base.
func (w *Witness) IsEmpty() bool {
	return len(w.Packets)+len(w.Timed)+len(w.Restarts)+len(w.Watched)+len(w.Repeated)+len(w.Awaited) == 0 && w.Offset == nil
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

// Nearest thins out the packets of a recording to the few that a verdict needs. It keeps the last packet before each of some
// instants, such as the open and the close, and the first packet after it. It also keeps the first and the last of all.
type Nearest struct {
	instants    []moldcast.Stamp
	first, last []Observation // of each interval into which the instants divide the time; zero if it has no packet
}

// NewNearest takes the instants in any order.
func NewNearest(instants ...moldcast.Stamp) *Nearest {
	parts := len(instants) + 1
	return &Nearest{slices.Sorted(slices.Values(instants)), make([]Observation, parts), make([]Observation, parts)}
}

// Add takes the packets in any order.
func (n *Nearest) Add(s Observation) {
	i, _ := slices.BinarySearch(n.instants, s.Time)
	if isEarliest := moldcast.MinNonZero(n.first[i].Time, s.Time) != n.first[i].Time; isEarliest {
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
