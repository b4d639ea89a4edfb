package takes

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file chooses the current take, and says how the takes of a session relate to each other.
// Of two takes, the senior one is that whose sender was seen first. A stored take, and the
// addresses that have sent it, are senior to all others.

// Elect changes the current take if another one replaces it.
func (s *Router) Elect() {
	for _, t := range slices.Backward(s.Takes) {
		if old := s.Current; t != old && s.replaces(t, old) {
			s.Current = t
			t.SetCurrent(true)
			old.SetCurrent(false)
			return
		}
	}
}

// replaces reports whether t becomes current in place of old.
func (s *Router) replaces(t, old *merge.Take) bool {
	hasOnlyControls := !t.HasMessages() && !announcesLaterDay(t, old)
	if hasOnlyControls || slices.ContainsFunc(s.Takes, func(o *merge.Take) bool { return s.yieldsTo(t, o) }) {
		return false
	}
	otherSenderContinues := t.Since != old.Since && s.channel.Recent(t.StoredAt)
	left := old.Followers() == 0 && t.Followers() > 0 && (old.Ended || s.channel.Now.Sub(old.ActiveAt()) > continuity.ReorderWindow)
	outlived := !s.channel.Recent(old.ActiveAt()) && t.ActiveAt() > old.ActiveAt()
	return otherSenderContinues || outlived || left && t.ActiveAt() >= old.ActiveAt()
}

// announcesLaterDay reports whether the heartbeats of t lie above old, after 12 silent hours. A capture loads only the current take.
// After a reload it would otherwise begin yet another one, and the hole of t would stay for good.
func announcesLaterDay(t, old *merge.Take) bool {
	isLongAfter := time.Duration(t.FirstStamp-old.LastStamp) >= continuity.NewDay
	return isLongAfter && t.HighWaterMark > old.HighWaterMark
}

// yieldsTo reports whether o is senior to t, and still receives messages. If both have
// received messages at the same time, t is no successor, so heartbeats are enough.
func (s *Router) yieldsTo(t, o *merge.Take) bool {
	isAlive := s.channel.Recent(o.StoredAt) || s.channel.Recent(o.ActiveAt()) && o.HeadStamp > t.FirstStamp
	return o.Since < t.Since && isAlive
}

func (s *Router) isUnused(t *merge.Take) bool {
	return !t.IsCurrent() && !slices.ContainsFunc(s.senders, func(snd *sender) bool {
		return t.FollowedBy(snd.Sender) || snd.probation != nil && snd.probation.target == t
	})
}

// Awaited reports whether t must stay open although it is silent. That is so if it
// waits for its first numbered packet, or if it holds the count of a raw feed.
func (s *Router) Awaited(t *merge.Take) bool {
	if s.channel.Feed.Counts == feed.CountsArrivals {
		return slices.ContainsFunc(s.senders, func(snd *sender) bool { return snd.Take() == t })
	}
	return !t.HasStarted() && t.UnnumberedAt != 0 && t == s.Takes[len(s.Takes)-1]
}

// Alone reports whether t is the only take that answers could belong to.
func (s *Router) Alone(t *merge.Take) bool {
	return !t.IsDormant() && len(s.Takes) == 1 && !slices.ContainsFunc(s.senders, doubted)
}

// MayRestart reports whether a sender of t seems to have restarted: a doubted probation
// has gone back in t, or a newer take is being received.
func (s *Router) MayRestart(t *merge.Take) bool {
	return slices.ContainsFunc(s.senders, func(snd *sender) bool {
		newer := snd.Take() != nil && snd.Take().Began > t.Began && snd.Take().FollowedBy(snd.Sender)
		return newer || doubted(snd) && snd.probation.target == t && s.channel.GoesBack(snd.probation.First, snd.probation.from)
	})
}

// AtVenue reports whether t is what a venue's server holds. It serves only its newest take.
func (s *Router) AtVenue(t *merge.Take) bool {
	isNewer := func(o *merge.Take) bool { return o.Began > t.Began && o.HasStarted() }
	inUse := t.Followers() > 0 || t.IsCurrent() && !slices.ContainsFunc(s.Takes, isNewer)
	return t.HasMessages() && inUse && !s.MayRestart(t)
}

// Contradicts reports whether a line carries other messages than a line that the current
// take uses. Its packets then keep conflicting, or are recorded as another take.
func (s *Router) Contradicts(line int) bool {
	for _, snd := range s.senders {
		live := snd.Line == line && s.channel.Recent(snd.ActiveAt())
		if live && (snd.Conflicts() >= ConfirmPackets || s.runsBeside(snd.Take(), s.Current)) && usesOtherLine(s.Current, line) {
			return true
		}
	}
	return false
}

// usesOtherLine reports whether a sender on any other line has continued t recently.
func usesOtherLine(t *merge.Take, line int) bool {
	return slices.ContainsFunc(t.Senders(), func(o *merge.Sender) bool { return o.Line != line && t.FollowedBy(o) })
}

// runsBeside reports whether t and another take were both received for longer than a heartbeat interval.
func (s *Router) runsBeside(t, o *merge.Take) bool {
	return t != o && min(t.ActiveAt(), o.ActiveAt()).Sub(max(t.Began, o.Began)) > s.channel.Heartbeat
}

// HasOtherSender reports whether another address on a line has sent a packet of this session.
func (s *Router) HasOtherSender(line int, addr netip.Addr) bool {
	return slices.ContainsFunc(s.senders, func(o *sender) bool { return o.Line == line && o.Addr != addr })
}
