package moldcast

import (
	"encoding/json"
	"fmt"
	"time"
)

// A Doubt is something that a receiver has seen, and that the stored messages do not show.
// It is an unchecked join, or a loss of unknown size.
//
// An unchecked join is a place where nothing shows that both sides belong to one take. Its
// Range begins with a message of one side, and ends with a message of the other side.
//
// The Range of a loss has one message: the first one that was not known to exist.
type Doubt struct {
	Reason DoubtReason
	Range  Range
	Time   Stamp // when it was recorded, or 0
	State  DoubtState
}

// DoubtReason says what has caused a Doubt.
type DoubtReason string

// The reasons of an unchecked join.
const (
	Skipped  DoubtReason = "skipped"  // The numbers skip after a pause, in which the sender may have restarted.
	Late     DoubtReason = "late"     // Messages from a line or a file lie below the head, and came much later.
	Conflict DoubtReason = "conflict" // A sender has repeated numbers with other bytes.
	Source   DoubtReason = "source"   // A source of repairs could not be compared with a stored message.
	Several  DoubtReason = "several"  // Several joins were merged, or their record is damaged.

	// Unconfirmed means that the source doubts these messages itself, or that they came without a
	// comparison. Any of them may be wrong, so the two ends prove nothing.
	Unconfirmed DoubtReason = "unconfirmed"

	// Replaced means that a source has supplied all messages, so no other side is left.
	Replaced DoubtReason = "replaced"
)

// The reasons of a loss of unknown size.
const (
	Dropped   DoubtReason = "dropped"   // This host has dropped packets, and no later one has shown the head.
	Undecided DoubtReason = "undecided" // The capture was killed while packets waited for a decision.

	// Unexplained is only stored as accepted. It stands for files that differ from the inventory.
	Unexplained DoubtReason = "unexplained"
)

// IsJoin reports whether d is an unchecked join. An unknown reason counts as a loss.
func (d Doubt) IsJoin() bool {
	switch d.Reason {
	case Skipped, Late, Conflict, Source, Several, Unconfirmed, Replaced:
		return true
	}
	return false
}

// HasTwoSides reports whether d is a join that its first and its last message can prove.
func (d Doubt) HasTwoSides() bool {
	return d.Reason == Skipped || d.Reason == Late || d.Reason == Source
}

// IsOpenJoin reports whether d is an unchecked join that nobody has proved or accepted.
func (d Doubt) IsOpenJoin() bool { return d.State == Open && d.IsJoin() }

// IsOpenLoss reports whether d is a loss that nobody has explained or accepted.
func (d Doubt) IsOpenLoss() bool { return d.State == Open && !d.IsJoin() }

// DoubtState says whether a Doubt still counts.
type DoubtState string

// The states of a Doubt.
const (
	Open     DoubtState = ""
	Accepted DoubtState = "accepted" // A person has accepted it without a proof.
	Proved   DoubtState = "proved"   // A source has shown that nothing is wrong.

	// Provisional means that the doubt is open only if its writer stops without ending it.
	Provisional DoubtState = "provisional"
)

// String returns a text such as "20..31 (skipped)" or "after 2000 (dropped)".
func (d Doubt) String() string {
	switch {
	case d.IsJoin():
		return fmt.Sprintf("%d..%d (%s)", d.Range.First, d.Range.Next-1, d.Reason)
	case d.Reason == Unexplained:
		return "files that differ from the inventory"
	}
	return fmt.Sprintf("after %d (%s)", d.Range.First-1, d.Reason)
}

// Describe is String with the kind of the doubt.
func (d Doubt) Describe() string {
	switch {
	case d.IsJoin():
		return "unchecked join " + d.String()
	case d.Reason == Unexplained:
		return d.String()
	}
	return "loss of unknown size " + d.String()
}

// doubtJSON is how a Doubt is stored and printed. Both ends are inclusive.
type doubtJSON struct {
	FirstSeq Seq         `json:"first_seq"`
	LastSeq  Seq         `json:"last_seq"`
	Reason   DoubtReason `json:"reason"`
	Time     *time.Time  `json:"time"`
	State    DoubtState  `json:"state,omitempty"`
}

// MarshalJSON writes the inclusive ends, the reason, the time or null, and a state that is not open.
func (d Doubt) MarshalJSON() ([]byte, error) {
	return json.Marshal(doubtJSON{d.Range.First, d.Range.Next - 1, d.Reason, d.Time.TimeOrNil(), d.State})
}

// UnmarshalJSON reads the result of MarshalJSON.
func (d *Doubt) UnmarshalJSON(data []byte) error {
	var j doubtJSON
	if err := json.Unmarshal(data, &j); err != nil {
		return err
	}
	*d = Doubt{Reason: j.Reason, Range: Range{First: j.FirstSeq, Next: j.LastSeq + 1}, State: j.State}
	if d.State != Accepted && d.State != Proved && d.State != Provisional {
		d.State = Open // An unknown state must not end a doubt.
	}
	if j.Time != nil {
		d.Time = StampOf(*j.Time)
	}
	return nil
}
