package feed

import (
	"bytes"
	"errors"
	"hash/crc32"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A FramingSpec is a Framing that a line of text describes, so that a venue can be added without code. [NewFramingSpec]
// explains the text, which gives the places of the header's fields. This file parses and rebuilds datagrams by it.
//
// A recording needs one stored message for each sequence number, and a replay needs the original bytes. So a datagram is
// stored in one of three ways:
//
//   - If the numbers count packets, the datagram is one message.
//   - If they count messages that have a length, each message is stored with that field. The A and B lines may then pack
//     them differently. The rest of the header is kept in moldcast.Header.
//   - Otherwise the messages cannot be separated. The datagram is stored as its first message, and each further one is the
//     CRC-32C of the datagram. So a comparison of any message still shows whether a restarted sender has reused its number.
type FramingSpec struct {
	properties Properties
	text       string

	header                                             int // bytes before the first message
	sequence, count, size, length, session, unit, time field
	nextField                                          field     // the field of a heartbeat that has the next number
	heartbeat, start, reset, end                       condition // start uses no number and announces 1; reset uses the new first number
	timeUnit                                           time.Duration

	shortest   int    // bytes of a datagram that holds the header and all fields
	messages   layout // is zero without a length
	splits     bool   // The messages are stored one by one.
	kept       []int  // with splits: the offsets of the header's bytes that no field describes
	headerFlag uint32 // hasHeader if there are kept bytes or a time, else 0
}

const (
	maxSpecCount = 8192 // messages in a datagram

	// A session field of up to so many bytes is a number. A longer one is text.
	maxSessionNumber = 4

	// The bytes of a header that no key describes are kept in moldcast.Header, so that Append can restore them. Three lie
	// in Header.Flags, and four in the upper half of Header.Offset, because Header.After changes only the lower half.
	maxKept     = 7  // bytes
	keptInFlags = 24 // bits

	// hasHeader is set in Header.Flags, because an Encoder takes a zero header for a missing one.
	hasHeader = 1 << keptInFlags
)

var (
	errSpecSize     = errors.New("with this `order`, the field `size` does not give the size of the datagram")
	errSpecCount    = errors.New("the field `count` does not give the number of messages")
	errSpecLength   = errors.New("the messages do not end with the datagram (check `length`, `header` and `order`)")
	errSpecSequence = errors.New("the field `sequence` does not rise by one from message to message")
	errSpecTime     = errors.New("the field `time` is too large for its `time_unit`")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// A field is the place of an unsigned integer. A field that a spec lacks has the width 0, and the value 0.
type field struct {
	offset, width int
	add           uint64 // is added to the value on the wire
	isLittle      bool
}

func (f field) isSet() bool { return f.width > 0 }

// next returns the offset of the byte after f.
func (f field) next() int { return f.offset + f.width }

func (f field) get(b []byte) uint64 {
	var word [8]byte
	if f.isLittle {
		copy(word[:], b[f.offset:f.next()])
		return le.Uint64(word[:]) + f.add
	}
	copy(word[8-f.width:], b[f.offset:f.next()])
	return be.Uint64(word[:]) + f.add
}

// bytesIn returns the bytes of f in a header, or nil if f lies in the first message.
func (f field) bytesIn(header []byte) []byte {
	if f.next() > len(header) {
		return nil
	}
	return header[f.offset:f.next()]
}

func (f field) put(header []byte, v uint64) {
	var word [8]byte
	if f.isLittle {
		le.PutUint64(word[:], v-f.add)
		copy(f.bytesIn(header), word[:])
		return
	}
	be.PutUint64(word[:], v-f.add)
	copy(f.bytesIn(header), word[8-f.width:])
}

// A condition holds if a field has one of some values.
type condition struct {
	field
	values []uint64
}

func (c *condition) holds(b []byte) bool {
	return c.next() <= len(b) && slices.Contains(c.values, c.get(b))
}

// Properties implements Framing.
func (s *FramingSpec) Properties() Properties { return s.properties }

// Parse implements Framing.
func (s *FramingSpec) Parse(b []byte, p *Packet) error {
	p.begin(b)
	if len(b) < s.shortest {
		return errShort
	}
	if s.size.isSet() && s.size.get(b) != uint64(len(b)) {
		return errSpecSize
	}
	count, err := s.readMessages(b, p)
	if err != nil {
		return err
	}
	p.First = moldcast.Seq(s.sequence.get(b))
	if p.First >= math.MaxUint64-maxSpecCount {
		return moldcast.ErrSeqOverflow
	}
	p.Unit = uint32(s.unit.get(b))
	s.readSession(b, &p.Session)
	isEmpty := count == 0 && s.properties.Heartbeats != HeartbeatOwn // With HeartbeatOwn, even an empty packet uses a number.
	switch {
	case s.start.holds(b):
		p.withoutMessages(moldcast.Heartbeat, 1)
		p.Reset = true
	case isEmpty, s.heartbeat.holds(b):
		p.withoutMessages(moldcast.Heartbeat, s.nextOfHeartbeat(b, p.First))
	case p.First == 0:
		p.withoutMessages(moldcast.Unsequenced, 0)
	default:
		err = s.finishData(b, count, p)
	}
	p.Last = s.end.holds(b)
	p.Repeatable = p.Last // A venue may send the last packet several times.
	return err
}

// readMessages returns the number of messages in b, which is 1 if nothing shows it. If they have a length, it adds them to p.
func (s *FramingSpec) readMessages(b []byte, p *Packet) (int, error) {
	count := uint64(1)
	if s.length.isSet() {
		for rest := b[s.header:]; len(rest) > 0; {
			message, after, err := s.messages.cut(rest)
			if err != nil {
				return 0, errSpecLength
			}
			if s.header == 0 && !s.follows(message, b, p.Msgs.Len()) {
				return 0, errSpecSequence
			}
			p.add(message)
			rest = after
		}
		count = uint64(p.Msgs.Len())
	} else if s.count.isSet() {
		count = s.count.get(b)
	}
	if s.count.isSet() && s.count.get(b) != count || count > maxSpecCount {
		return 0, errSpecCount
	}
	return int(count), nil
}

// follows reports whether the number in message is that in first plus places. It is for feeds without a packet header, in
// which each message has its own number.
func (s *FramingSpec) follows(message, first []byte, places int) bool {
	return len(message) >= s.shortest && s.sequence.get(message) == s.sequence.get(first)+uint64(places)
}

// nextOfHeartbeat returns the next sequence that the heartbeat b announces, or 0 if it announces none.
func (s *FramingSpec) nextOfHeartbeat(b []byte, onWire moldcast.Seq) moldcast.Seq {
	if hasNextField := len(s.nextField.bytesIn(b)) > 0; hasNextField {
		return moldcast.Seq(s.nextField.get(b))
	}
	switch s.properties.Heartbeats {
	case HeartbeatLast:
		return onWire + 1
	case HeartbeatNone:
		return 0
	}
	return onWire
}

func (s *FramingSpec) readSession(b []byte, name *moldcast.Session) {
	if !s.session.isSet() {
		return
	}
	copy(name[:], "          ")
	if s.session.width > maxSessionNumber {
		copy(name[:], b[s.session.offset:s.session.next()])
	} else {
		strconv.AppendUint(name[:0], s.session.get(b), 10) // This writes into name, which has room for any 4 bytes.
	}
}

// finishData completes a packet whose count messages use numbers.
func (s *FramingSpec) finishData(b []byte, count int, p *Packet) error {
	if !s.splits { // The whole datagram replaces the messages that readMessages may have added.
		p.buffer = p.buffer[:0]
		p.Msgs = moldcast.Messages{}
		p.add(b)
		s.addChecksums(b, min(count, s.properties.MaxCount)-1, p)
	}
	p.Reset = s.reset.holds(b)
	sent := s.time.get(b)
	if sent > math.MaxUint64/uint64(s.timeUnit) {
		return errSpecTime
	}
	var kept uint64
	for i, offset := range s.kept {
		kept |= uint64(b[offset]) << (8 * i)
	}
	p.Header.Sent = moldcast.Stamp(sent * uint64(s.timeUnit))
	p.Header.Flags = s.headerFlag | uint32(kept%hasHeader) // the lowest keptInFlags bits
	p.Header.Offset = kept >> keptInFlags << 32            // the others
	return nil
}

// addChecksums adds n messages that stand for those within the datagram b.
func (s *FramingSpec) addChecksums(b []byte, n int, p *Packet) {
	var sum [crc32.Size]byte
	be.PutUint32(sum[:], crc32.Checksum(b, castagnoli))
	for range n {
		p.add(sum[:])
	}
}

// SpecTime returns the send time of any datagram that f has parsed, if f is a FramingSpec with that field.
func SpecTime(f Framing, datagram []byte) (sent moldcast.Stamp, hasTime bool) {
	s, isSpec := f.(*FramingSpec)
	if !isSpec {
		return 0, false
	}
	return moldcast.Stamp(min(s.time.get(datagram)*uint64(s.timeUnit), math.MaxInt64)), s.time.isSet()
}

// Checks counts the fields that must agree with a datagram: its size, its number of messages, and their lengths.
func (s *FramingSpec) Checks() (n int) {
	for _, f := range []field{s.size, s.count, s.length} {
		if f.isSet() {
			n++
		}
	}
	return n
}

// ClaimedSize returns the size of the first datagram in b, as its count of messages gives it. It is 0 without a count.
// If the messages have no length or do not fit, Parse refuses a datagram of that size.
func (s *FramingSpec) ClaimedSize(b []byte) int {
	if len(b) < s.shortest || !s.count.isSet() {
		return 0
	}
	rest := b[s.header:]
	for range min(s.count.get(b), maxSpecCount) {
		_, rest, _ = s.messages.cut(rest)
	}
	return len(b) - len(rest)
}

// Append implements Framing.
func (s *FramingSpec) Append(dst []byte, p *Packet) []byte {
	if s.splits {
		return appendBare(s.appendHeader(dst, p), p.Msgs)
	}
	msgs := p.Msgs
	return append(dst, msgs.Next()...)
}

func (s *FramingSpec) appendHeader(dst []byte, p *Packet) []byte {
	dst = append(dst, make([]byte, s.header)...)
	header := dst[len(dst)-s.header:]
	kept := p.Header.Offset>>32<<keptInFlags | uint64(p.Header.Flags%hasHeader)
	for i, offset := range s.kept {
		header[offset] = byte(kept >> (8 * i))
	}
	first := p.First
	if s.properties.RollsOver {
		first = OnWire(first)
	}
	s.sequence.put(header, uint64(first))
	s.count.put(header, uint64(p.Msgs.Len()))
	s.size.put(header, uint64(s.header+bareSize(p.Msgs)))
	s.unit.put(header, uint64(p.Unit))
	s.time.put(header, uint64(p.Header.Sent)/uint64(s.timeUnit))
	if s.session.width > maxSessionNumber {
		copy(s.session.bytesIn(header), p.Session[:])
	} else if s.session.isSet() {
		digits := bytes.TrimRight(p.Session[:], " ")
		number, _ := strconv.ParseUint(string(digits), 10, 64) // Parse has written them.
		s.session.put(header, number)
	}
	return dst
}
