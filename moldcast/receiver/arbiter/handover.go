package arbiter

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// A Handover has the open sessions of an Arbiter. While the feed is silent, nothing else shows them to its successor.
type Handover struct {
	sessions []*merge.Packet // Each only names a session and its date.
	isEnding bool
}

// Handover must be called before Close.
func (a *Arbiter) Handover() Handover {
	h := Handover{isEnding: a.Ending()}
	for _, s := range a.sessions {
		if t := s.router.Current; len(s.router.Takes) > 0 {
			p := &merge.Packet{Stamp: t.HeadStamp}
			p.Session = s.id.Session
			p.Unit = s.id.Unit
			h.sessions = append(h.sessions, p)
		}
	}
	return h
}

// Continue loads the sessions of a predecessor. They stay open while IsTrading is set.
// The Arbiter must be new, and accept the same sessions.
func (a *Arbiter) Continue(now moldcast.Instant, h Handover) {
	a.channel.Now = now
	a.channel.SawEnd = h.isEnding
	for _, p := range h.sessions {
		a.session(p).revived = p
	}
}
