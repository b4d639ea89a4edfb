package arbiter

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// Ends are the ends of sessions that an Arbiter has seen. No packet would show them to its successor.
type Ends struct {
	sessions []*merge.Packet // Each only names a session and its date.
	areAll   bool
}

// Ends returns those of the open takes.
func (a *Arbiter) Ends() Ends {
	ends := Ends{areAll: a.Ending()}
	for _, s := range a.sessions {
		if t := s.router.Current; len(s.router.Takes) > 0 && t.End != 0 {
			p := &merge.Packet{Stamp: t.HeadStamp}
			p.Session = s.id.Session
			p.Unit = s.id.Unit
			ends.sessions = append(ends.sessions, p)
		}
	}
	return ends
}

// Continue loads the sessions that have ended for a predecessor. They stay open while IsTrading is set.
func (a *Arbiter) Continue(now moldcast.Instant, ends Ends) {
	a.channel.Now = now
	a.channel.SawEnd = ends.areAll
	for _, p := range ends.sessions {
		if s := a.session(p); s != nil {
			s.revived = p
		}
	}
}
