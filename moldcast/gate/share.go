package gate

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// This file bounds what the strangers of a channel can store.

const (
	shareBytes     = 64 << 20 // a day, and also the most that can be saved up
	freeRecordings = 16       // see price
	flowsOfAddress = 8        // that are recorded at one time
	takesOfFlow    = 2
	skipsOfFlow    = 4096 // packets out of sequence; each may cost a hole
)

// A price is the number of packets that a flow needs to get something scarce. After the
// free ones it doubles with each use, and it halves every hour. So a flood gets little, and
// a real feed still gets its turn. A fixed rate would give everything to the flood.
type price struct {
	free      int
	paidUntil moldcast.Instant
}

func (p *price) packets(now moldcast.Instant) int {
	const maxDoublings = 24
	uses := int((p.paidUntil.Sub(now) + time.Hour - 1) / time.Hour)
	if uses < p.free {
		return 1
	}
	return arbiter.ConfirmPackets << min(uses-p.free, maxDoublings)
}

func (p *price) pay(now moldcast.Instant) { p.paidUntil = max(p.paidUntil, now).Add(time.Hour) }

// A share is what is left for all strangers together.
type share struct {
	recordings price
	bytes      int
	filled     moldcast.Instant
}

func newShare(now moldcast.Instant) share {
	return share{recordings: price{free: freeRecordings}, bytes: shareBytes, filled: now}
}

// earn adds a packet of the venue, so that a standby site with the same rate loses nothing.
func (s *share) earn(p *arbiter.Packet) { s.bytes = min(s.bytes+p.Cost(), shareBytes) }

func (s *share) refill(now moldcast.Instant) {
	if now.Sub(s.filled) >= day {
		s.bytes = shareBytes
		s.filled = now
	}
}

// An allotment is what one flow has used of the share.
type allotment struct {
	recorded     bool
	cut, noted   bool // nothing more is recorded; its takes know that
	takes, skips int
	next         moldcast.Seq
}

// record stores or refuses the oldest packet of a stranger. It returns false if that must wait.
func (g *Gate) record(f *flow, hurry bool) bool {
	p := f.waiting[0].Packet
	f.opposed = true
	g.noteStranger(f)
	if !f.recorded && !f.cut && !g.allot(f) {
		return false
	}
	cost := p.Cost()
	if f.cut || f.skips > skipsOfFlow || cost > g.share.bytes {
		g.refuse(f)
		return true
	}
	if !hurry && (!g.cfg.Room() || g.apart.IsLoading(f.sessionID())) {
		return false
	}
	if p.First != 0 {
		if p.First != f.next {
			f.skips++
		}
		f.next = p.Range().Next
	}
	g.share.bytes -= cost
	g.venue.Counters.StrangerPackets++
	g.flows.pop(f)
	g.apart.OfferFrom(moldcast.LineSender{Addr: f.addr, Line: f.line}, &p)
	return true
}

// allot decides whether a flow is recorded. It returns false if the flow is still too short.
func (g *Gate) allot(f *flow) (decided bool) {
	if m := g.member(f.addr, f.line); m != nil && g.mustYield(m, f.id) && f.hasMessages && !g.closing {
		g.expel(m, false) // It is no copy of the venue's line.
	}
	g.disown(f.id, f.addr)
	if g.isFlooder(f.addr) {
		f.cut = true
		return true
	}
	if f.packets < g.share.recordings.packets(g.now) || g.isStray(f) {
		return false
	}
	f.cut = g.recordedFlows(f) >= flowsOfAddress
	f.recorded = !f.cut
	switch {
	case f.recorded:
		g.share.recordings.pay(g.now)
	case !g.venue.Feed().Dated(): // A real site may have that many units, but not that many names.
		g.flooders[f.addr] = g.now
	}
	return true
}

// isStray reports whether a flow is only a few packets with numbers that the venue's take
// has already. They are not worth another take.
func (g *Gate) isStray(f *flow) bool {
	t := g.homeOf(f)
	if t == nil || f.packets >= arbiter.ConfirmPackets {
		return false
	}
	return !slices.ContainsFunc(f.waiting, func(p *heldPacket) bool {
		return p.Kind == moldcast.Unsequenced || p.Kind == moldcast.Data && t.MayLack(&p.Packet)
	})
}

// recordedFlows counts the recorded flows with the sender and the line of f.
func (g *Gate) recordedFlows(f *flow) (n int) {
	for _, o := range g.flows.list {
		if o.recorded && o.addr == f.addr && o.line == f.line {
			n++
		}
	}
	return n
}

// refuse drops the oldest packet of a flow, and all later ones. Its takes store that loss.
func (g *Gate) refuse(f *flow) {
	g.noteStranger(f)
	g.venue.Counters.WrongSession++
	g.flows.pop(f)
	f.cut = true
	f.opposed = true
	if !f.recorded || f.noted {
		return
	}
	for _, t := range g.apart.TakesOf(f.sessionID()) {
		t.NoteCut()
		f.noted = true
	}
}

func (g *Gate) strangerMayCreate(p *arbiter.Packet) bool {
	f := g.flows.byKey[keyOf(p)]
	if f == nil {
		return g.closing
	}
	f.takes++
	f.cut = f.cut || f.takes > takesOfFlow
	return f.takes <= takesOfFlow
}
