package venue

import (
	"cmp"
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// This file has the steps of an answer that all venues share: apply the venue's limits to a requested range, read its
// messages, and encode them as packets of the feed. The files of the protocols parse the requests, and send the packets.
//
// The Server supplies the venue's limits (s.limits), and the optional RequestHook, which sees each request and may drop its
// answer. The errors errTooOld, errBeyond and so on are refusals, whose reasons the statistics count.

// Cboe, NYSE and CME have 32-bit numbers that roll over, while the archive keeps counting. So a requested number could mean
// a message of any lap. It means the latest lap in which it is at most lapAhead above the head, the end of the stored
// messages. A lap is one pass through all feed.Lap numbers.
const lapAhead = 1 << 28

// An answer holds the available messages of a range.
type answer struct {
	rec    Recording // rec.View has the messages, and rec.Served says which may be sent, since a replay has not played all
	wanted moldcast.Range
	pieces []moldcast.Piece // the stored packets or parts of them, in order, within wanted

	isWithheld bool // The RequestHook has dropped the answer, as if the network had lost it.
}

// request describes the answer's request for the statistics.
func (a *answer) request() moldcast.Request {
	if a.wanted.Empty() {
		return moldcast.Request{}
	}
	return moldcast.Request{Session: a.rec.session(), First: a.wanted.First, Count: uint16(min(a.wanted.Len(), math.MaxUint16))}
}

// held returns the range from the first message of the answer to its last. The answer must not be empty.
func (a *answer) held() moldcast.Range {
	return a.pieces[0].Range().Span(a.pieces[len(a.pieces)-1].Range())
}

// missing returns the wanted ranges that the answer lacks.
func (a *answer) missing() []moldcast.Range {
	var set moldcast.Set
	set.Add(a.wanted)
	for _, p := range a.pieces {
		set.Remove(p.Range())
	}
	return set.Ranges()
}

// wireCount returns the length of a range of 32-bit numbers, which may cross the roll-over.
func wireCount(first, last uint32) uint64 {
	if last == 0 { // The numbers begin at 1, also after a roll-over.
		return 0
	}
	return uint64((moldcast.Seq(last)+feed.Lap-moldcast.Seq(first))%feed.Lap) + 1
}

// fetch applies the venue's limits to a range of 32-bit numbers, and reads it.
func (s *Server) fetch(client netip.Addr, rec Recording, first uint32, count uint64) (answer, error) {
	switch {
	case first == 0:
		return answer{}, errSeqZero
	case count == 0:
		return answer{}, errCountZero
	}
	q := moldcast.Seq(first)
	_, head := rec.Served.Bounds()
	if highest := head + lapAhead; q < highest {
		q += (highest - q) / feed.Lap * feed.Lap // Add as many whole laps as fit below highest.
	}
	a := answer{rec: rec, wanted: moldcast.Range{First: q, Next: q + moldcast.Seq(count)}}
	switch {
	case count > s.limits.MaxMessages:
		return a, errTooMany
	case s.limits.Window > 0 && q+moldcast.Seq(s.limits.Window) < head: // The venue keeps only its newest Window messages.
		return a, errTooOld
	}
	rec.Served.Await(a.wanted.Next) // A client can receive a packet before this server knows of it.
	if err := s.read(&a); err != nil {
		return a, err
	}
	// A range across a possible restart of the sender is refused, not shortened. A client could
	// complete a shorter answer with the answers to other clients, and so join two runs of the sender.
	if rec.crossesDiscontinuity(a.held()) {
		return a, errDiscontinuity
	}
	// The age counts from the newest message, not from the clock, so that an old recording can be served.
	age := time.Duration(rec.View.EstimateTime(rec.Served.Recorded(head-1)) - a.pieces[0].Time)
	if s.limits.MaxAge > 0 && age > s.limits.MaxAge {
		return a, errTooOld
	}
	s.callHook(client, &a)
	return a, nil
}

// callHook passes an answer to the RequestHook, which may withhold it. Refusals reach the hook through Server.count.
func (s *Server) callHook(client netip.Addr, a *answer) {
	x := retransmit.Exchange{
		Client: client, Session: a.rec.session(),
		Wanted: a.wanted, Answered: a.held().Intersect(a.wanted), Why: retransmit.NoReason,
	}
	if a.isWithheld {
		x.Answered = moldcast.Range{} // The hook has dropped an earlier range of the same request, and with it this one.
	}
	if !s.cfg.RequestHook.Permits(x) {
		a.isWithheld = true
	}
}

// read appends the available messages of a.wanted to a.pieces, and skips missing ones. If there are no pieces afterwards, the
// error says why.
func (s *Server) read(a *answer) error {
	first, head := a.rec.Served.Bounds()
	for rest := a.wanted.Intersect(moldcast.Range{First: first, Next: head}); !rest.Empty(); {
		part, served := a.rec.Served.Covers(rest)
		rest.First = part.Next
		if !served {
			continue
		}
		if err := s.readPart(a, part); err != nil {
			return err
		}
	}
	switch {
	case len(a.pieces) > 0:
		return nil
	case a.wanted.First >= head:
		return errBeyond
	case a.wanted.Next <= first:
		return errBelow
	}
	return errMissing
}

// readPart appends the stored packets of part to a.pieces.
func (s *Server) readPart(a *answer, part moldcast.Range) error {
	for q := part.First; q < part.Next; {
		pieces, err := s.pieces(a.rec.Served, q)
		if hole, ok := errors.AsType[*moldcast.HoleError](err); ok {
			q = max(q+1, hole.Hole.Range.Next)
			continue
		}
		if err != nil {
			return err
		}
		for _, p := range moldcast.Below(pieces, part.Next) {
			if !p.Range().Contains(q) {
				break // This read has skipped q. Another file may have it, so the outer loop reads again.
			}
			p.Cut(int(q - p.First)) // Drop its messages before q.
			p.Msgs = p.Msgs.Clone() // Scattered ranges must not each keep a block in memory.
			a.pieces = append(a.pieces, p)
			q = p.Range().Next
		}
	}
	return nil
}

// pieces tries memory first, so that recent messages never wait for the disk.
func (s *Server) pieces(v packetReader, q moldcast.Seq) ([]moldcast.Piece, error) {
	const memoryOnly, mayReadDisk = false, true
	if pieces, err := v.Pieces(q, memoryOnly); !errors.Is(err, store.ErrCold) {
		return pieces, err
	}
	s.disk <- struct{}{} // It limits the simultaneous reads.
	defer func() { <-s.disk }()
	return v.Pieces(q, mayReadDisk)
}

// packets encodes each piece as a packet of the feed. It halves a packet until it fits size or has a single message. A
// piece without a recorded send time gets the time at which it was captured.
func (a *answer) packets(framing feed.Framing, size int) (packets [][]byte) {
	if a.isWithheld {
		return nil
	}
	for _, rest := range a.pieces {
		rest.Header.Sent = cmp.Or(rest.Header.Sent, rest.Time)
		p := feed.Packet{Unit: a.rec.View.Feed().Unit, Kind: moldcast.Data, Session: a.rec.session()}
		for rest.Msgs.Len() > 0 {
			p.First = rest.First
			p.Header = rest.Header
			p.Msgs, _ = rest.Msgs.Split(min(rest.Msgs.Len(), framing.Properties().MaxCount))
			packet := framing.Append(nil, &p)
			for len(packet) > size && p.Msgs.Len() > 1 {
				p.Msgs, _ = p.Msgs.Split(p.Msgs.Len() / 2)
				packet = framing.Append(nil, &p)
			}
			packets = append(packets, packet)
			rest.Cut(p.Msgs.Len())
		}
	}
	return packets
}

// charge counts the packets of an answer against the rates, before they are sent.
func (s *Server) charge(client netip.Addr, a *answer, packets [][]byte) {
	var messages, bytes int
	for _, p := range a.pieces {
		messages += p.Msgs.Len()
	}
	for _, packet := range packets {
		bytes += len(packet)
	}
	s.Sent(client, messages, bytes)
}
