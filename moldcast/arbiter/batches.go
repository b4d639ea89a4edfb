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
	maxFills     = 32 // answers that are watched for a second, different one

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
			a.offerShared(p)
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

// answerers is what a take knows about the addresses that send the answers of one source.
type answerers struct {
	equal       []netip.Addr // each has repeated a stored message in an answer to us
	lineDiffers bool         // the sender of a line has sent other bytes
}

// repairBatch handles the answer to a request of t. All of it is compared before anything is stored.
func (t *Take) repairBatch(answers []Answer) Receipt {
	if t.closed {
		return Stop
	}
	a, first := t.arbiter, &answers[0]
	match := Unknown
	for i := range answers {
		match = max(match, t.compare(&answers[i].Packet))
	}
	if match == Pending {
		return Repeat
	}
	a.Counters.Packets += uint64(len(answers))
	t.noteAnswerer(first, match)
	switch {
	case first.asks: // Only such an answer declares all joins of the server.
		a.takeOf(t.session, first)
	case !t.atVenue():
	case match == Different:
		for i := range answers {
			t.noteDispute(&answers[i].Packet)
		}
	case match == Same:
		t.storeBatch(answers)
	default:
		t.extendForClient(first)
		for i := range answers {
			t.keepInReserve(&answers[i])
		}
	}
	return Continue
}

// noteAnswerer notes how the answer that begins with p compares with the stored messages.
func (t *Take) noteAnswerer(p *Answer, match Match) {
	known, from := &t.checks[p.Source].answerers, p.Sender.Addr()
	if match == Different {
		t.distrustAnswerer(p.Source, from)
	}
	if match == Same && !slices.Contains(known.equal, from) {
		known.equal = appendBounded(known.equal, from, maxAnswerers)
	}
}

// distrustAnswerer notes that an address has sent other bytes than t holds.
func (t *Take) distrustAnswerer(source int, from netip.Addr) {
	known := &t.checks[source].answerers
	isLine := t.session.isFollowedBy(from)
	if isLine || slices.Contains(known.equal, from) {
		known.equal = slices.DeleteFunc(known.equal, func(o netip.Addr) bool { return o == from })
		known.lineDiffers = known.lineDiffers || isLine
		t.discardReserve(from)
	}
}

// storeBatch stores the missing messages of an answer that has passed its comparison.
func (t *Take) storeBatch(answers []Answer) {
	var all, holes moldcast.Range
	for i := range answers {
		all = all.Span(answers[i].Range())
		if q := t.firstNew(&answers[i].Packet); q != 0 {
			holes = holes.Span(t.gaps.HoleAround(only(q)))
		}
	}
	// The answers for the rest of a hole are compared with this one.
	restsOnDoubt, isDoubted := t.hasUnprovable(all)
	isMarked := !answers[0].Unchecked.Empty()
	if !holes.Empty() && (isMarked || restsOnDoubt) && !isDoubted {
		t.noteUnchecked(moldcast.Unconfirmed, all.Span(holes))
	}
	var filled moldcast.Range
	for i := range answers {
		if p := &answers[i]; t.repair(p) > 0 {
			filled = filled.Span(p.Range())
		}
	}
	if !filled.Empty() {
		t.fills = appendBounded(t.fills, filled, maxFills)
	}
}

// noteDispute reports whether p differs from the newest messages. It records a conflict if those
// came from an answer. One of the two is forged, and the first one need not be the venue's.
func (t *Take) noteDispute(p *Packet) bool {
	_, different := t.rec.CompareRecent(p.First, p.Msgs)
	if different == 0 {
		return false
	}
	t.arbiter.Counters.Conflicts += uint64(different)
	for _, filled := range t.fills {
		if both := filled.Intersect(p.Range()); !both.Empty() {
			t.noteUnchecked(moldcast.Conflict, both)
		}
	}
	return true
}

// appendBounded appends v, and drops the oldest element of a full list.
func appendBounded[T any](list []T, v T, most int) []T {
	if len(list) == most {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, v)
}

// requestBelow passes on the request of a client for messages below the beginning of t.
// They have no stored neighbour, so a check precedes them. See extendForClient for the answer.
func (t *Take) requestBelow(source int, r moldcast.Range) {
	limits := t.arbiter.cfg.Gap.Sources[source]
	now, asked := t.arbiter.now, &t.forClients
	if !asked.IsDue(now) || !t.atVenue() || limits.Access(true) != gap.Granted {
		return
	}
	asked.Count(now, source, maxClientPause)
	r.Next = r.First + moldcast.Seq(min(r.Len(), limits.MaxMessages))
	stored := moldcast.Range{First: t.head - 1, Next: t.head}
	t.request(Request{Range: stored, Source: source, Check: true, Spare: true}, nil)
	t.request(Request{Range: r, Source: source, Check: true, Spare: true}, nil)
}

// extendForClient lets t begin at the answer to requestBelow. That answer shows only that the
// server has such old messages. They become a gap, whose requests include a stored neighbour.
func (t *Take) extendForClient(p *Answer) {
	isCompared := slices.Contains(t.checks[p.Source].answerers.equal, p.Sender.Addr())
	if p.check && isCompared && p.First < t.first && t.wanted.Contains(p.First) {
		t.forClients = gap.Ration{}
		t.extendDown(p.First, p.First, t.firstStamp)
	}
}

// isFollowedBy reports whether a take of s has received packets of an address.
func (s *session) isFollowedBy(addr netip.Addr) bool {
	return slices.ContainsFunc(s.senders, func(snd *sender) bool {
		return snd.addr == addr && (snd.take != nil || snd.last.take != nil)
	})
}
