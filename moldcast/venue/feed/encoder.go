package feed

import "github.com/moldtape/moldtape/moldcast"

// repairedSize is the largest datagram that is made from repaired messages whose
// packets are unknown. It fits an Ethernet frame.
const repairedSize = 1472

// An Encoder turns what a recording stores into the venue's datagrams again, for a replay, an export or a retransmission. A
// recording stores pieces (consecutive messages of one packet, with the fields of its header) and control packets (those
// without a sequence number, such as heartbeats). An Encoder does not allocate, and belongs to one goroutine.
//
// A whole packet gives the datagram that the venue sent. Messages that were repaired (resent on request) by a source
// without packet headers have the zero Header. They get the time of their piece, and the other fields of the previous
// packet. A resent packet gets the flag of an original one, because a handler would ignore it on the live feed. It keeps
// its send time.
type Encoder struct {
	framing  Framing
	maxCount int
	minWhole int // the bytes of the shortest datagram if the framing stores whole datagrams, else 0
	packet   Packet
	previous moldcast.Header // of the last datagram, but with the stream offset of the next message
	scratch  []byte          // Fit encodes into it to measure a datagram
}

// NewEncoder returns an Encoder for a recording. To convert it to MoldUDP64, pass
// the zero Feed. It fails if the feed is unknown.
func NewEncoder(f moldcast.Feed, session moldcast.Session) (*Encoder, error) {
	framing, err := Of(f)
	if err != nil {
		return nil, err
	}
	properties := framing.Properties()
	e := &Encoder{framing: framing, maxCount: properties.MaxCount, minWhole: properties.minWhole}
	e.packet.Session, e.packet.Unit = session, f.Unit
	return e, nil
}

// IsRemainder reports whether m, which must not be empty, begins with a placeholder. If a framing cannot separate the
// messages of a datagram, it stores the whole datagram as the first one, and a short placeholder for each further one.
// Placeholders have no datagram of their own.
func (e *Encoder) IsRemainder(m moldcast.Messages) bool { return len(m.Next()) < e.minWhole }

// Fit returns how many leading messages of p make one datagram. That is at least
// one. It is all of them if p is an original packet of the venue.
func (e *Encoder) Fit(p *moldcast.Piece) int {
	if _, ok := e.framing.(NYSE); ok && nyseFlagUnknown(p.Header) && nyseBeginsWithReset(p) {
		return 1 // An original reset has a packet of its own.
	}
	limit, n := moldcast.MaxDatagram, min(p.Msgs.Len(), e.maxCount)
	if p.Flags&moldcast.Repaired != 0 && p.Header == (moldcast.Header{}) {
		limit = repairedSize
	}
	// Halve n until the datagram fits. No framing adds more than the header of IEX-TP, so a small piece needs no trial.
	for e.packet.Kind = moldcast.Data; n > 1 && len(p.Msgs.Framed())+iexHeader > limit; n /= 2 {
		e.packet.Msgs, _ = p.Msgs.Split(n)
		e.scratch = e.framing.Append(e.scratch[:0], &e.packet)
		if len(e.scratch) <= limit {
			break
		}
	}
	return n
}

// Append appends the datagram of p, which has no more messages than Fit allows.
// Pieces should come in sequence order.
func (e *Encoder) Append(dst []byte, p *moldcast.Piece) []byte {
	h := p.Header
	if h == (moldcast.Header{}) {
		h = moldcast.Header{Sent: p.Time, Offset: e.previous.Offset}
		if _, ok := e.framing.(NYSE); !ok { // NYSE's flag describes only its own packet.
			// The three highest bits keep the whole seconds in the previous packet's field of nanoseconds, so they are not inherited.
			h.Flags = e.previous.Flags &^ (7 << excessShift)
		}
	}
	h.Flags = e.originalFlags(h, p)
	e.packet.Kind = moldcast.Data
	e.packet.First = p.First
	e.packet.Msgs = p.Msgs
	e.packet.Header = h
	e.previous = h.After(len(p.Msgs.Framed()))
	return e.framing.Append(dst, &e.packet)
}

// originalFlags returns the flags of h without the mark of a retransmission.
func (e *Encoder) originalFlags(h moldcast.Header, p *moldcast.Piece) uint32 {
	others := h.Flags &^ 0xff // CTA and NYSE have that mark in the lowest byte.
	switch e.framing.(type) {
	case CTA:
		return others | 'O' // original
	case NYSE:
		if !nyseFlagUnknown(h) { // It is unknown for messages that were stored from a retransmission, or without a header.
			return h.Flags
		}
		if nyseBeginsWithReset(p) {
			return others | nyseReset
		}
		return others | nyseOriginal
	}
	return h.Flags
}

// AppendControl appends the datagram of a control packet. It appends nothing if the feed has no
// such datagram. For example, only MoldUDP64 and MEMX have a packet for the end.
func (e *Encoder) AppendControl(dst []byte, m moldcast.ControlPacket) []byte {
	keepsDatagrams := e.framing != MoldUDP64{} && e.framing != MEMX{} // These two store only the kind and the sequence.
	if keepsDatagrams {
		return append(dst, m.Datagram...)
	}
	if m.Kind == moldcast.Unsequenced {
		return dst
	}
	e.packet.withoutMessages(m.Kind, m.Next)
	return e.framing.Append(dst, &e.packet)
}

// AppendHeartbeat appends a new heartbeat. It announces the sequence next, and h is the header of that message.
// It appends nothing for CME, CTA and raw feeds, whose heartbeats are messages, and for a FramingSpec.
func (e *Encoder) AppendHeartbeat(dst []byte, next moldcast.Seq, h moldcast.Header) []byte {
	switch e.framing.(type) {
	case Cboe, IEX: // Their heartbeat is a data packet without messages, as is that of NYSE.
	case NYSE:
		h.Flags = nyseHeartbeat
	default:
		return e.AppendControl(dst, moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: next})
	}
	e.packet.withoutMessages(moldcast.Data, next)
	e.packet.Header = h
	return e.framing.Append(dst, &e.packet)
}
