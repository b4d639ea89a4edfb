package arbiter

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
)

// This file has the rules for a venue's own server, which is a batch server of package gap.
// It needs no check, because each request includes a stored message. Its answers may come
// on a group that other customers share, and to which anybody can send.

const (
	maxAnswerers = 8  // addresses of one source
	maxFills     = 32 // ranges that are watched for a second, different answer

	minComparePause, maxComparePause = 300 * time.Millisecond, 10 * time.Second

	// maxClientPause keeps a client from spending the quota on messages that nobody has.
	maxClientPause = 10 * time.Minute
)

// Receipt tells a source what to do after Deliver.
type Receipt uint8

// The values of Receipt.
const (
	Stop     Receipt = iota // No more messages of this request are wanted now.
	Continue                // The answers are handled.
	Repeat                  // The disk is being read. The source delivers the same answers again soon.
)

// Deliver is Repair for the answers of one source. A batch server passes either
// what one address has sent for one request, or only packets that it has not requested.
func (a *Arbiter) Deliver(now moldcast.Instant, answers []Answer) Receipt {
	a.now = now
	for i := range answers {
		switch p := &answers[i]; {
		case !a.cfg.Gap.Sources[p.Source].IsBatch():
			if !a.Repair(now, p) {
				return Stop
			}
		case p.take != nil:
			return p.take.repairBatch(answers)
		default:
			a.repairShared(p)
		}
	}
	return Continue
}

// atVenue reports whether t is what a venue's server holds. It serves only its newest take.
func (t *Take) atVenue() bool {
	s := t.session
	isNewer := func(o *Take) bool { return o.began > t.began && o.first != 0 }
	inUse := t.Current() || t.followers() > 0
	return t.lowest != 0 && inUse && !t.mayRestart() && (t.followers() > 0 || !slices.ContainsFunc(s.takes, isNewer))
}

// repairBatch handles the answer to a request of t. All of it is compared before anything is stored.
func (t *Take) repairBatch(answers []Answer) Receipt {
	if t.closed {
		return Stop
	}
	a, c := t.arbiter, &t.checks[answers[0].Source]
	match := Unknown
	for i := range answers {
		match = max(match, t.compare(&answers[i].Packet))
	}
	if match == Pending {
		return Repeat
	}
	c.noteAnswerer(a.now, answers[0].Sender.Addr(), match)
	for i := range answers {
		a.takeOf(t.session, &answers[i]) // This passes it to the probes and proofs.
		t.repairFromVenue(&answers[i])
	}
	return Continue
}

// repairShared handles an answer to another customer, or one that came late.
func (a *Arbiter) repairShared(p *Answer) {
	s := a.find(p.ID())
	if s == nil || s.current == nil {
		a.Counters.WrongSession++
		return
	}
	t, from := s.current, p.Sender.Addr()
	p.First = t.number(p.First)
	// A stranger can copy a message from a line. So this proves nothing about a new address.
	if c := &t.checks[p.Source]; slices.Contains(c.answerers, from) || s.isFollowedBy(from) {
		c.noteAnswerer(a.now, from, MatchOf(t.rec.CompareRecent(p.First, p.Msgs)))
	}
	t.repairFromVenue(p)
}

// noteAnswerer notes how the messages from an address compare with the stored ones.
func (c *check) noteAnswerer(now moldcast.Instant, from netip.Addr, match Match) {
	if match == Unknown {
		return
	}
	c.answerers = slices.DeleteFunc(c.answerers, func(o netip.Addr) bool { return o == from })
	if match == Same {
		c.answerers = appendBounded(c.answerers, from, maxAnswerers)
		c.match = Same
		c.equalAt = now
	}
}

// repairFromVenue stores the missing messages of p, if its address has repeated a stored one.
func (t *Take) repairFromVenue(p *Answer) {
	a, c := t.arbiter, &t.checks[p.Source]
	a.Counters.Packets++
	if !t.atVenue() {
		return
	}
	if _, different := t.rec.CompareRecent(p.First, p.Msgs); different > 0 {
		a.Counters.Conflicts += uint64(different)
		t.disputeFills(p)
		return
	}
	if !slices.Contains(c.answerers, p.Sender.Addr()) || !t.upToDate(c.equalAt) {
		return
	}
	if p.First < t.first && t.wanted.Contains(p.First) {
		t.forClients = ration{}
	}
	if t.repair(p) > 0 {
		t.fills = appendBounded(t.fills, p.Range(), maxFills)
	}
}

// disputeFills reports a conflict if p contradicts an answer that was just stored. One of
// the two is forged, and the first one need not be the venue's.
func (t *Take) disputeFills(p *Answer) {
	for _, filled := range t.fills {
		if both := filled.Intersect(p.Range()); !both.Empty() {
			t.noteUnchecked(moldcast.Conflict, both)
		}
	}
}

// appendBounded appends v, and drops the oldest element of a full list.
func appendBounded[T any](list []T, v T, most int) []T {
	if len(list) == most {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, v)
}

// A ration limits the rounds of one probe or proof at batch servers.
type ration struct {
	rounds int
	due    moldcast.Instant
}

// allows reports whether a source takes part in the round that begins now, and counts that.
func (r *ration) allows(now moldcast.Instant, source gap.Limits) bool {
	if !source.IsBatch() {
		return true
	}
	hasRounds := source.Quota == nil || r.rounds < gap.MaxTries
	if !hasRounds || now < r.due || source.Access(false) != gap.Granted {
		return false
	}
	r.due = now.Add(gap.Backoff(minComparePause, maxComparePause, r.rounds))
	r.rounds++
	return true
}

// requestBelow passes on the request of a client for messages below the beginning of t.
func (t *Take) requestBelow(source int, r moldcast.Range) {
	limits := t.arbiter.cfg.Gap.Sources[source]
	now, asked := t.arbiter.now, &t.forClients
	if now < asked.due || !t.atVenue() || limits.Access(true) != gap.Granted {
		return
	}
	asked.due = now.Add(gap.Backoff(minComparePause, maxClientPause, asked.rounds))
	asked.rounds++
	r.Next = r.First + moldcast.Seq(min(r.Len(), limits.MaxMessages))
	stored := moldcast.Range{First: t.head - 1, Next: t.head}
	t.request(Request{Range: stored, Source: source, Check: true, Spare: true}, nil)
	t.request(Request{Range: r, Source: source, Check: true, Spare: true}, nil)
}
