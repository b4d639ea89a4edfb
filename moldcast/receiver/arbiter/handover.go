package arbiter

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// A Handover has the open sessions of an Arbiter. While the feed is silent, nothing else shows them to its successor.
type Handover struct {
	sessions []*handedSession
	isEnding bool
}

// A handedSession is one session of a Handover.
type handedSession struct {
	first merge.Packet // stands for the first packet, and only names the session and its date
	lines merge.LinesAt
}

// Handover must be called before Close.
func (a *Arbiter) Handover() Handover {
	h := Handover{isEnding: a.Ending()}
	for _, s := range a.sessions {
		if t := s.router.Current; len(s.router.Takes) > 0 {
			r := &handedSession{first: merge.Packet{Stamp: t.HeadStamp}, lines: t.LinesAtHead()}
			r.first.Session = s.id.Session
			r.first.Unit = s.id.Unit
			h.sessions = append(h.sessions, r)
		}
	}
	return h
}

// Continue loads the sessions of a predecessor. They stay open while IsTrading is set.
// The Arbiter must be new, and accept the same sessions.
func (a *Arbiter) Continue(now moldcast.Instant, h Handover) {
	a.channel.Now = now
	a.channel.SawEnd = h.isEnding
	for _, r := range h.sessions {
		a.session(&r.first).handedOver = r
	}
}

// SplitAt returns when the newest take has begun that a slower line has not reached, or 0.
// A successor loads only that take, so it would store the rest of that line as another one.
func (a *Arbiter) SplitAt() (at moldcast.Instant) {
	for _, s := range a.sessions {
		all := s.router.Takes
		if n := len(all); n > 1 && lacksLineOf(all[n-1], all[n-2]) {
			at = max(at, all[n-1].Began)
		}
	}
	return at
}

// lacksLineOf reports whether a line of an earlier take has not reached t.
func lacksLineOf(t, earlier *merge.Take) bool {
	return slices.ContainsFunc(earlier.Senders(), func(snd *merge.Sender) bool { return len(t.SendersOn(snd.Line)) == 0 })
}
