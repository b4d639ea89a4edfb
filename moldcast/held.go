package moldcast

import "slices"

// Held describes what an archive holds of a take, which is the recording of one run of a sender's numbers. The archive
// passes it to a receiver that continues the take, as after a restart of the capture. The receiver then requests the
// holes, and tries to rule out the possible restarts of the sender.
type Held struct {
	// First is the first message, Next the first missing one, and HighWaterMark is one past
	// the highest that is known to exist. All three are 0 for a new session.
	First, Next, HighWaterMark Seq

	Holes           []Hole  // the ranges that are missing
	Discontinuities []Doubt // the possible restarts that are open
	HeadTime        Stamp   // the time of the highest message; without one, that of the latest packet, or 0
	Skew            Stamp   // that time minus the host's, within 10 ms, if a card or a switch took it
	Ended           bool    // An End of Session is stored.
	End             Seq     // one past the last message, when Ended
	Floor           Seq     // retention has deleted all messages below it; may be 0
}

// WidenedDiscontinuities returns a wider copy of each possible restart whose first or last message is damaged.
//
// A source of repairs rules a restart out by sending the same two messages as are stored at its ends. If that source has just
// replaced the damaged end, it would be compared with its own bytes, and prove nothing. So the copy reaches beyond the hole to
// the next stored message: with 20..31 in doubt and 18..20 damaged, it is 17..31.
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
