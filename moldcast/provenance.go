package moldcast

import "net/netip"

// Provenance says who has sent a recording. It is zero for a known sender, and for a file.
type Provenance struct {
	// Sender has begun the recording, and was not a known sender then.
	Sender netip.Addr `json:"sender,omitzero"`

	// Substitute is the first substitute that has added a message or an End of Session.
	Substitute netip.Addr `json:"substitute,omitzero"`

	// Stranger means that the recording does not count as the venue's. It is never the
	// current or the latest one, and it never answers in place of another take.
	Stranger bool `json:"stranger,omitempty"`
}

// A LineSender is an address from which a channel records one of its lines.
type LineSender struct {
	Addr netip.Addr `json:"addr"`
	Line int        `json:"line"` // counted from 0

	// Since is when a substitute took over from the known senders. It is 0 for a known sender.
	Since Stamp `json:"since,omitempty"`

	// These describe a substitute.
	Weight int  `json:"weight,omitempty"` // the number of bits in the count of its messages
	Beside bool `json:"beside,omitempty"` // the venue is alive on another line, so it only fills gaps
}

// IsSubstitute reports whether s is not a known sender yet.
func (s LineSender) IsSubstitute() bool { return s.Since != 0 }

// CameAfter reports whether s is a substitute that took over after a time.
func (s LineSender) CameAfter(at Stamp) bool { return s.IsSubstitute() && s.Since > at }
