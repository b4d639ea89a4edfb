package moldcast

import (
	"encoding/json"
	"fmt"
	"time"
)

// A Doubt is a reason not to call a recording complete, although no sequence number may be missing. The receiver has seen
// something that the stored messages do not show, so the archive remembers it until a source of repairs, such as a
// request server or another node, proves it harmless, or until a person accepts it. There are three kinds.
//
// A possible restart, which the code calls a discontinuity, is a place where the sender may have begun its numbers again.
// The messages on its two sides would then be from different runs of the sender, or takes. Its Range begins with a message
// of one side, and ends with a message of the other.
//
// A loss of unknown size means that packets were lost whose numbers nobody has seen. Its Range has one message: the first
// one that was not known to exist.
//
// Strays are received messages that fit no take. They may be the only sign of another take. The Range of that doubt is like
// that of a loss, at the time of the last stray.
type Doubt struct {
	Reason DoubtReason
	Range  Range
	Time   Stamp // when it was recorded, or 0
	State  DoubtState
}

// DoubtReason says what has caused a Doubt.
type DoubtReason string

// The reasons of a possible restart.
const (
	Skipped     DoubtReason = "skipped"     // The numbers skip after a pause, in which the sender may have restarted.
	Late        DoubtReason = "late"        // Messages have filled a hole much too late.
	Conflict    DoubtReason = "conflict"    // A sender has repeated numbers with other bytes.
	Source      DoubtReason = "source"      // A supplier could not be compared with a stored message.
	Several     DoubtReason = "several"     // Several possible restarts were merged, or their record is damaged.
	Unconfirmed DoubtReason = "unconfirmed" // The supplier doubts these messages itself, or they came without a comparison.
	Replaced    DoubtReason = "replaced"    // A supplier has replaced all messages, so nothing could be compared.
)

// The reasons of a loss of unknown size.
const (
	Dropped     DoubtReason = "dropped"     // This host has dropped packets, and no later one has shown their numbers.
	Undecided   DoubtReason = "undecided"   // The capture was killed while packets waited for a decision.
	Unexplained DoubtReason = "unexplained" // A person has accepted files that differ from the audit log.
)

// The reasons that concern strays.
const (
	Strays     DoubtReason = "strays"      // The recording has strays. The doubt ends when takes hold the same bytes.
	StraysLost DoubtReason = "strays_lost" // Strays were not kept, or only a supplier has them. That is a loss of unknown size.
)

// ConcernsStrays reports whether d has one of those reasons. No later packet of the take says anything about it.
func (d Doubt) ConcernsStrays() bool { return d.Reason == Strays || d.Reason == StraysLost }

// IsDiscontinuity reports whether d is a possible restart. An unknown reason counts as a loss.
func (d Doubt) IsDiscontinuity() bool {
	switch d.Reason {
	case Skipped, Late, Conflict, Source, Several, Unconfirmed, Replaced:
		return true
	}
	return false
}

// HasTwoSides reports whether d is a discontinuity that a source can rule out by holding its first and its last message.
// With the other reasons, any message in between may be wrong, so the two ends prove nothing.
func (d Doubt) HasTwoSides() bool {
	return d.Reason == Skipped || d.Reason == Late || d.Reason == Source
}

// MayBeConflict reports whether two senders may have been mixed. The doubts that were merged into Several may include a conflict.
func (d Doubt) MayBeConflict() bool { return d.Reason == Conflict || d.Reason == Several }

// IsOpenDiscontinuity reports whether d is a possible restart that nobody has ruled out or accepted.
func (d Doubt) IsOpenDiscontinuity() bool { return d.State == Open && d.IsDiscontinuity() }

// IsOpenLoss reports whether d is a loss that nobody has explained or accepted.
func (d Doubt) IsOpenLoss() bool {
	return d.State == Open && !d.IsDiscontinuity() && d.Reason != Strays
}

// IsOpenLossAtHead reports whether d is an open loss of the packets after the last known message. A later packet shows its size.
func (d Doubt) IsOpenLossAtHead() bool { return d.IsOpenLoss() && !d.ConcernsStrays() }

// DoubtState says whether a Doubt still counts.
type DoubtState string

// The states of a Doubt.
const (
	Open        DoubtState = ""            // The recording is not called complete.
	Accepted    DoubtState = "accepted"    // A person has accepted it without a proof.
	Proved      DoubtState = "proved"      // A supplier has shown that nothing is wrong.
	Provisional DoubtState = "provisional" // It counts only if the capture that has stored it stops without ending it.
)

// String returns a text such as "20..31 (skipped)" or "after 2000 (dropped)".
func (d Doubt) String() string {
	switch {
	case d.IsDiscontinuity():
		return fmt.Sprintf("%d..%d (%s)", d.Range.First, d.Range.Next-1, d.Reason)
	case d.Reason == Unexplained:
		return "files that differ from the inventory"
	}
	return fmt.Sprintf("after %d (%s)", d.Range.First-1, d.Reason)
}

// Describe is String with the kind of the doubt.
func (d Doubt) Describe() string {
	switch {
	case d.IsDiscontinuity():
		return "possible restart " + d.String()
	case d.Reason == Unexplained:
		return d.String()
	case d.Reason == Strays:
		return fmt.Sprintf("strays that no take holds; the last one arrived when the recording had reached message %d", d.Range.First-1)
	}
	return "loss of unknown size " + d.String()
}

// ExplainDiscontinuity describes a possible restart in a sentence.
func (d Doubt) ExplainDiscontinuity() string {
	return fmt.Sprintf("the sender may have restarted between messages %d and %d", d.Range.First, d.Range.Next-1)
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
