package takes

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file chooses the current take of a session, and answers other questions about how its takes relate. A take is the
// recording of one run of a sender's numbers. Several may be open under one session name, after a restart or when a test
// sender uses the name. Only the current one answers requests for that name.
//
// After a restart, the new take must become current quickly. But a test sender must not displace the venue while the venue
// still sends. Seniority tells these apart: of two takes, the senior one is that whose sender was seen first. A stored
// take, and the addresses that have sent it, are senior to all others. Seniority is an instant, so lower is senior.
//
// A sender is one address on one of the feed's redundant lines. It follows a take while its packets continue that take.
// "Recent" means within three heartbeat intervals.
//
// The Router of a session has its open takes, oldest first, and its senders. It keeps a packet that fits no take in its
// sender's probation, until later packets show what it is. The rules below compare these times of a take:
//
//	Began                  when it was created or loaded
//	ActiveAt               when a sender last continued it, if only with a heartbeat
//	StoredAt               when a line last delivered a new message
//	FirstStamp, LastStamp  the wall-clock times of its first and its newest numbered packet
//	HeadStamp              the wall-clock time of its highest message

// Elect changes the current take if another one replaces it.
func (r *Router) Elect() {
	for _, t := range slices.Backward(r.Takes) {
		if old := r.Current; t != old && r.replaces(t, old) {
			r.Current = t
			t.SetCurrent(true)
			old.SetCurrent(false)
			return
		}
	}
}

// replaces reports whether t becomes current in place of old.
func (r *Router) replaces(t, old *merge.Take) bool {
	hasOnlyControls := !t.HasMessages() && !announcesLaterDay(t, old)
	if hasOnlyControls || slices.ContainsFunc(r.Takes, func(o *merge.Take) bool { return r.yieldsTo(t, o) }) {
		return false
	}
	// Any of three things suffices: t is from another sender and is receiving new messages, all senders have left old for
	// t, or old has fallen silent before t.
	otherSenderContinues := t.Seniority != old.Seniority && r.channel.Recent(t.StoredAt)
	// A capture that was suspended reads hours of packets at once, and only their stamps show how long old has been silent.
	silence := max(r.channel.Now.Sub(old.ActiveAt()), time.Duration(t.LastStamp-old.LastStamp))
	left := old.Followers() == 0 && t.Followers() > 0 && (old.Ended || silence > continuity.ReorderWindow)
	outlived := !r.channel.Recent(old.ActiveAt()) && t.ActiveAt() > old.ActiveAt()
	return otherSenderContinues || outlived || left && t.ActiveAt() >= old.ActiveAt()
}

// announcesLaterDay reports whether the heartbeats of t lie above old, after a silent night. Such a take becomes current
// even without messages, because a capture loads only the current take. After a reload, it would otherwise begin yet
// another take, and the hole of t would never be repaired.
func announcesLaterDay(t, old *merge.Take) bool {
	isLongAfter := time.Duration(t.FirstStamp-old.LastStamp) >= moldcast.ShortestNight
	return isLongAfter && t.HighWaterMark > old.HighWaterMark
}

// yieldsTo reports whether o is senior to t and still alive, so that t must not become current. Normally only new messages
// keep o alive. But if o has received messages after t began, t is not its successor, and heartbeats are enough.
func (r *Router) yieldsTo(t, o *merge.Take) bool {
	isAlive := r.channel.Recent(o.StoredAt) || r.channel.Recent(o.ActiveAt()) && o.HeadStamp > t.FirstStamp
	return o.Seniority < t.Seniority && isAlive
}

// isUnused reports whether t can be closed to make room: it is not current, and no sender follows it or waits for it.
func (r *Router) isUnused(t *merge.Take) bool {
	return !t.IsCurrent() && !slices.ContainsFunc(r.senders, func(snd *sender) bool {
		return t.FollowedBy(snd.Sender) || snd.probation != nil && snd.probation.target == t
	})
}

// Awaited reports whether t must stay open although it is silent. That is so if it
// waits for its first numbered packet, or if a sender still uses it in a raw feed. Such a feed is numbered
// by arrival, and closing t would lose the count.
func (r *Router) Awaited(t *merge.Take) bool {
	if r.channel.Feed.Counts == feed.CountsArrivals {
		return slices.ContainsFunc(r.senders, func(snd *sender) bool { return snd.Take() == t })
	}
	return !t.HasStarted() && t.UnnumberedAt != 0 && t == r.Takes[len(r.Takes)-1] // It is the newest take.
}

// Alone reports whether t is the only take that the answers to our requests could belong to. It must have received packets
// since it was loaded, and no packets may be waiting that look like a restart.
func (r *Router) Alone(t *merge.Take) bool {
	return !t.IsDormant() && len(r.Takes) == 1 && !slices.ContainsFunc(r.senders, (*sender).hasSuspectProbation)
}

// MayRestart reports whether a sender of t seems to have restarted: a suspect probation (packets that wait for a decision)
// goes back in t, or a newer take is being received.
func (r *Router) MayRestart(t *merge.Take) bool {
	return slices.ContainsFunc(r.senders, func(snd *sender) bool {
		newer := snd.Take() != nil && snd.Take().Began > t.Began && snd.Take().FollowedBy(snd.Sender)
		pr := snd.probation
		goesBack := snd.hasSuspectProbation() && pr.target == t && pr.goesBack()
		return newer || goesBack
	})
}

// AtVenue reports whether a venue's own server can be expected to hold t. Such a server serves only the newest take.
func (r *Router) AtVenue(t *merge.Take) bool {
	isNewer := func(o *merge.Take) bool { return o.Began > t.Began && o.HasStarted() }
	inUse := t.Followers() > 0 || t.IsCurrent() && !slices.ContainsFunc(r.Takes, isNewer)
	return t.HasMessages() && inUse && !r.MayRestart(t)
}

// Contradicts reports whether a line carries other messages than the lines that deliver the current take. That shows in one
// of two ways: its packets keep conflicting with stored ones, or they are recorded as another take at the same time.
func (r *Router) Contradicts(line int) bool {
	for _, snd := range r.senders {
		live := snd.Line == line && r.channel.Recent(snd.ActiveAt())
		if live && (snd.Conflicts() >= ConfirmPackets || r.runsBeside(snd.Take(), r.Current)) && usesOtherLine(r.Current, line) {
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
func (r *Router) runsBeside(t, o *merge.Take) bool {
	return t != o && min(t.ActiveAt(), o.ActiveAt()).Sub(max(t.Began, o.Began)) > r.channel.Heartbeat
}

// HasOtherSender reports whether another address on a line has sent a packet of this session.
func (r *Router) HasOtherSender(line int, addr netip.Addr) bool {
	return slices.ContainsFunc(r.senders, func(o *sender) bool { return o.Line == line && o.Addr != addr })
}
