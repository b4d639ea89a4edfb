package moldcast

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"
)

// A Hole is a range of messages that is known to exist, and that a recording lacks. It keeps the times of the messages on
// both sides. They say which period is affected, and where messages that are repaired later belong in time.
type Hole struct {
	Range  Range
	Reason HoleReason
	Time   Stamp // when the hole was recorded, or 0

	// Awaited says that a writer still requests the messages, so they are not lost yet.
	Awaited bool

	// Before and After are the times of the neighbouring messages, or 0.
	Before, After Stamp

	// Skew is added to Before and After to get stored times. It is 0 except in a receiver's arbiter, which works with
	// the host's times even if a network card or a switch takes the stored ones; see Piece.Skew.
	Skew Stamp
}

// WithSkew returns h with another Skew. It shifts Before and After, so that their stored times stay the same.
func (h Hole) WithSkew(skew Stamp) Hole {
	h.Before = h.Before.Shift(h.Skew - skew)
	h.After = h.After.Shift(h.Skew - skew)
	h.Skew = skew
	return h
}

// TimeAt estimates the time of message q from those of the neighbours of h. It is 0 if both are unknown.
func (h Hole) TimeAt(q Seq) Stamp {
	if h.Before == 0 {
		return h.After
	}
	if h.After == 0 {
		return h.Before
	}
	share := float64(q-h.Range.First+1) / (float64(h.Range.Len()) + 1)
	return h.Before + Stamp(math.Round(share*float64(h.After-h.Before)))
}

const (
	// ClockSkew is the most by which the clocks of two sites are expected to differ.
	ClockSkew = time.Second

	// LongestLag is the most by which the lines of one site are expected to lag behind those of another.
	LongestLag = 15 * time.Second

	// timeGrain is the longest period whose repaired messages Place gives one common time.
	timeGrain = time.Millisecond
)

// Place gives repaired messages their time. It removes the first messages from p, which fills a part of h, and returns
// them with that time. Call it until p is empty.
//
// A replay is paced by these times, so they must lie between those of the neighbours of h. p.Time, which the source of the
// repair has sent, is kept if it fits there within ClockSkew. Otherwise the messages are spread evenly over the hole.
func (h Hole) Place(p *Piece) Piece {
	earliest, latest := h.Before, cmp.Or(h.After, p.Arrival)
	fits := p.Time != 0 && p.Time >= earliest-Stamp(ClockSkew) && p.Time <= latest+Stamp(ClockSkew)
	if fits {
		placed := p.Cut(p.Msgs.Len())
		placed.Time = max(earliest, min(p.Time, latest))
		return placed
	}
	interval := time.Duration(h.TimeAt(p.First+1) - h.TimeAt(p.First))
	perGrain := int(timeGrain / max(interval, 1))
	placed := p.Cut(min(max(perGrain, 1), p.Msgs.Len()))
	placed.Time = cmp.Or(h.TimeAt(placed.First), p.Arrival)
	return placed
}

// HoleReason says why a range is missing.
type HoleReason string

// The reasons of a hole.
const (
	NotCaptured      HoleReason = "not_captured"      // The capture was down, its disk was full, or an imported file lacks them.
	Unrecoverable    HoleReason = "unrecoverable"     // The messages were lost, and no repair succeeded in time.
	Damaged          HoleReason = "damaged"           // They fail their checksum, or their file is missing.
	Pruned           HoleReason = "pruned"            // Retention has deleted the messages.
	Quota            HoleReason = "quota"             // The quota at the venue's server was spent.
	NoRetransmission HoleReason = "no_retransmission" // No server of the venue was configured, and no other node sent them.
)

// Advice returns a text to append to an error about a hole, or "". A reader does not store the damage that it finds, so the
// repair knows of it only after a verification.
func (r HoleReason) Advice() string {
	if r == Damaged {
		return "; run `moldtape verify`, and then `moldtape repair`"
	}
	return ""
}

// HoleError reports that a reader has reached a hole.
type HoleError struct{ Hole Hole }

func (e *HoleError) Error() string {
	return fmt.Sprintf("hole %v (%s)%s", e.Hole.Range, e.Hole.Reason, e.Hole.Reason.Advice())
}

// IsHole reports whether err wraps a *HoleError.
func IsHole(err error) bool {
	_, ok := errors.AsType[*HoleError](err)
	return ok
}

// String returns a text such as "5..9 (damaged)".
func (h Hole) String() string {
	return fmt.Sprintf("%d..%d (%s)", h.Range.First, h.Range.Next-1, h.Reason)
}

// briefJSON and holeJSON are how commands print a hole. Both ends are inclusive.
type (
	briefJSON struct {
		FirstSeq Seq        `json:"first_seq"`
		LastSeq  Seq        `json:"last_seq"`
		Reason   HoleReason `json:"reason"`
	}
	holeJSON struct {
		briefJSON
		Time   *time.Time `json:"time"`
		Before *time.Time `json:"from_time,omitempty"`
		After  *time.Time `json:"to_time,omitempty"`
	}
)

func (h Hole) brief() briefJSON { return briefJSON{h.Range.First, h.Range.Next - 1, h.Reason} }

// MarshalJSON writes the inclusive ends, the reason, the time or null, and the known times of the neighbours.
func (h Hole) MarshalJSON() ([]byte, error) {
	return json.Marshal(holeJSON{h.brief(), h.Time.TimeOrNil(), h.Before.TimeOrNil(), h.After.TimeOrNil()})
}

// UnmarshalJSON reads the result of MarshalJSON. The time is optional.
func (h *Hole) UnmarshalJSON(data []byte) error {
	var j holeJSON
	if err := json.Unmarshal(data, &j); err != nil {
		return err
	}
	*h = Hole{Range: Range{First: j.FirstSeq, Next: j.LastSeq + 1}, Reason: j.Reason}
	if j.Time != nil {
		h.Time = StampOf(*j.Time)
	}
	return nil
}

// HoleList is a list of holes whose JSON has no times, for the result of an import or a repair.
type HoleList []Hole

// MarshalJSON writes an array, even for a nil list.
func (l HoleList) MarshalJSON() ([]byte, error) {
	holes := []briefJSON{}
	for _, h := range l {
		holes = append(holes, h.brief())
	}
	return json.Marshal(holes)
}
