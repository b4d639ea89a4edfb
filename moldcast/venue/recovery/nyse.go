package recovery

import (
	"bytes"
	"fmt"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the messages of NYSE's request server, for our client and our server. A client requests a range over TCP.
// There is no login, because each request has the client's source ID. The response only accepts or refuses. The messages
// themselves come on a multicast retransmission group, with a delivery flag that marks them as resent.
//
// See: Pillar Equities Common Client Specification 2.4p, sections 5.1 and 7. A frame has the header of the feed: size
// u16, delivery flag u8, count u8, sequence u32, seconds u32 and nanoseconds u32. Each message begins with its size and
// its type, as u16.

// The delivery flags on a retransmission group.
const (
	NYSEFlagHeartbeat   = 1
	NYSEFlagResent      = 13 // the only packet
	NYSEFlagResentPart  = 15 // one of several
	NYSEFlagUnavailable = 21
)

// NYSEMaxPacket is the size of the longest packet of an answer.
const NYSEMaxPacket = 1400

const (
	nyseHeader, nyseMessageHeader, nyseIDSize = 16, 4, 10
	nyseFlagOriginal                          = 11

	// The types of messages.
	nyseReset, nyseRequest, nyseResponse, nyseHeartbeatResponse, nyseUnavailable = 1, 10, 11, 12, 31
)

// nyseSizes has the size of each type of message. The last two are the requests for snapshots; see refresh.go.
var nyseSizes = map[uint16]int{
	nyseReset: 14, nyseRequest: 24, nyseResponse: 29, nyseHeartbeatResponse: 14, nyseUnavailable: 14,
	NYSEMapping: 21, NYSERefresh: 20,
}

// NYSEStatus answers a request. Every value but NYSEAccepted refuses it.
type NYSEStatus byte

// The values of NYSEStatus.
const (
	NYSEAccepted     NYSEStatus = '0'
	NYSENoSourceID   NYSEStatus = '1'
	NYSEBadRange     NYSEStatus = '2' // Only older servers send it.
	NYSETooMany      NYSEStatus = '3'
	NYSEDayQuota     NYSEStatus = '4'
	NYSERefreshQuota NYSEStatus = '5'
	NYSETooOld       NYSEStatus = '6'
	NYSENoChannel    NYSEStatus = '7'
	NYSENoProduct    NYSEStatus = '8'
	NYSEBadMessage   NYSEStatus = '9'
)

func (s NYSEStatus) String() string {
	return statusText(s, map[NYSEStatus]string{
		NYSEAccepted:     "accepted",
		NYSENoSourceID:   "the source ID is unknown",
		NYSEBadRange:     "the range is invalid",
		NYSETooMany:      "the range is too long",
		NYSEDayQuota:     "the quota of this day is spent",
		NYSERefreshQuota: "the quota of refreshes is spent",
		NYSETooOld:       "the range is too old",
		NYSENoChannel:    "the channel is unknown",
		NYSENoProduct:    "the product is unknown",
		NYSEBadMessage:   "the type or the size of the message is wrong",
	})
}

type (
	// NYSEHeader has the fields of a frame's header that its sender chooses.
	NYSEHeader struct {
		Seq  uint32
		Sent moldcast.Stamp
	}

	// NYSEChannel names a sequence of messages.
	NYSEChannel struct{ Product, Channel uint8 }

	// NYSEHeartbeat is a frame without messages. On TCP, the client must respond.
	NYSEHeartbeat struct{ Header NYSEHeader }

	// NYSEHeartbeatResponse answers a NYSEHeartbeat.
	NYSEHeartbeatResponse struct {
		Header   NYSEHeader
		SourceID string
	}

	// NYSERequest requests the messages First to Last, both included. NYSE refuses a source ID that has other bytes
	// after a zero byte. A parsed SourceID keeps those bytes, so that our server can refuse it too.
	NYSERequest struct {
		Header      NYSEHeader
		First, Last uint32
		SourceID    string
		Channel     NYSEChannel
	}

	// NYSEResponse accepts or refuses a request, which it repeats except for its send time.
	NYSEResponse struct {
		Header  NYSEHeader
		Request NYSERequest
		Status  NYSEStatus
	}

	// NYSEUnavailable says on the retransmission group that a range will not be resent.
	NYSEUnavailable struct {
		Sent        moldcast.Stamp
		First, Last uint32
		Channel     NYSEChannel
	}

	// NYSEOther is a message of another type or of a wrong size. Bytes points into the frame.
	NYSEOther struct {
		Header NYSEHeader
		Bytes  []byte
	}
)

// NYSEChannelOf returns the channel that a Sequence Number Reset names. It returns
// false for every other message of the feed.
func NYSEChannelOf(message []byte) (NYSEChannel, bool) {
	if len(message) < nyseSizes[nyseReset] || le.Uint16(message[2:]) != nyseReset {
		return NYSEChannel{}, false
	}
	return NYSEChannel{message[12], message[13]}, true
}

// SplitNYSE cuts the stream of either direction into frames.
func SplitNYSE(data []byte, atEOF bool) (int, []byte, error) {
	return splitSized(data, nyseHeader, atEOF)
}

// ParseNYSE returns the messages of a frame or a datagram. It ignores the flag and
// the count, because some clients send a message with those of a heartbeat.
func ParseNYSE(b []byte) ([]Message, error) {
	if len(b) < nyseHeader {
		return nil, malformed("a frame is shorter than its header")
	}
	seconds, nanos := le.Uint32(b[8:]), le.Uint32(b[12:])
	header := NYSEHeader{Seq: le.Uint32(b[4:]), Sent: moldcast.Stamp(seconds)*1e9 + moldcast.Stamp(nanos%1e9)}
	if len(b) == nyseHeader {
		return []Message{NYSEHeartbeat{header}}, nil
	}
	var messages []Message
	for rest := b[nyseHeader:]; len(rest) > 0; {
		size, message, err := splitSized(rest, nyseMessageHeader, true)
		if err != nil {
			return nil, malformed("a message has a wrong length")
		}
		messages = append(messages, parseNYSEMessage(header, message))
		rest = rest[size:]
	}
	return messages, nil
}

func parseNYSEMessage(h NYSEHeader, m []byte) Message {
	switch kind := le.Uint16(m[2:]); {
	case len(m) < nyseSizes[kind]: // It is too short, and becomes a NYSEOther.
	case kind == nyseRequest && len(m) == nyseSizes[kind]:
		return parseNYSERange(h, m[4:])
	case kind == NYSERefresh, kind == NYSEMapping:
		base := NYSERequest{Header: h, SourceID: parseSourceID(m[8:]), Channel: NYSEChannel{m[18], m[19]}}
		return NYSERefreshRequest{kind, le.Uint32(m[4:]), base}
	case kind == nyseResponse:
		return NYSEResponse{h, parseNYSERange(NYSEHeader{Seq: le.Uint32(m[4:])}, m[8:]), NYSEStatus(m[28])}
	case kind == nyseHeartbeatResponse:
		return NYSEHeartbeatResponse{h, parseSourceID(m[4:])}
	case kind == nyseUnavailable:
		return NYSEUnavailable{h.Sent, le.Uint32(m[4:]), le.Uint32(m[8:]), NYSEChannel{m[12], m[13]}}
	}
	return NYSEOther{h, m}
}

func parseNYSERange(h NYSEHeader, b []byte) NYSERequest {
	return NYSERequest{h, le.Uint32(b), le.Uint32(b[4:]), parseSourceID(b[8:]), NYSEChannel{b[18], b[19]}}
}

// parseSourceID removes the padding. An ID with a zero byte within it is invalid, and is not trimmed further.
func parseSourceID(b []byte) string {
	id := bytes.TrimRight(b[:nyseIDSize], "\x00")
	if bytes.IndexByte(id, 0) >= 0 {
		return string(id)
	}
	return unpadded(id)
}

// append appends the header of a frame whose messages have size bytes.
func (h NYSEHeader) append(dst []byte, flag, count byte, size int) []byte {
	dst = le.AppendUint16(dst, uint16(nyseHeader+size))
	dst = append(dst, flag, count)
	dst = le.AppendUint32(dst, h.Seq)
	dst = le.AppendUint32(dst, uint32(h.Sent/1e9))
	return le.AppendUint32(dst, uint32(h.Sent%1e9))
}

// begin appends the headers of a frame and of its only message.
func (h NYSEHeader) begin(dst []byte, flag byte, kind uint16) []byte {
	dst = h.append(dst, flag, 1, nyseSizes[kind])
	dst = le.AppendUint16(dst, uint16(nyseSizes[kind]))
	return le.AppendUint16(dst, kind)
}

// Append implements Message.
func (m NYSEHeartbeat) Append(dst []byte) []byte {
	return m.Header.append(dst, NYSEFlagHeartbeat, 0, 0)
}

// Append implements Message.
func (m NYSEHeartbeatResponse) Append(dst []byte) []byte {
	dst = m.Header.begin(dst, nyseFlagOriginal, nyseHeartbeatResponse)
	return appendText(dst, m.SourceID, nyseIDSize, 0)
}

// Append implements Message.
func (m NYSERequest) Append(dst []byte) []byte {
	return m.appendRange(m.Header.begin(dst, nyseFlagOriginal, nyseRequest))
}

func (m NYSERequest) appendRange(dst []byte) []byte {
	dst = le.AppendUint32(dst, m.First)
	dst = le.AppendUint32(dst, m.Last)
	dst = appendText(dst, m.SourceID, nyseIDSize, 0)
	return append(dst, m.Channel.Product, m.Channel.Channel)
}

// Append implements Message.
func (m NYSEResponse) Append(dst []byte) []byte {
	dst = m.Header.begin(dst, nyseFlagOriginal, nyseResponse)
	dst = le.AppendUint32(dst, m.Request.Header.Seq)
	return append(m.Request.appendRange(dst), byte(m.Status))
}

// Append implements Message.
func (m NYSEUnavailable) Append(dst []byte) []byte {
	dst = NYSEHeader{m.First, m.Sent}.begin(dst, NYSEFlagUnavailable, nyseUnavailable)
	dst = le.AppendUint32(dst, m.First)
	dst = le.AppendUint32(dst, m.Last)
	return append(dst, m.Channel.Product, m.Channel.Channel)
}

// Append implements Message.
func (m NYSEOther) Append(dst []byte) []byte {
	return append(m.Header.append(dst, nyseFlagOriginal, 1, len(m.Bytes)), m.Bytes...)
}

// DescribeNYSE names the type and the size of a message, which is no heartbeat.
func DescribeNYSE(m Message) string {
	message := m.Append(nil)[nyseHeader:]
	return fmt.Sprintf("type %d with %d bytes", le.Uint16(message[2:]), len(message))
}

// FillNYSE regroups the messages of pieces (stored packets, or parts of them), so that each resulting piece fills a packet of
// at most size bytes. It gets the times of its last message, because no message may be later than its packet.
func FillNYSE(pieces []moldcast.Piece, size int) (filled []moldcast.Piece) {
	var open moldcast.Piece // the last of filled
	var used int            // bytes of its packet
	for _, p := range pieces {
		for seq := p.First; p.Msgs.Len() > 0; seq++ {
			message := p.Msgs.Next()
			hasRoom := used+len(message) <= size && open.Msgs.Len() < math.MaxUint8 // The header counts them in one byte.
			isConsecutive := seq == open.Range().Next
			if !isConsecutive || !hasRoom {
				open = moldcast.Piece{First: seq}
				used = nyseHeader
				filled = append(filled, open)
			}
			open.Msgs = moldcast.MessagesOf(moldcast.AppendMessage(open.Msgs.Framed(), message), open.Msgs.Len()+1)
			open.Time = p.Time
			open.Header = p.Header
			used += len(message)
			filled[len(filled)-1] = open
		}
	}
	return filled
}

// MarkNYSEResent sets the delivery flag in all packets of one answer.
func MarkNYSEResent(packets [][]byte) {
	for _, packet := range packets {
		packet[2] = NYSEFlagResentPart
	}
	if len(packets) == 1 {
		packets[0][2] = NYSEFlagResent
	}
}
