package secondreader

import (
	"bytes"
	"compress/gzip"
	"io"
)

const (
	kindPackets = 1 + iota
	kindBlock
	kindMarks
	kindNotes
	kindState
	kindPackedMarks
)

const bodyOffset = 51

type record []byte

func (r record) kind() byte    { return r[12] }
func (r record) run() int      { return int(be.Uint16(r[13:])) }
func (r record) first() uint64 { return be.Uint64(r[19:]) }
func (r record) next() uint64  { return be.Uint64(r[27:]) }
func (r record) body() []byte  { return r[bodyOffset:] }

// findRecords returns the intact records, and the bytes after the last one.
func findRecords(b []byte, magic uint32) (records []record, rest []byte) {
	rest = b
	for len(b) >= bodyOffset {
		size := bodyOffset + int(be.Uint32(b[8:]))
		if be.Uint32(b) != magic || size > len(b) || be.Uint32(b[4:]) != crc(b[8:size]) {
			b = b[1:]
			continue
		}
		records = append(records, b[:size])
		b = b[size:]
		rest = b
	}
	return records, rest
}

// findSeal returns the content of the last valid gzip stream.
func findSeal(b []byte) []byte {
	for at := len(b); ; {
		at = bytes.LastIndex(b[:at], []byte{0x1f, 0x8b})
		if seal, err := gunzip(b[at:]); err == nil {
			return seal
		}
	}
}

func gunzip(b []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	r.Multistream(false)
	return io.ReadAll(r)
}

type header struct {
	sent, offset int64
	flags        uint32
}

type packet struct {
	first         uint64
	line          byte
	repaired      bool
	time, arrival int64
	header        header
	messages      [][]byte
}

func (p *packet) next() uint64 { return p.first + uint64(len(p.messages)) }

func parsePackets(c cursor, seq uint64) (packets []*packet) {
	for len(c) > 0 {
		size := c.u32()
		count := c.u16()
		p := &packet{first: seq}
		p.line = c.u8()
		p.repaired = c.u8()&1 != 0
		p.time = c.stamp()
		p.arrival = p.time
		if size&(1<<31) != 0 {
			p.arrival = c.stamp()
		}
		if size&(1<<30) != 0 {
			p.header = header{c.stamp(), int64(c.u64()), c.u32()}
		}
		p.messages = unframe(c.take(int(size % (1 << 30))))
		check(len(p.messages) == count, "wrong count of a packet")
		packets = append(packets, p)
		seq = p.next()
	}
	return packets
}

type mark struct {
	next     uint64
	arrival  int64
	datagram []byte
}

// parseMarks returns only the marks that have a datagram.
func parseMarks(c cursor) (marks []mark) {
	for len(c) > 0 {
		kind := c.u8()
		c.u8() // This is the line.
		next := c.u64()
		arrival := c.stamp()
		if kind&0x80 != 0 {
			marks = append(marks, mark{next, arrival, c.take(c.u16())})
		}
	}
	return marks
}
