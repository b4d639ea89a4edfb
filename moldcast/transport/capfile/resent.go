package capfile

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// Some venues answer requests for lost packets on a multicast group of their own, and set a flag in those packets. A
// capture file may contain such a retransmission group. It must not pass for a line, which carries the live feed. This file
// tells the two apart by the kinds of packets that the Survey has seen. Any other stream is a line.
//
// A Survey is the first pass over the file. A Flow is the datagrams to one address, and it is a stream if they fit a known packet
// format. Flow.best is that format, and has one sample for each session. A sample embeds packetKinds. Its hashes, runs and bounds
// describe the messages seen so far, and later show which flows carry the same channel.

// packetKinds records which kinds of packets a flow has in one series of sequence numbers.
type packetKinds struct {
	isLive  bool // it has a packet that no retransmission group has
	resends bool // it has a packet that the venue has flagged as resent or unavailable
}

// noteKind records the kind of p. It reports whether the sequence numbers of p belong into s, the sample by which the flow
// is later matched to its channel. They do not if p has none (First is 0), or if it is a heartbeat or a reset of a
// retransmission group.
func (s *sample) noteKind(p *feed.Packet) bool {
	switch {
	case s.isLive: // The flow is already known to be a line.
	case p.Resent || p.Unavailable:
		if !s.resends { // Forget what was sampled so far: the group's own reset is no message of the channel.
			clear(s.hashes)
			s.runs = nil
			s.bounds = moldcast.Range{}
		}
		s.resends = true
	// A retransmission group sends heartbeats and a lone reset of the numbers without the flag, so these show nothing.
	case p.Kind == moldcast.Heartbeat || p.Reset && p.Msgs.Len() <= 1:
		return p.First != 0 && !s.resends
	default:
		s.isLive = true
	}
	return p.First != 0
}

// IsLive reports whether a stream has more than heartbeats, a reset and marked retransmissions.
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
