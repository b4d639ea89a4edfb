package capfile

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// This file finds the retransmission groups among the streams.

const (
	maxLag       = moldcast.Stamp(100 * time.Millisecond) // of a line behind another one
	maxIdleBeats = 64

	lineBeat = moldcast.Stamp(time.Second) // A running line is never silent for longer.
)

// habits are the signs of how a flow carries a sequence.
type habits struct {
	isLive   bool // it has a packet that no retransmission group has
	resends  bool // it has a packet that the venue has marked
	messages uint64
	from, to moldcast.Stamp // of the packets with a number

	// idleBeats holds the times of heartbeats without a number, thinned out evenly.
	idleBeats []moldcast.Stamp
	beatPause moldcast.Stamp
}

// note reports whether the numbers of p describe the sequence.
func (s *sample) note(marking feed.Resends, p *feed.Packet, at moldcast.Stamp) bool {
	switch {
	case marking == feed.ResendsUnmarked:
		s.noteUnmarked(p, at)
	case marking == feed.ResendsElsewhere, s.isLive:
	case p.Resent || p.Unavailable:
		if !s.resends { // The group's own reset is no message of the channel.
			clear(s.hashes)
			s.bounds = moldcast.Range{}
		}
		s.resends = true
	case p.Kind == moldcast.Heartbeat || p.IsOpening():
		return p.First != 0 && !s.resends
	default:
		s.isLive = true
	}
	return p.First != 0
}

func (h *habits) noteUnmarked(p *feed.Packet, at moldcast.Stamp) {
	if p.Kind == moldcast.Heartbeat && p.First == 0 {
		h.noteIdleBeat(at)
		return
	}
	h.isLive = h.isLive || p.Kind != moldcast.Data
	h.messages += uint64(p.Msgs.Len())
	if p.First != 0 {
		h.from = min(cmp.Or(h.from, at), at)
		h.to = max(h.to, at)
	}
}

func (h *habits) noteIdleBeat(at moldcast.Stamp) {
	n := len(h.idleBeats)
	if n > 0 && at-h.idleBeats[n-1] <= h.beatPause {
		return
	}
	if n == maxIdleBeats {
		for i := range n / 2 {
			h.idleBeats[i] = h.idleBeats[2*i]
		}
		h.idleBeats = h.idleBeats[:n/2]
		h.beatPause = (at - h.idleBeats[0]) / maxIdleBeats
	}
	h.idleBeats = append(h.idleBeats, at)
}

// idlesBetween reports whether h has a heartbeat without a number between two times.
func (h *habits) idlesBetween(from, to moldcast.Stamp) bool {
	return slices.ContainsFunc(h.idleBeats, func(at moldcast.Stamp) bool { return at > from+maxLag && at < to })
}

// isGapGroupOf reports whether s is the retransmission group of a line, although no packet is marked.
// A slow line, or that of another market, would have numbered heartbeats after its first message.
func (s *sample) isGapGroupOf(line *sample) bool {
	hasSign := s.idlesBetween(max(s.from, line.from), line.to)
	if !hasSign || line.idlesBetween(line.from, line.to) {
		return false
	}
	isPart := s.bounds.Next <= line.bounds.Next && s.from > line.from-lineBeat && sameDay(s.to, line.to)
	return s.messages == 0 || isPart && 2*s.messages < line.messages && s.relation(line) != Differing
}

// MayBeGroup reports whether a stream of a feed that marks retransmissions has no packet that only a line has.
func (f *Flow) MayBeGroup() bool {
	if f.best.marking != feed.ResendsMarked {
		return false
	}
	for _, s := range f.best.sessions {
		if s.isLive {
			return false
		}
	}
	return true
}

// onlyResends reports whether a stream is a retransmission group.
func (s *Survey) onlyResends(f *Flow) (found bool) {
	for id, ours := range f.best.sessions {
		isItsLine := func(o *Flow) bool {
			return o != f && o.Feed == f.Feed && o.best.sessions[id] != nil && ours.isGapGroupOf(o.best.sessions[id])
		}
		switch {
		case ours.isLive:
			return false
		case ours.resends, len(ours.idleBeats) > 0 && slices.ContainsFunc(s.order, isItsLine):
			found = true
		case ours.messages > 0: // No line has this unit.
			return false
		}
	}
	return found
}
