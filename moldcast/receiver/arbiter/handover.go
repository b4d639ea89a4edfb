package arbiter

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
)

// A Handover carries the open sessions of an Arbiter to its successor, when a reload replaces the Arbiter of a channel. A
// session is normally opened by its first packet. If the feed is silent during the reload, the successor would not know
// the session, and its recording would not show that the capture kept running.
//
// A session has one or more takes. A take is the recording of one run of the sender's sequence numbers, so a restart of the
// sender begins another. A line is one of the redundant copies of the feed (A and B).
type Handover struct {
	sessions []*handedSession
	isEnding bool // A session had announced its end, and all other takes were over; see Arbiter.Ending.
}

// A handedSession is one session of a Handover.
type handedSession struct {
	first merge.Packet  // stands in for the first packet, whose session name and time select the stored takes to load
	lines merge.LinesAt // which lines had reached the newest message; that tells a later failover from a restart
}

// Handover returns the open sessions for Continue. It must be called before Close.
func (a *Arbiter) Handover() Handover {
	h := Handover{isEnding: a.Ending()}
	for _, s := range a.sessions {
		if len(s.router.Takes) > 0 {
			t := s.router.Current
			r := &handedSession{first: merge.Packet{Stamp: t.HeadStamp}, lines: t.LinesAtHead()}
			r.first.Session = s.id.Session
			r.first.Unit = s.id.Unit
			h.sessions = append(h.sessions, r)
		}
	}
	return h
}

// Continue opens the sessions of a predecessor. They stay open during trading hours (IsTrading), even without a packet.
// The Arbiter must be new, and accept the same sessions.
func (a *Arbiter) Continue(now moldcast.Instant, h Handover) {
	a.channel.Now = now
	a.channel.SawEnd = h.isEnding
	for _, r := range h.sessions {
		// This creates the session as a first packet would. When its stored takes are loaded, they get r.lines.
		opened := a.session(&r.first)
		opened.handedOver = r
	}
}

// SplitAt returns when the newest take began, if a slower line is still in the take before it, and else 0. A reload should
// wait then. The successor loads only the newest take, so it would store the rest of the slow line as yet another take.
func (a *Arbiter) SplitAt() (at moldcast.Instant) {
	for _, s := range a.sessions {
		all := s.router.Takes
		if n := len(all); n > 1 && lacksLineOf(all[n-1], all[n-2]) {
			at = max(at, all[n-1].Began)
		}
	}
	return at
}

// lacksLineOf reports whether a line that has delivered the earlier take has no sender in t yet.
func lacksLineOf(t, earlier *merge.Take) bool {
	return slices.ContainsFunc(earlier.Senders(), func(snd *merge.Sender) bool { return len(t.SendersOn(snd.Line)) == 0 })
}
