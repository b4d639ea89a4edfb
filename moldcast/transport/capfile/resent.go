package capfile

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file finds the retransmission groups of the venues that mark their resent packets.
// Any other stream is a line.

// marks say which kinds of packets a flow has in one sequence.
type marks struct {
	isLive  bool // it has a packet that no retransmission group has
	resends bool // it has a packet that the venue has marked
}

// note reports whether the numbers of p describe the sequence.
func (s *sample) note(p *feed.Packet) bool {
	switch {
	case s.isLive:
	case p.Resent || p.Unavailable:
		if !s.resends { // The group's own reset is no message of the channel.
			clear(s.hashes)
			s.runs = nil
			s.bounds = moldcast.Range{}
		}
		s.resends = true
	case p.Kind == moldcast.Heartbeat || p.Reset && p.Msgs.Len() <= 1: // A group does not mark these.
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
