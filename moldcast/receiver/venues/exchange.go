package venues

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A venue's answer arrives as separate datagrams, usually on a multicast group that also carries the answers to other
// customers. Nothing in a datagram names the request. This file picks out the packets that belong to each open request by
// their numbers, and hands them on as one sorted answer. The arbiter needs that, because only a whole answer connects the
// missing messages to the stored neighbour that it compares.

// reorderWait is how long overtaken packets may take once the highest requested message has arrived.
const reorderWait = 50 * time.Millisecond

// An exchange collects the answer to one request. It keeps the first copy of each message, and
// only those from the address that answers first. So another sender on the group adds nothing to it.
type exchange struct {
	request  fill.Request
	laps     []lap         // the request in the numbers of the wire
	progress chan struct{} // wakes await

	mu         sync.Mutex
	missing    moldcast.Set // the requested messages that are still awaited
	answers    []fill.Answer
	answeredAt time.Time // of the first packet
	isMixed    bool      // A message has come in two versions, so another channel uses the group.
}

func newExchange(req fill.Request, rollsOver bool) *exchange {
	e := &exchange{request: req, laps: lapsOf(req.Range, rollsOver), progress: make(chan struct{}, 1)}
	e.missing.Add(req.Range)
	return e
}

// A lap is a part of a request in which the venue's 32-bit numbers do not roll over.
type lap struct {
	wire   moldcast.Range
	offset moldcast.Seq // is added to get the numbers of the recording
}

// lapsOf divides a range at the roll-over, because NYSE and CME cannot name a range that crosses it. On the wire, 1 follows
// feed.Lap, the highest number, while a recording continues to count.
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
	// The wire does not say which lap is meant, so try the first and the last of the request. The third candidate is the lap
	// before the request, for a packet that begins there and crosses the roll-over.
	first := e.laps[0].offset
	for _, offset := range [...]moldcast.Seq{first, e.laps[len(e.laps)-1].offset, first - min(first, feed.Lap)} {
		covered = e.request.Intersect(moldcast.Range{First: wire.First + offset, Next: wire.Next + offset})
		if !covered.Empty() {
			return covered, offset
		}
	}
	return moldcast.Range{}, 0
}

// cover notes that a range is no longer awaited. The caller holds the mutex.
func (e *exchange) cover(r moldcast.Range) {
	e.missing.Remove(r)
	if e.answeredAt.IsZero() {
		e.answeredAt = time.Now()
	}
	if len(e.progress) == 0 { // The mutex excludes other senders, so this cannot block.
		e.progress <- struct{}{}
	}
}

// add copies the messages of p that are still awaited. It reports whether all of p was requested.
func (e *exchange) add(p *fill.Answer) (whole bool) {
	isOwn := p.Unit == e.request.Unit && (p.Session == e.request.Session || p.Session == moldcast.Session{}) // Most venues send no session name.
	e.mu.Lock()
	defer e.mu.Unlock()
	hasOtherSender := len(e.answers) > 0 && e.answers[0].Sender.Addr() != p.Sender.Addr()
	if !isOwn || hasOtherSender {
		return false
	}
	covered, offset := e.find(p.Range())
	for rest := covered; !rest.Empty(); {
		part, isAwaited := e.missing.Cut(rest)
		rest.First = part.Next
		messages := messagesIn(p, offset, part)
		if isAwaited {
			e.keep(p, messages)
		} else if e.contradicts(messages) {
			e.isMixed = true
		}
	}
	return covered.Len() == p.Range().Len()
}

// messagesIn returns the part r of p. The numbers of r and of the result are those of p plus offset.
func messagesIn(p *fill.Answer, offset moldcast.Seq, r moldcast.Range) moldcast.Piece {
	rest := p.AsRepair()
	rest.First += offset
	rest.Cut(int(r.First - rest.First))
	return rest.Cut(int(r.Len()))
}

// keep copies some messages of p.
func (e *exchange) keep(p *fill.Answer, messages moldcast.Piece) {
	answer := e.request.Answer()
	answer.First = messages.First
	answer.Msgs = messages.Msgs.Clone()
	answer.Header = messages.Header
	answer.Sender = p.Sender
	answer.Stamp = p.Stamp
	e.answers = append(e.answers, answer)
	e.cover(messages.Range())
}

// contradicts reports whether the first of some repeated messages differs from its first copy.
func (e *exchange) contradicts(repeated moldcast.Piece) bool {
	i := slices.IndexFunc(e.answers, func(p fill.Answer) bool { return p.Range().Contains(repeated.First) })
	if i < 0 {
		return false // The server has declared it unavailable.
	}
	kept := messagesIn(&e.answers[i], 0, moldcast.Only(repeated.First))
	return !bytes.Equal(kept.Msgs.Next(), repeated.Msgs.Next())
}

// lack notes that the server will not send some numbers.
func (e *exchange) lack(wire moldcast.Range) {
	e.mu.Lock()
	defer e.mu.Unlock()
	covered, _ := e.find(wire)
	if covered.Overlaps(e.missing.Bounds()) {
		e.cover(covered)
	}
}

// await returns when the answer is complete, or has made no progress for the time quiet.
func (e *exchange) await(ctx context.Context, quiet time.Duration) {
	for {
		e.mu.Lock()
		missing := e.missing.Bounds()
		e.mu.Unlock()
		if missing.Empty() {
			return
		}
		if missing.Next < e.request.Next { // The end of the answer has arrived.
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

// result ends the collection. It returns the packets in the order of their numbers, or none if two channels were mixed.
func (e *exchange) result() (answers []fill.Answer, answeredAt time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.missing.Clear()
	if e.isMixed {
		return nil, time.Time{}
	}
	slices.SortFunc(e.answers, func(a, b fill.Answer) int { return cmp.Compare(a.First, b.First) })
	return e.answers, e.answeredAt
}

// pending holds the open exchanges of one channel, one for each request in flight.
type pending struct {
	mu        sync.Mutex
	exchanges []*exchange
}

func (p *pending) begin(e *exchange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exchanges = append(p.exchanges, e)
}

func (p *pending) end(e *exchange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exchanges = slices.DeleteFunc(p.exchanges, func(o *exchange) bool { return o == e })
}

// collect passes a packet to the exchanges. It reports whether one of them has requested all of it.
func (p *pending) collect(packet *fill.Answer) (whole bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.exchanges {
		if e.add(packet) {
			whole = true
		}
	}
	return whole
}

func (p *pending) lack(wire moldcast.Range) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.exchanges {
		e.lack(wire)
	}
}
