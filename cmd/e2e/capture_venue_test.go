package e2e

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file writes the venues' packets from their specifications. It must not use package
// feed, because the tests compare moldtape with it.

var le, be = binary.LittleEndian, binary.BigEndian

const highest32 = 1<<32 - 1 // The number 1 follows it.

// A venue is the sender of one sequence. Two equal venues send equal messages.
type venue struct {
	feed    string
	unit    byte   // of Cboe
	session uint32 // of IEX and MEMX
	next    uint64 // the next number on the wire
	last    uint64 // the last number that was sent
	offset  uint64 // of IEX's stream
	clock   uint64 // advances with each message and heartbeat, so that no two are equal
}

func newVenue(feed string, first uint64) *venue {
	return &venue{feed: feed, unit: 17, session: 0x50a70001, next: first, last: first - 1}
}

func (v *venue) rollsOver() bool {
	return v.feed != "iex-tp" && v.feed != "memx" && !specVenues[v.feed].has64Bits
}

func (v *venue) isRow() bool { return specVenues[v.feed].channel != "" }

// message returns a new message with its length field. CTA's type has two letters.
func (v *venue) message(typ uint16) []byte {
	v.clock++
	body := Message(nil, moldcast.Seq(v.clock))
	if v.isRow() {
		return v.specMessage(typ, body)
	}
	n := uint16(len(body))
	switch v.feed {
	case "iex-tp":
		return append(le.AppendUint16(nil, n), body...)
	case "memx":
		return append(be.AppendUint16(nil, n), body...)
	case "cboe-pitch":
		return append([]byte{byte(n + 2), byte(typ)}, body...)
	case "nyse-pillar":
		return append(fields(le, n+4, typ), body...)
	case "cme-mdp3":
		return append(fields(le, n+10, n, typ, uint16(1), uint16(9)), body...)
	}
	return append(fields(be, n+4, typ), body...)
}

// fields encodes numbers of fixed sizes.
func fields(order binary.ByteOrder, values ...any) (b []byte) {
	for _, value := range values {
		var err error
		if b, err = binary.Append(b, order, value); err != nil {
			panic(err)
		}
	}
	return b
}

// packet puts a header before messages. The flag is MEMX's type, or NYSE's delivery flag.
func (v *venue) packet(flag byte, seq uint64, messages ...[]byte) []byte {
	if len(messages) == 0 {
		v.clock++
	}
	body, count := bytes.Join(messages, nil), len(messages)
	sent := 1_800_000_000e9 + v.clock*7_654_321
	if v.isRow() {
		return v.specPacket(flag, seq, sent, messages)
	}
	seconds, nanos := uint32(sent/1e9), uint32(sent%1e9)
	switch v.feed {
	case "iex-tp":
		return fields(le, byte(1), byte(0), uint16(0x8004), uint32(1), v.session, uint16(len(body)), uint16(count), v.offset, seq, sent, body)
	case "memx":
		if count > 0 {
			body = fields(be, uint16(count), body)
		}
		return fields(be, flag, byte(18), uint64(v.session), seq, body)
	case "cboe-pitch":
		return fields(le, uint16(8+len(body)), byte(count), v.unit, uint32(seq), body)
	case "nyse-pillar":
		return fields(le, uint16(16+len(body)), flag, byte(count), uint32(seq), seconds, nanos, body)
	case "cme-mdp3":
		return fields(le, uint32(seq), sent, body)
	}
	body = append(body, make([]byte, len(body)%2)...)
	header := fields(be, byte(0), uint16(20+len(body)), []byte("QO"), uint32(seq), byte(count), seconds, nanos)
	var checksum uint16
	for _, c := range slices.Concat(header, body) {
		checksum += uint16(c)
	}
	return fields(be, header, checksum, body)
}

// A datagram is a packet, and the count of sequence numbers that it uses.
type datagram struct {
	bytes   []byte
	numbers int
}

// numbered returns a packet that uses the next numbers.
func (v *venue) numbered(flag byte, messages ...[]byte) datagram {
	d := datagram{v.packet(flag, v.next, messages...), len(messages)}
	if v.feed == "cme-mdp3" || specVenues[v.feed].countsPackets {
		d.numbers = 1
	}
	for range d.numbers {
		if v.last, v.next = v.next, v.next+1; v.last == highest32 && v.rollsOver() {
			v.next = 1
		}
	}
	v.offset += uint64(len(bytes.Join(messages, nil)))
	return d
}

// data returns a packet with so many new messages.
func (v *venue) data(count int) datagram {
	var messages [][]byte
	for range count {
		messages = append(messages, v.message('Q'<<8|'L'))
	}
	return v.numbered(map[string]byte{"memx": 2, "nyse-pillar": 11, "miax-mach": 3, "acme": 'D'}[v.feed], messages...)
}

// burst returns data packets of various sizes.
func (v *venue) burst(packets int) (all []datagram) {
	for i := range packets {
		all = append(all, v.data(1+i%4))
	}
	return all
}

func (v *venue) heartbeat() datagram {
	if v.isRow() {
		return v.rowHeartbeat()
	}
	switch v.feed {
	case "memx":
		return datagram{bytes: v.packet(0, v.last)}
	case "cme-mdp3":
		v.clock++
		return v.numbered(0, fields(le, []uint16{10, 0, 12, 1, 9}))
	case "cta":
		return datagram{bytes: v.packet(0, v.last, v.message('C'<<8|'T'))}
	}
	return datagram{bytes: v.packet(1, v.next)}
}

func (v *venue) quiet() []datagram { return []datagram{v.heartbeat(), v.heartbeat(), v.heartbeat()} }

// unsequenced returns a packet outside the sequence, if the feed has such packets.
func (v *venue) unsequenced() []datagram {
	switch v.feed {
	case "cboe-pitch": // Symbol Mapping
		return []datagram{{bytes: v.packet(0, 0, v.message(0x2E))}}
	case "nyse-pillar": // A refresh has numbers of its own.
		return []datagram{{bytes: v.packet(17, 1_379_122, v.message(35), v.message(3))}}
	}
	return nil
}

// startOfDay returns the packets that precede the first data of a day.
func (v *venue) startOfDay() []datagram {
	v.session, v.next, v.last, v.offset = v.session+1, 1, 0, 0
	switch v.feed {
	case "cboe-pitch": // Heartbeats have the number 0 outside trading hours.
		return slices.Concat([]datagram{{bytes: v.packet(0, 0)}}, v.unsequenced(), v.quiet())
	case "nyse-pillar":
		return append(v.quiet(), v.numbered(12, v.message(1)))
	case "cta":
		return append([]datagram{{bytes: v.packet(0, 0, v.message('C'<<8|'A'))}}, v.quiet()...)
	}
	return append(v.rowStart(), v.quiet()...)
}

// reset begins again within a day. Only CTA and OPRA can begin with another number than 1. It
// returns the announcement, if the feed has one.
func (v *venue) reset(first uint64) []datagram {
	v.session, v.next, v.last, v.offset = v.session+1, first, 0, 0
	switch v.feed {
	case "nyse-pillar":
		return []datagram{v.numbered(12, v.message(1))}
	case "cta":
		return []datagram{v.numbered(0, v.message('C'<<8|'L'))}
	case "opra":
		return []datagram{v.numbered(0, v.message('H'<<8|'K'))}
	}
	return v.rowStart()
}

// endOfDay returns the last packet of a day, if the feed has one.
func (v *venue) endOfDay() []datagram {
	switch v.feed {
	case "iex-tp": // System Event: End of Messages
		return []datagram{v.numbered(0, fields(le, uint16(10), []byte("SC"), v.clock))}
	case "memx":
		return []datagram{{bytes: v.packet(1, v.last)}}
	case "cboe-pitch":
		return []datagram{v.numbered(0, v.message(0x2D))}
	case "cta":
		return []datagram{v.numbered(0, v.message('C'<<8|'Z'))}
	case "opra":
		return []datagram{v.numbered(0, v.message('H'<<8|'J'))}
	case "miax-mach":
		return []datagram{{bytes: v.packet(2, v.last)}}
	case "acme":
		return []datagram{{bytes: v.packet('E', v.last)}}
	}
	return nil
}
