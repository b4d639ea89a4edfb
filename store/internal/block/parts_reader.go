package block

import (
	"encoding/binary"
	"math"

	"github.com/moldtape/moldtape/moldcast"
)

// This file decodes a block of CME packets. The encoder has cut each packet into parts, such as its header and its entries,
// because only those resemble each other (parts.go). Here they are decoded like messages, and then joined again.
//
// The Decoder reads the block from d.in, whose script is the stream of single numbers. Each read of a number names it for the
// error text, and gives its highest valid value. A failure is not returned, but kept in d.in.err for the caller.

// readParts returns the messages of a block of formatParts, framed as on the wire. They lie in buf.
func (d *Decoder) readParts(h header, buf []byte) []byte {
	var parts header
	parts.size = d.in.script.number("the size of the parts", maxPartsSize(h.size))
	parts.messages = d.in.script.number("the number of parts", parts.size/bodyOffset) // A part has at least a length and a tag.
	parts.wanted = parts.messages
	d.parts = resized(d.parts, padding+parts.size+padding)
	framed := d.readMessages(parts, d.parts)
	if d.in.err != nil {
		return nil
	}
	j := joiner{framed: buf[:0]}
	for all := moldcast.MessagesOf(framed, parts.messages); all.Len() > 0; {
		// The first byte of a part is a tag. Its remainder is the role, which says what kind of part it is.
		if part := all.Next(); len(part) == 0 || !j.add(part[0]%roles, part[1:]) {
			d.in.fail("message %d has an invalid part", j.count)
			return nil
		}
	}
	if len(j.framed) != h.size || j.count != h.messages {
		d.in.fail("its parts make %d messages in %d bytes, but it declares %d in %d", j.count, len(j.framed), h.messages, h.size)
	}
	return j.framed
}

// A joiner is the inverse of a cutter. It appends the parts to each other, and turns the stored differences back into
// sequences and times.
type joiner struct {
	framed   []byte // the messages so far, each after its length
	count    int    // of those messages
	start    int    // of the last message in framed
	sequence uint32 // of the last packet
	sent     uint64 // its send time
}

// add appends a part, and reports whether it is valid.
func (j *joiner) add(role byte, content []byte) bool {
	switch {
	case role == rolePacket && len(content) == packetHeader: // The header of a packet begins the next message.
		j.count++
		j.start = len(j.framed)
		j.sequence += binary.BigEndian.Uint32(content)
		j.sent += binary.BigEndian.Uint64(content[4:])
		j.framed = append(j.framed, 0, 0) // room for the length, which is set below
		j.framed = le.AppendUint32(j.framed, j.sequence)
		j.framed = le.AppendUint64(j.framed, j.sent)
	case j.count == 0, role == rolePacket, role == roleTimed && len(content) < timedSize:
		// The part precedes the first header, or has the wrong size for its role.
		return false
	case role == roleTimed: // The time after the SBE header was stored as its distance to the send time.
		j.framed = append(j.framed, content[:sbeHeader]...)
		j.framed = le.AppendUint64(j.framed, j.sent-binary.BigEndian.Uint64(content[sbeHeader:]))
		j.framed = append(j.framed, content[timedSize:]...)
	default:
		j.framed = append(j.framed, content...)
	}
	length := len(j.framed) - j.start - moldcast.LengthSize
	binary.BigEndian.PutUint16(j.framed[j.start:], uint16(length))
	return length <= math.MaxUint16
}
