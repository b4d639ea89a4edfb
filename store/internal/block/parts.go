package block

import (
	"encoding/binary"

	"github.com/moldtape/moldtape/moldcast"
)

// This file makes the messages of CME fit the codec, which gains only on messages of the same length and type (a shape).
//
// A stored message of CME is a whole packet. It begins with a counter and has any number of SBE (Simple Binary
// Encoding) messages, each with any number of entries. So it has no useful shape, but its parts have, and they are
// compressed in its place:
//
//	| packet header | SBE header, time, root block | entry | entry | SBE header, time, root block | entry |
//	  rolePacket      roleTimed                      roleEntry       roleTimed                      roleEntry
//
// The decoder only joins parts (parts_reader.go), so a wrong guess about SBE costs space and nothing else.

var le = binary.LittleEndian

// formatParts marks a block whose messages are stored in parts.
const formatParts = 3

// A part begins with a tag, which is 4·template + role, modulo 256. The template is the type of the SBE message. It only
// gives parts of different types different shapes, and the decoder ignores it.
const (
	rolePacket = iota // the header of a packet, which begins the next message
	roleTimed         // the beginning of an SBE message, with its time
	roleEntry         // one entry of a repeating group
	roleOther         // any other bytes
	roles
)

// The layout of MDP 3.0. Integers are little-endian.
const (
	packetHeader = 12            // u32 sequence, u64 send time
	sbeHeader    = 10            // u16 each: size, length of the root block, template, schema, version
	timedSize    = sbeHeader + 8 // the header, and the u64 time with which the root block usually begins
	minEntry     = 8             // A smaller entry is not worth a part.
)

// groupHeaders are the sizes of the headers of the first two repeating groups. Each begins
// with the u16 size of an entry, and ends with the u8 count.
var groupHeaders = [...]int{3, 8}

// maxPartsSize bounds the memory for the parts of messages with a given size.
func maxPartsSize(size int) int { return size + size/2 }

// sbeSize returns the size of the SBE message that begins b, or 0 if there is none.
func sbeSize(b []byte) int {
	if len(b) < sbeHeader {
		return 0
	}
	size, root := int(le.Uint16(b)), int(le.Uint16(b[2:]))
	if size > len(b) || sbeHeader+root > size {
		return 0
	}
	return size
}

// isCME reports whether a message looks like a packet of CME: a header, followed by nothing but whole SBE messages.
func isCME(message []byte) bool {
	if len(message) <= packetHeader {
		return false
	}
	rest := message[packetHeader:]
	for size := sbeSize(rest); size > 0; size = sbeSize(rest) {
		rest = rest[size:]
	}
	return len(rest) == 0
}

// sampleOfParts returns the parts of a sample, or nil unless nearly all its packets are of CME.
func sampleOfParts(sample [][]moldcast.Piece) (parts [][]moldcast.Piece) {
	var all, fitting int
	for _, packets := range sample {
		for _, p := range spread(packets, 100) {
			all++
			fitting += int(bit(isCME(p.Msgs.Next())))
		}
	}
	if fitting <= all*9/10 {
		return nil
	}
	for _, whole := range buffersOf(sample) {
		var c cutter
		if c.cut(&whole) {
			parts = append(parts, []moldcast.Piece{{Msgs: c.parts.messages()}})
		}
	}
	return parts
}

// A cutter divides messages into parts. It stores sequences and times as differences, with the highest byte first. The codec
// can then use a high byte to compress the lower ones, which works only for a byte that comes earlier.
type cutter struct {
	parts    messageBuffer
	framed   []byte // the parts of one message
	count    int    // in framed
	sequence uint32 // of the latest packet
	sent     uint64 // its send time
}

// cut fills c.parts, and reports whether the format allows them.
func (c *cutter) cut(whole *messageBuffer) bool {
	c.parts.reset()
	c.sequence = 0
	c.sent = 0
	for messages := whole.messages(); messages.Len() > 0; {
		message := messages.Next()
		if len(message) < packetHeader {
			return false
		}
		c.framed = c.framed[:0]
		c.count = 0
		c.cutPacket(message)
		c.parts.add(moldcast.MessagesOf(c.framed, c.count))
	}
	return c.parts.size <= maxPartsSize(whole.size)
}

func (c *cutter) cutPacket(packet []byte) {
	sequence, sent := le.Uint32(packet), le.Uint64(packet[4:])
	part := c.add(rolePacket, packet[:packetHeader])
	binary.BigEndian.PutUint32(part, sequence-c.sequence)
	binary.BigEndian.PutUint64(part[4:], sent-c.sent)
	c.sequence = sequence
	c.sent = sent

	rest := packet[packetHeader:]
	for size := sbeSize(rest); size > 0; size = sbeSize(rest) {
		c.cutSBE(rest[:size])
		rest = rest[size:]
	}
	c.add(roleOther, rest)
}

// cutSBE makes a part of each entry, and of the bytes around the entries.
func (c *cutter) cutSBE(m []byte) {
	template := m[4] * roles // the low byte of the template, in its place in a tag
	done := 0                // the bytes of m that are in parts
	cutAt := func(end int, role byte) {
		if done == 0 && end >= timedSize { // The first part has the time, which is stored relative to the send time.
			time := c.add(template+roleTimed, m[:end])[sbeHeader:]
			binary.BigEndian.PutUint64(time, c.sent-le.Uint64(time))
		} else {
			c.add(template+role, m[done:end])
		}
		done = end
	}
	group := sbeHeader + int(le.Uint16(m[2:])) // The first repeating group follows the root block.
	for _, headerSize := range groupHeaders {
		entries := group + headerSize
		if entries > len(m) {
			break
		}
		size, count := int(le.Uint16(m[group:])), int(m[entries-1])
		if size < minEntry || entries+size*count > len(m) {
			break
		}
		cutAt(entries, roleOther)
		for range count {
			cutAt(done+size, roleEntry)
		}
		group = done
	}
	cutAt(len(m), roleOther)
}

// add adds a part unless it is empty, and returns its copy of the content.
func (c *cutter) add(tag byte, content []byte) []byte {
	if len(content) == 0 {
		return nil
	}
	c.framed = binary.BigEndian.AppendUint16(c.framed, uint16(1+len(content)))
	c.framed = append(append(c.framed, tag), content...)
	c.count++
	return c.framed[len(c.framed)-len(content):]
}

// messages returns the messages of the buffer, without the padding that surrounds them.
func (t *messageBuffer) messages() moldcast.Messages {
	if t.count == 0 {
		return moldcast.Messages{}
	}
	return moldcast.MessagesOf(t.buf[padding:padding+t.size], t.count)
}
