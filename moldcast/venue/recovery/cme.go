package recovery

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the messages of CME's TCP replay, for our client and our server. A client logs on and sends one request for
// a range of packets. The server sends those packets on the same connection, and then a Logout, which also carries any
// refusal.
//
// The two directions have different formats. A client writes FIX text: fields TAG=VALUE that each end with the byte 1. The
// last field is the checksum (tag 10). A server writes packets of the feed, each after its length as a u16.
// See: CME Client Systems Wiki, "MDP 3.0 - TCP Recovery".
//
// A packet is a header and messages in SBE (Simple Binary Encoding). A template is the number of a message type within a schema.
// Integers are little-endian (le):
//
//	packet header    u32 sequence, u64 send time
//	message header   u16 each: size of the message, size of its fixed fields (the block), template, schema, version
//
// The Split functions are for a bufio.Scanner. They call frame, which returns the first n bytes, or nothing while those are
// incomplete.

const (
	cmeHeader, cmeMessageHeader = 12, 10 // bytes of the two headers above
	cmeReasonSize               = 180    // bytes of the text in a server's Logout
	cmeHeartbeatSeconds         = 30
	maxFIX                      = 1024 // bytes of a client's message
)

// CMESchema selects the templates of a server's Logon and Logout.
type CMESchema string

// The values of CMESchema. The empty one means CMERecovery.
const (
	CMERecovery CMESchema = "recovery" // futures and options since November 2024
	CMECore     CMESchema = "core"     // the schema of the feed itself
)

type cmeTemplates struct{ schema, version, logon, logout uint16 }

func (s CMESchema) templates() cmeTemplates {
	if s == CMECore {
		return cmeTemplates{schema: 1, version: 9, logon: 15, logout: 16}
	}
	return cmeTemplates{schema: 9, logon: 408, logout: 409}
}

// CMEKind is the type of a message.
type CMEKind int

// The values of CMEKind.
const (
	CMEOther   CMEKind = iota // It only concerns the connection, as a heartbeat does, and is safe to ignore.
	CMELogon                  // either direction
	CMELogout                 // either direction
	CMERequest                // from a client
	CMEData                   // from a server: a packet of the feed
)

// CMEClientMessage is what a client sends.
type CMEClientMessage struct {
	Kind  CMEKind
	Login Login // of a Logon

	// Unknown is the FIX type (tag 35) of a CMEOther that is neither a heartbeat nor a test request.
	Unknown string

	// A request is for the packets First to Last, both included.
	Channel     uint32
	ID          string
	First, Last uint32
}

// SplitCMEClient cuts a client's stream after each checksum. Some clients send no length.
func SplitCMEClient(data []byte, atEOF bool) (int, []byte, error) {
	if len(data) > 0 && (data[0] < '1' || data[0] > '9') {
		return 0, nil, malformed("a FIX message does not begin with a tag")
	}
	head := data[:min(len(data), maxFIX)]
	_, checksum, _ := bytes.Cut(head, []byte("\x0110="))
	if _, rest, complete := bytes.Cut(checksum, []byte{1}); complete {
		return frame(data, len(head)-len(rest), atEOF)
	}
	if len(head) == maxFIX {
		return 0, nil, malformed("a FIX message has no checksum within %d bytes", maxFIX)
	}
	return frame(data, len(data)+1, atEOF) // The message needs more bytes.
}

// ParseCMEClient reads a frame of SplitCMEClient. It checks neither length nor
// checksum: TCP protects the bytes, and clients differ in what they count.
func ParseCMEClient(b []byte) (CMEClientMessage, error) {
	fields := map[string]string{}
	for field := range bytes.SplitSeq(bytes.TrimSuffix(b, []byte{1}), []byte{1}) {
		tag, value, ok := bytes.Cut(field, []byte("="))
		if !ok {
			return CMEClientMessage{}, malformed("a FIX field has no tag")
		}
		fields[string(tag)] = unpadded(value)
	}
	switch fields["35"] { // the type of the message
	case "":
		return CMEClientMessage{}, malformed("a FIX message has no type")
	case "A": // Logon
		return CMEClientMessage{Kind: CMELogon, Login: Login{User: fields["553"], Password: fields["554"]}}, nil
	case "5": // Logout
		return CMEClientMessage{Kind: CMELogout}, nil
	case "V": // Market Data Request
		return parseCMERequest(fields)
	case "0", "1": // heartbeat, test request
		return CMEClientMessage{}, nil
	}
	return CMEClientMessage{Unknown: fields["35"]}, nil
}

func parseCMERequest(fields map[string]string) (CMEClientMessage, error) {
	var numbers []uint32
	for _, tag := range []string{"1180", "1182", "1183"} { // the channel, the first and the last packet
		n, err := strconv.ParseUint(fields[tag], 10, 32)
		if err != nil {
			return CMEClientMessage{}, malformed("the tag %s of a request is not a 32-bit number", tag)
		}
		numbers = append(numbers, uint32(n))
	}
	return CMEClientMessage{Kind: CMERequest, ID: fields["262"], Channel: numbers[0], First: numbers[1], Last: numbers[2]}, nil
}

// Append appends the FIX text. The zero value becomes a heartbeat.
// The tags are those that ParseCMEClient reads, and 9 for the length of the body. 262 is the ID of a request.
func (m CMEClientMessage) Append(dst []byte) []byte {
	body := "35=" + cmp.Or(m.Unknown, "0") + "\x01"
	switch m.Kind {
	case CMELogon:
		body = fmt.Sprintf("35=A\x01553=%s\x01554=%s\x01", m.Login.User, m.Login.Password)
	case CMERequest:
		body = fmt.Sprintf("35=V\x011180=%d\x01262=%s\x011182=%d\x011183=%d\x01", m.Channel, m.ID, m.First, m.Last)
	case CMELogout:
		body = "35=5\x01"
	}
	text := fmt.Appendf(nil, "9=%d\x01%s", len(body), body)
	var sum byte
	for _, c := range text {
		sum += c
	}
	return fmt.Appendf(dst, "%s10=%03d\x01", text, sum)
}

// CMEServerMessage is what a server sends.
type CMEServerMessage struct {
	Kind   CMEKind
	Packet []byte // of CMEData and CMEOther; it points into the frame

	Seq    uint32
	Sent   moldcast.Stamp
	Schema CMESchema // of a Logon or Logout
	Reason string    // of a Logout
}

// SplitCMEServer cuts a server's stream into frames.
func SplitCMEServer(data []byte, atEOF bool) (int, []byte, error) {
	if len(data) < 2 {
		return frame(data, 2, atEOF)
	}
	return frame(data, 2+int(le.Uint16(data)), atEOF)
}

// ParseCMEServer reads a frame of SplitCMEServer, in either schema. A heartbeat of
// the core schema is CMEData, because the feed has numbered heartbeats.
func ParseCMEServer(b []byte) (CMEServerMessage, error) {
	if len(b) < 2+cmeHeader+cmeMessageHeader {
		return CMEServerMessage{}, malformed("a frame of %d bytes holds no packet", len(b))
	}
	packet := b[2:]
	message := packet[cmeHeader:]
	template, schema := le.Uint16(message[4:]), le.Uint16(message[6:]) // after the sizes of the message and of its block
	body := message[cmeMessageHeader:]
	m := CMEServerMessage{Seq: le.Uint32(packet), Sent: moldcast.Stamp(le.Uint64(packet[4:]))}
	for _, s := range []CMESchema{CMERecovery, CMECore} {
		switch template {
		case s.templates().logon:
			m.Kind = CMELogon
			m.Schema = s
			return m, nil
		case s.templates().logout:
			m.Kind = CMELogout
			m.Schema = s
			m.Reason = unpadded(body[:min(len(body), cmeReasonSize)])
			return m, nil
		}
	}
	m.Packet = packet
	if schema != CMERecovery.templates().schema { // The recovery schema has no market data, so its other messages stay CMEOther.
		m.Kind = CMEData
	}
	return m, nil
}

// Append appends the frame.
func (m CMEServerMessage) Append(dst []byte) []byte {
	packet := m.Packet
	switch m.Kind {
	case CMELogon:
		packet = m.packetOf(m.Schema.templates().logon, []byte{cmeHeartbeatSeconds})
	case CMELogout:
		packet = m.packetOf(m.Schema.templates().logout, appendText(nil, m.Reason, cmeReasonSize, 0))
	}
	return append(le.AppendUint16(dst, uint16(len(packet))), packet...)
}

func (m CMEServerMessage) packetOf(template uint16, body []byte) []byte {
	t := m.Schema.templates()
	return appendCMEMessage(appendCMEHeader(nil, m.Seq, m.Sent), cmeTemplate{template, t.schema, t.version}, body, nil)
}

func appendCMEHeader(dst []byte, seq uint32, sent moldcast.Stamp) []byte {
	return le.AppendUint64(le.AppendUint32(dst, seq), uint64(sent))
}

type cmeTemplate struct{ id, schema, version uint16 }

func appendCMEMessage(dst []byte, t cmeTemplate, block, groups []byte) []byte {
	dst = le.AppendUint16(dst, uint16(cmeMessageHeader+len(block)+len(groups)))
	dst = le.AppendUint16(dst, uint16(len(block)))
	dst = le.AppendUint16(dst, t.id)
	dst = le.AppendUint16(dst, t.schema)
	dst = le.AppendUint16(dst, t.version)
	return append(append(dst, block...), groups...)
}
