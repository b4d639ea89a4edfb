package venues

import (
	"bytes"
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/feed"
)

const (
	// reorderWait is how long the rest of an answer may take after its last message.
	reorderWait = 50 * time.Millisecond

	// An answer is collected up to these sizes. Further packets count as not requested.
	maxAnswerPackets = 4096
	maxAnswerBytes   = 8 << 20
	maxReplies       = 16
)

// An exchange collects the answer to one request.
type exchange struct {
	request  arbiter.Request
	lane     int // Only packets with this Line count.
	laps     []lap
	progress chan struct{}

	// The mutex of pending guards these.
	replies        []*reply
	packets, bytes int
}

// A reply is what one address has sent for a request. Anybody can send to a group. So replies
// are never mixed, and a stored message in one of them says nothing about the others.
type reply struct {
	from    netip.Addr
	began   time.Time
	missing moldcast.Set
	answers []arbiter.Answer

	unchecked bool // A packet had the mark of package recovery.
}

// best returns the earliest of the most complete replies, or nil.
func (e *exchange) best() *reply {
	if len(e.replies) == 0 {
		return nil
	}
	return slices.MinFunc(e.replies, func(a, b *reply) int { return cmp.Compare(a.missing.Count(), b.missing.Count()) })
}

// contradicts reports whether a message has arrived in two versions.
func (e *exchange) contradicts() bool {
	seen := make([][]byte, e.request.Len())
	for _, r := range e.replies {
		for _, p := range r.answers {
			for i := p.First - e.request.First; p.Msgs.Len() > 0; i++ {
				message := p.Msgs.Next()
				if seen[i] != nil && !bytes.Equal(seen[i], message) {
					return true
				}
				seen[i] = message
			}
		}
	}
	return false
}

func (e *exchange) isFull() bool {
	return e.packets >= maxAnswerPackets || e.bytes >= maxAnswerBytes || len(e.replies) > maxReplies
}

// A lap is a part of a request with the numbers that it has on the wire.
type lap struct {
	wire   moldcast.Range
	offset moldcast.Seq // is added to get the numbers of the recording
}

// lapsOf divides a range at the roll-over. NYSE and CME cannot name a range that crosses it.
func lapsOf(r moldcast.Range, rollsOver bool) (laps []lap) {
	if !rollsOver {
		return []lap{{wire: r}}
	}
	for !r.Empty() {
		offset := r.First - feed.OnWire(r.First)
		wire := moldcast.Range{First: r.First - offset, Next: min(r.Next-offset, feed.Lap+1)}
		laps = append(laps, lap{wire, offset})
		r.First = wire.Next + offset
	}
	return laps
}

// find returns the part of the request that numbers on the wire cover, and the offset of those numbers.
func (e *exchange) find(wire moldcast.Range) (covered moldcast.Range, offset moldcast.Seq) {
	// A packet that crosses the roll-over has the offset of the lap before.
	first := e.laps[0].offset
	for _, offset := range [...]moldcast.Seq{first, e.laps[len(e.laps)-1].offset, first - min(first, feed.Lap)} {
		covered = e.request.Intersect(moldcast.Range{First: wire.First + offset, Next: wire.Next + offset})
		if !covered.Empty() {
			return covered, offset
		}
	}
	return moldcast.Range{}, 0
}

// cover notes that a range is no longer awaited from an address.
func (e *exchange) cover(from netip.Addr, covered moldcast.Range) *reply {
	i := slices.IndexFunc(e.replies, func(r *reply) bool { return r.from == from })
	if i < 0 {
		i = len(e.replies)
		e.replies = append(e.replies, &reply{from: from, began: time.Now()})
		e.replies[i].missing.Add(e.request.Range)
	}
	r := e.replies[i]
	before := r.missing.Count()
	r.missing.Remove(covered)
	if r.missing.Count() < before && len(e.progress) == 0 {
		e.progress <- struct{}{}
	}
	e.packets++
	return r
}

// add copies the requested messages of p, and returns their number.
func (e *exchange) add(p *arbiter.Answer, isMarked bool) uint64 {
	isOwn := p.Unit == e.request.Unit && (p.Session == e.request.Session || p.Session == moldcast.Session{})
	covered, offset := e.find(p.Range())
	if !isOwn || p.Line != e.lane || e.isFull() || covered.Empty() {
		return 0
	}
	rest := p.AsRepair()
	rest.Cut(int(covered.First - offset - p.First))
	piece := rest.Cut(int(covered.Len()))
	answer := e.request.Answer()
	answer.First = covered.First
	answer.Msgs = piece.Msgs.Clone()
	answer.Header = piece.Header
	answer.Sender = p.Sender
	answer.Stamp = p.Stamp
	r := e.cover(p.Sender.Addr(), covered)
	r.answers = append(r.answers, answer)
	r.unchecked = r.unchecked || isMarked
	e.bytes += len(piece.Msgs.Framed())
	return covered.Len()
}

// pending holds the exchanges of a source, at most one for each of its workers.
type pending struct {
	mu        sync.Mutex
	exchanges []*exchange
}

func (p *pending) begin(req arbiter.Request, lane int, rollsOver bool) *exchange {
	e := &exchange{request: req, lane: lane, laps: lapsOf(req.Range, rollsOver), progress: make(chan struct{}, 1)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exchanges = append(p.exchanges, e)
	return e
}

// end gives all fields of e to the caller.
func (p *pending) end(e *exchange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exchanges = slices.DeleteFunc(p.exchanges, func(o *exchange) bool { return o == e })
}

// collect passes a packet to the exchanges. It reports whether one of them has requested all of it.
func (p *pending) collect(packet *arbiter.Answer, isMarked bool) (whole bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.exchanges {
		if e.add(packet, isMarked) == packet.Range().Len() {
			whole = true
		}
	}
	return whole
}

// lack notes that the server will not send some numbers.
func (p *pending) lack(from netip.Addr, wire moldcast.Range) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.exchanges {
		if covered, _ := e.find(wire); !covered.Empty() && !e.isFull() {
			e.cover(from, covered)
		}
	}
}

// await returns when the answer is complete, or has made no progress for the time quiet.
func (p *pending) await(ctx context.Context, e *exchange, quiet time.Duration) {
	for {
		p.mu.Lock()
		missing := e.request.Range
		if r := e.best(); r != nil {
			missing = r.missing.Bounds()
		}
		p.mu.Unlock()
		if missing.Empty() {
			return
		}
		if missing.Next < e.request.Next {
			quiet = min(quiet, reorderWait)
		}
		select {
		case <-e.progress:
		case <-time.After(quiet):
			return
		case <-ctx.Done():
			return
		}
	}
}
