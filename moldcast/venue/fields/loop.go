package fields

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A loop is a group on which a venue repeats its snapshots or definitions. Its recording stores whole datagrams, even if
// that venue's other recordings store single messages, which is what its Protocol expects. This file unpacks each datagram
// with the venue's framing before its messages are detected or selected.

// packetInstrument is the field of a packet's header that has the id of the instrument which all its messages are about.
var packetInstrument = field{"packet_instrument", 4, unsigned}

// loopHeaders has, by feed, the packet headers that are shown with each message, because a snapshot cannot be used without
// them.
var loopHeaders = map[string]*layout{
	"coinbase": headerOf(littleEndianFields,
		sendingTime, field{"packet_seq", 8, unsigned}, field{"packet_channel", 2, unsigned},
		field{"packet_flags", 1, unsigned}, field{"packet_messages", 1, unsigned}, packetInstrument),
}

// A loop says how to take a stored datagram apart.
type loop struct {
	framing feed.Loop
	key     slot // the instrument's id in the packet header; it applies to the messages without an id of their own
}

// detectLoop is Detect for a loop of the feed f: it finds the protocol that fits a sample of the stored datagrams.
func detectLoop(f moldcast.Feed, sample []moldcast.Piece, schemas []*Schema) (*Protocol, Calendar) {
	venue, err := feed.Of(f)
	if err != nil || venue.Properties().StoresDatagrams() { // The venue's Protocol expects whole datagrams anyway.
		return Detect(f, sample, schemas...)
	}
	l := &loop{framing: feed.Loop{Venue: venue}}
	var unpacked []moldcast.Piece
	for _, piece := range sample { // Each piece holds one datagram as its only message.
		var packet feed.Packet
		piece.Msgs = l.framing.Messages(piece.Msgs.Next(), &packet)
		piece.Header = packet.Header
		unpacked = append(unpacked, piece)
	}
	ofVenue, calendar := Detect(f, unpacked, schemas...)
	if ofVenue == nil {
		return nil, calendar
	}
	p := *ofVenue
	p.loop = l
	p.Timed = false // Protocol.Time reads a single message, and cannot read a stored datagram.
	if header := loopHeaders[f.Name]; header != nil {
		withHeader := *p.framing
		withHeader.packet = header
		p.framing = &withHeader
		l.key = *header.slot(packetInstrument.name)
	}
	return &p, calendar
}

// selectInLoop unpacks a datagram of a loop, and calls visit for each selected message. If the packet's header names an
// instrument, a message with a symbol shows what that number stands for.
//
// A Selector implements the flags --type and --symbol, and learns from the messages which symbol each id (key) means.
// visitIfSelected decodes m, and sets m.meaning if it needs the symbol.
func (s *Selector) selectInLoop(m *Message, visit func(*Message)) {
	l, datagram := s.protocol.loop, entry{block: m.Data}
	s.packetKey = datagram.number(&l.key)
	instruments := &s.keys[0] // maps the id of an instrument to its meaning, which is mainly its symbol
	m.Packet = m.Data
	for messages := l.framing.Messages(m.Packet, &s.packet); messages.Len() > 0; {
		known := instruments.get(s.packetKey)
		m.Data = messages.Next()
		m.meaning = known
		s.visitIfSelected(m, visit)
		if s.packetKey != 0 && m.meaning != known { // The packet has an id, and the message has named a new symbol for it.
			instruments.set(s.packetKey, m.meaning)
			s.noteKey(known, m.meaning) // It records whether the id of a selected symbol has changed.
		}
	}
}
