package arbiter

import (
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file chooses the current take, which answers the requests for its session name.
// Of two takes, the senior one is that whose sender was seen first. A stored take, and the
// addresses that have sent it, are senior to all others.

// elect changes the current take if another one replaces it.
func (a *Arbiter) elect(s *session) {
	for _, t := range slices.Backward(s.takes) {
		if old := s.current; t != old && t.replaces(old) {
			s.current = t
			t.rec.SetCurrent(true)
			old.rec.SetCurrent(false)
			return
		}
	}
}

// replaces reports whether t becomes current in place of old.
func (t *Take) replaces(old *Take) bool {
	a := t.arbiter
	if t.lowest == 0 || slices.ContainsFunc(t.session.takes, t.yieldsTo) {
		return false
	}
	otherSenderContinues := t.since != old.since && a.recent(t.storedAt)
	left := old.followers() == 0 && t.followers() > 0 && (old.ended || a.now.Sub(old.active) > maxDelay)
	outlived := !a.recent(old.active) && t.active > old.active
	return otherSenderContinues || outlived || left && t.active >= old.active
}

// yieldsTo reports whether o is senior to t, and still receives messages. If both have
// received messages at the same time, t is no successor, so heartbeats are enough.
func (t *Take) yieldsTo(o *Take) bool {
	a := t.arbiter
	isAlive := a.recent(o.storedAt) || a.recent(o.active) && o.headStamp > t.firstStamp
	return o.since < t.since && isAlive
}

// seniorityOf returns the seniority of a new sender. A lower instant is senior.
func (s *session) seniorityOf(addr netip.Addr, now moldcast.Instant) moldcast.Instant {
	if slices.Contains(s.storedSenders, addr) {
		return 0
	}
	return now
}

// shareSeniority gives t and a sender that follows it the seniority of the older one.
func (t *Take) shareSeniority(snd *sender) {
	t.since = min(t.since, snd.since)
	snd.since = t.since
}
