package capfile

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// Some venues answer requests for lost packets on a multicast group of their own, and set a flag in those packets. Such a
// retransmission group in a capture file must not be mistaken for a line, which is a group with the live feed. This file tells
// the two apart by their packets:
//
//	flagged as resent or unavailable             a retransmission group, unless it has live packets too
//	heartbeat, or a reset of the numbers alone   either, because a retransmission group sends these without the flag
//	any other packet                             live, so the group is a line
//
// The first pass over the file collects the datagrams to each group in a Flow. For each session of a flow it keeps a sample, in
// f.best.sessions. A sample embeds packetKinds. It also summarizes the messages (hashes, runs and bounds), so that flows with the
// same messages can later be joined into one channel.

// packetKinds records which kinds of packets a flow has in one series of sequence numbers.
type packetKinds struct {
	isLive  bool // it has a packet that no retransmission group has
	resends bool // it has a packet that the venue has flagged as resent or unavailable
}

// noteKind records the kind of p, and reports whether the caller is to add p to the summary of the messages.
//
// The heartbeats and resets of a retransmission group concern only that group, and not the feed. In the summary they would spoil
// the comparison with the lines. So they are refused once a flagged packet has revealed the group, and that first flagged packet
// erases the earlier ones. A packet without a sequence number (First is 0) is always refused.
func (s *sample) noteKind(p *feed.Packet) bool {
	switch {
	case s.isLive: // The flow is already known to be a line.
	case p.Resent || p.Unavailable:
		if !s.resends { // So far, the summary can have only heartbeats and resets.
			clear(s.hashes)
			s.runs = nil
			s.bounds = moldcast.Range{}
		}
		s.resends = true
	case p.Kind == moldcast.Heartbeat || p.Reset && p.Msgs.Len() <= 1: // Both kinds of group send these.
		return p.First != 0 && !s.resends
	default:
		s.isLive = true
	}
	return p.First != 0
}

// IsLive reports whether f has more than heartbeats, a reset and flagged retransmissions. f must be a stream: a flow whose packet
// format was recognized.
func (f *Flow) IsLive() bool {
	for _, s := range f.best.sessions {
		if s.isLive {
			return true
		}
	}
	return false
}

// onlyResends reports whether a stream is a retransmission group.
func (f *Flow) onlyResends() bool {
	for _, s := range f.best.sessions {
		if s.resends {
			return !f.IsLive()
		}
	}
	return false
}
