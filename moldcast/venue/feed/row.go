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

// A Row is a framing that a line of text describes; see [NewRow]. It stores a datagram in one of three ways:
//
//   - If the numbers count packets, the datagram is one message.
//   - If they count messages that have a length, each message is stored with that field.
//     The lines may then pack them differently. The rest of the header is kept in moldcast.Header.
//   - Otherwise the datagram is its first message, and each further one is the CRC-32C of the datagram.
//     So a comparison of any message still distinguishes two takes.
type Row struct {
	properties Properties

	header                                             int // bytes before the first message
	sequence, count, size, length, session, unit, time field
	heartbeat, start, reset, end                       condition
	timeUnit                                           time.Duration

	shortest int    // bytes of a datagram that holds the header and all fields
	messages layout // is zero without a length
	splits   bool   // The messages are stored one by one.
	kept     []int  // the offsets of the bytes of such a packet's header that no field describes
	mark     uint32 // hasHeader or 0
}

const (
	maxRowCount = 8192 // messages in a datagram

	// A session field of up to so many bytes is a number. A longer one is text.
	maxSessionNumber = 4

	// Three kept bytes lie in Header.Flags, and four in the upper half of Header.Offset.
	// Header.After changes only the lower half.
	maxKept, keptInFlags = 7, 24

	// hasHeader is set in Header.Flags, because an Encoder takes a zero header for a missing one.
	hasHeader = 1 << keptInFlags
)

var (
	errRowSize     = errors.New("with this `order`, the field `size` does not give the size of the datagram")
	errRowCount    = errors.New("the field `count` does not give the number of messages")
	errRowLength   = errors.New("the messages do not end with the datagram (check `length`, `header` and `order`)")
	errRowSequence = errors.New("the field `sequence` does not rise by one from message to message")
	errRowTime     = errors.New("the field `time` is too large for its `time_unit`")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// A field is the place of an unsigned integer. A field that a row lacks has the width 0, and the value 0.
type field struct {
	offset, width int
	add           uint64 // is added to the value on the wire
	isLittle      bool
}

func (f field) isSet() bool { return f.width > 0 }
func (f field) next() int   { return f.offset + f.width }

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
func (r *Row) Properties() Properties { return r.properties }

// Parse implements Framing.
func (r *Row) Parse(b []byte, p *Packet) error {
	p.begin(b)
	if len(b) < r.shortest {
		return errShort
	}
	if r.size.isSet() && r.size.get(b) != uint64(len(b)) {
		return errRowSize
	}
	count, err := r.readMessages(b, p)
	if err != nil {
		return err
	}
	p.First = moldcast.Seq(r.sequence.get(b))
	if p.First >= math.MaxUint64-maxRowCount {
		return moldcast.ErrSeqOverflow
	}
	p.Unit = uint32(r.unit.get(b))
	r.readSession(b, &p.Session)
	isEmpty := count == 0 && r.properties.Heartbeats != HeartbeatOwn
	switch {
	case r.start.holds(b):
		p.withoutMessages(moldcast.Heartbeat, 1)
		p.Reset = true
	case isEmpty, r.heartbeat.holds(b):
		p.withoutMessages(moldcast.Heartbeat, r.nextOfHeartbeat(p.First))
	case p.First == 0:
		p.withoutMessages(moldcast.Unsequenced, 0)
	default:
		err = r.finishData(b, count, p)
	}
	p.Last = r.end.holds(b)
	p.Repeatable = p.Last
	return err
}

// readMessages returns the number of messages in b, which is 1 if nothing shows it. If they have a length, it adds them to p.
func (r *Row) readMessages(b []byte, p *Packet) (int, error) {
	count := uint64(1)
	if r.length.isSet() {
		for rest := b[r.header:]; len(rest) > 0; {
			message, after, err := r.messages.cut(rest)
			if err != nil {
				return 0, errRowLength
			}
			if r.header == 0 && !r.follows(message, b, p.Msgs.Len()) {
				return 0, errRowSequence
			}
			p.add(message)
			rest = after
		}
		count = uint64(p.Msgs.Len())
	} else if r.count.isSet() {
		count = r.count.get(b)
	}
	if r.count.isSet() && r.count.get(b) != count || count > maxRowCount {
		return 0, errRowCount
	}
	return int(count), nil
}

// follows reports whether a message with a number of its own lies so many places after the first one.
func (r *Row) follows(message, first []byte, places int) bool {
	return len(message) >= r.shortest && r.sequence.get(message) == r.sequence.get(first)+uint64(places)
}

func (r *Row) nextOfHeartbeat(onWire moldcast.Seq) moldcast.Seq {
	switch r.properties.Heartbeats {
	case HeartbeatLast:
		return onWire + 1
	case HeartbeatNone:
		return 0
	}
	return onWire
}

func (r *Row) readSession(b []byte, s *moldcast.Session) {
	if !r.session.isSet() {
		return
	}
	copy(s[:], "          ")
	if r.session.width > maxSessionNumber {
		copy(s[:], b[r.session.offset:r.session.next()])
	} else {
		strconv.AppendUint(s[:0], r.session.get(b), 10)
	}
}

// finishData completes a packet whose count messages use numbers.
func (r *Row) finishData(b []byte, count int, p *Packet) error {
	if !r.splits {
		p.buffer = p.buffer[:0]
		p.Msgs = moldcast.Messages{}
		p.add(b)
		r.addChecksums(b, min(count, r.properties.MaxCount)-1, p)
	}
	p.Reset = r.reset.holds(b)
	sent := r.time.get(b)
	if sent > math.MaxUint64/uint64(r.timeUnit) {
		return errRowTime
	}
	var kept uint64
	for i, offset := range r.kept {
		kept |= uint64(b[offset]) << (8 * i)
	}
	p.Header.Sent = moldcast.Stamp(sent * uint64(r.timeUnit))
	p.Header.Flags = r.mark | uint32(kept%hasHeader)
	p.Header.Offset = kept >> keptInFlags << 32
	return nil
}

// addChecksums adds n messages that stand for those within the datagram b.
func (r *Row) addChecksums(b []byte, n int, p *Packet) {
	var sum [crc32.Size]byte
	be.PutUint32(sum[:], crc32.Checksum(b, castagnoli))
	for range n {
		p.add(sum[:])
	}
}

// ClaimedSize returns the size of the first datagram in b, as its count of messages gives it. It is 0 without a count.
// If the messages have no length or do not fit, Parse refuses a datagram of that size.
func (r *Row) ClaimedSize(b []byte) int {
	if len(b) < r.shortest || !r.count.isSet() {
		return 0
	}
	rest := b[r.header:]
	for range min(r.count.get(b), maxRowCount) {
		_, rest, _ = r.messages.cut(rest)
	}
	return len(b) - len(rest)
}

// Append implements Framing.
func (r *Row) Append(dst []byte, p *Packet) []byte {
	if r.splits {
		return appendBare(r.appendHeader(dst, p), p.Msgs)
	}
	msgs := p.Msgs
	return append(dst, msgs.Next()...)
}

func (r *Row) appendHeader(dst []byte, p *Packet) []byte {
	dst = append(dst, make([]byte, r.header)...)
	header := dst[len(dst)-r.header:]
	kept := p.Header.Offset>>32<<keptInFlags | uint64(p.Header.Flags%hasHeader)
	for i, offset := range r.kept {
		header[offset] = byte(kept >> (8 * i))
	}
	first := p.First
	if r.properties.RollsOver {
		first = OnWire(first)
	}
	r.sequence.put(header, uint64(first))
	r.count.put(header, uint64(p.Msgs.Len()))
	r.size.put(header, uint64(r.header+bareSize(p.Msgs)))
	r.unit.put(header, uint64(p.Unit))
	r.time.put(header, uint64(p.Header.Sent)/uint64(r.timeUnit))
	if r.session.width > maxSessionNumber {
		copy(r.session.bytesIn(header), p.Session[:])
	} else if r.session.isSet() {
		digits := bytes.TrimRight(p.Session[:], " ")
		number, _ := strconv.ParseUint(string(digits), 10, 64) // Parse has written them.
		r.session.put(header, number)
	}
	return dst
}
