package soup

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has our extension that preserves a venue's packets. SoupBinTCP sends single messages, but a client that repairs
// its recording wants to store them as the venue has sent them. So it sends a debug frame with a Take before its login. The
// server then announces each packet in an unsequenced frame: the letter P, the count of messages as a u16, and the fields of
// the packet's header unless they are all zero.

const (
	takePrefix  = "moldtape packets " // begins the debug text that requests packets
	maxTakeSize = 2048                // of the JSON that follows it
	packetKind  = 'P'
	packetSize  = 1 + 2          // of the payload without a header
	maxPacket   = 2 * batchBytes // bytes of its messages with their lengths; more than any datagram has
)

// Take describes the client's recording of a venue's feed, so that the server can choose the same take: the same run of the
// sender's numbers, between two restarts. A session name is not enough, because two nodes may name the same messages after
// different days.
type Take struct {
	Channel string         `json:"channel"` // such as bzx.3 for unit 3 of the feed bzx
	Feed    moldcast.Feed  `json:"feed"`
	From    moldcast.Stamp `json:"from"` // The client has received the take at least from From to To.
	To      moldcast.Stamp `json:"to"`

	// Number, if it is set, selects that take of the login's session. The client knows it from a list.
	Number int `json:"take,omitempty"`
}

// WantsPackets reports whether the login requests the boundaries and headers of packets.
func (l *Login) WantsPackets() bool { return l.Take != Take{} }

func appendTake(dst []byte, t Take) []byte {
	text, _ := json.Marshal(t) // All fields can be encoded.
	return appendFrame(dst, typeDebug, takePrefix+string(text))
}

// readTake reads the rest of a request for packets, and the login that must follow.
// The request has size bytes of JSON, of which start was read already.
func readTake(r io.Reader, start []byte, size int) (*Login, error) {
	text, err := readRest(r, start, size)
	if err != nil {
		return nil, err
	}
	var t Take
	if json.Unmarshal(text, &t) != nil || t.Feed.Name == "" || min(t.From, t.To) < 0 {
		return nil, fmt.Errorf("%w: the request does not describe a take", ErrPacket)
	}
	login, _, err := readFrame(r, afterRequest)
	if login != nil {
		login.Take = t
	}
	return login, err
}

// readRest returns a text of size bytes, of which start was read already.
func readRest(r io.Reader, start []byte, size int) ([]byte, error) {
	if size > maxTakeSize {
		return nil, ErrFrameSize
	}
	text := make([]byte, size)
	_, err := io.ReadFull(r, text[copy(text, start):])
	return text, err
}

// AppendPacket is like AppendData, but it first announces the messages as one packet.
func AppendPacket(dst []byte, msgs moldcast.Messages, h moldcast.Header) (out []byte, n int) {
	payload := append(make([]byte, 0, packetSize+moldcast.EncodedHeaderSize), packetKind, 0, 0) // The count is filled in below.
	if h != (moldcast.Header{}) {
		payload = h.Append(payload)
	}
	out, n = AppendData(appendFrame(dst, typeUnsequenced, payload), msgs)
	if n == 0 {
		return dst, 0
	}
	binary.BigEndian.PutUint16(out[len(dst)+HeaderSize+1:], uint16(n))
	return out, n
}

// Packet describes some messages of a Data event. It begins where the previous one ends.
type Packet struct {
	Next   moldcast.Seq // one past its last message
	Header moldcast.Header
	Time   moldcast.Stamp // when it arrived at the server, or 0
}

// A batch collects the messages of the Client's next Data event. An event has only whole packets, so the messages of an
// incomplete one stay for a later event.
type batch struct {
	msgs        []byte
	held        int      // messages in msgs
	count, size int      // the messages and bytes of msgs that are ready for an event, because their packets are complete
	packets     []Packet // the complete ones
	open        Packet   // the packet that is being received, or zero
}

// restart drops what the previous event has reported.
func (b *batch) restart() {
	b.msgs = append(b.msgs[:0], b.msgs[b.size:]...)
	b.held -= b.count
	b.count, b.size = 0, 0
	b.packets = b.packets[:0]
}

// add adds a message. next is the sequence number after it.
func (b *batch) add(message []byte, next moldcast.Seq) {
	b.msgs = moldcast.AppendMessage(b.msgs, message)
	b.held++
	if next == b.open.Next {
		b.packets = append(b.packets, b.open)
		b.open = Packet{}
	}
	if b.open.Next == 0 { // No packet is incomplete.
		b.count, b.size = b.held, len(b.msgs)
	}
}

// begin reads the announcement of a packet that begins at first.
func (b *batch) begin(payload []byte, first moldcast.Seq) error {
	if len(payload) != packetSize && len(payload) != packetSize+moldcast.EncodedHeaderSize {
		return ErrFrameSize
	}
	count := moldcast.Seq(binary.BigEndian.Uint16(payload[1:]))
	if payload[0] != packetKind || count == 0 {
		return fmt.Errorf("%w: kind %q with %d messages at %d", ErrPacket, payload[0], count, first)
	}
	b.open.Next = first + count
	if len(payload) > packetSize {
		b.open.Header = moldcast.ParseHeader(payload[packetSize:])
	}
	return nil
}

// isWithinPacket reports whether some messages of a packet have arrived, but not all.
func (b *batch) isWithinPacket() bool { return b.held > b.count }

// check refuses a message that belongs to no packet, or makes its packet too long.
func (b *batch) check(message []byte, needsPacket bool) error {
	switch {
	case needsPacket && b.open.Next == 0:
		return fmt.Errorf("%w: a message is outside of any packet; the server may not be a current moldtape", ErrPacket)
	case len(b.msgs)-b.size+moldcast.LengthSize+len(message) > maxPacket:
		return fmt.Errorf("%w: longer than %d bytes", ErrPacket, maxPacket)
	}
	return nil
}
