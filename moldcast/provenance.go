package moldcast

import "net/netip"

// FixtureSender marks a fixture, which is a feed that moldtape has cut down to some symbols and numbered anew. It is the sender
// in an exported fixture, and so among the senders of each recording that is made from one. The address is reserved for
// documentation (RFC 5737), so no venue has it.
var FixtureSender = netip.MustParseAddr("192.0.2.124")

// IsHost reports whether an address can be that of a single sender.
func IsHost(a netip.Addr) bool {
	return a.IsGlobalUnicast() || a.IsLoopback() || a.IsLinkLocalUnicast()
}

// Provenance says why a recording may not count as the venue's. It is stored with the recording, and is zero for an
// ordinary one. Only version 1.0 wrote Sender, Substitute and UnknownSender; they are still read, because its archives stay
// valid.
type Provenance struct {
	// Sender is the address that began the recording, if that was not a known sender of the venue then.
	Sender netip.Addr `json:"sender,omitzero"`

	// Substitute is the first unknown address that added a message or an End of Session in place of the venue's.
	Substitute netip.Addr `json:"substitute,omitzero"`

	// UnknownSender means that the recording came from an address that was not known to be the venue's.
	// Such a recording is never the current or the latest one, and no server answers from it.
	UnknownSender bool `json:"stranger,omitempty"`

	// Deleted means that a user has deleted the whole recording, such as a wrong import.
	Deleted bool `json:"deleted,omitempty"`

	// Redundant means that the recording mixes or repeats several runs of the sender (takes), and is no longer needed:
	// a repair has stored each of these takes on its own, and together they hold all its messages.
	Redundant bool `json:"redundant,omitempty"`
}

// IsVoid reports whether the recording is ignored when the completeness of a day is judged. Nothing continues or serves it.
func (p Provenance) IsVoid() bool { return p.UnknownSender || p.Deleted || p.Redundant }

// A StaleSender is an address that no longer sends the feed's messages, as after a failover, but keeps sending a heartbeat or
// an End of Session.
type StaleSender struct {
	Addr netip.Addr `json:"addr"`
	Next Seq        `json:"next"` // the number of that packet
}

// A SeqRegression says that an address has sent a heartbeat or an End of Session with a lower number than is stored.
// That sender may be a standby that lacks them, and uses their numbers again.
type SeqRegression struct {
	Addr netip.Addr `json:"addr"`
	Line uint8      `json:"line"` // 0 is line A; a slow line must not put the other lines in doubt
	Head Seq        `json:"head"` // one past the highest stored message at that time
}
