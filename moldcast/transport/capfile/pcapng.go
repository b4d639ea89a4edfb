package capfile

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/bits"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A pcapng file is a series of blocks. A section block sets the byte order, and interface blocks describe the link type and
// the clock for the packet blocks that follow. The fields have these sizes in bytes:
//
//	any block      type 4, total length 4, body, total length 4
//	section        magic 4, version 2+2, section length 8, options
//	interface      link type 2, unused 2, snap length 4, options
//	packet         interface 4, time 4+4, captured length 4, original length 4, data, options
//	old packet     like packet, but begins with interface 2, drops 2
//	simple packet  original length 4, data
//	option         code 2, length 2, value padded to 4
const (
	ngSection   = 0x0A0D0D0A
	ngInterface = 1
	ngOldPacket = 2
	ngSimple    = 3
	ngPacket    = 6

	ngByteOrder = 0x1A2B3C4D // the magic of a section
	ngOptResol  = 9          // the option with the resolution of an interface's times
	ngOptOffset = 14         // the option with seconds to add to them

	ngMinBlock      = 12                 // the type and both lengths
	ngMaxParsed     = MaxFrame + 256<<10 // the largest block that is buffered: a frame and its options
	ngMaxInterfaces = 1 << 16            // in one section
)

// ngIface is the description of one interface of the current section.
type ngIface struct {
	link      uint32
	snap      uint32 // the snap length; 0 if there is no limit
	perSecond uint64 // units of time; 0 if they are too fine
	offset    int64  // in seconds
}

// ngReader cuts a pcapng file into frames. It replaces pcapgo.NgReader, which panics on short options and very fine
// resolutions. pcapgo also misreads whole seconds and binary fractions, accepts a captured length beyond its block, and cuts
// the link type to 8 bits.
type ngReader struct {
	order  order
	ifaces []ngIface
	num    int64 // the number of the last frame
}

// next reads blocks up to the next packet, and sets f from it. The input s is the buffered content of the file: peek returns
// bytes without a copy, pass consumes them, and pos is the offset that errors name.
func (n *ngReader) next(s *input, f *dissect.Frame) error {
	for {
		h, err := s.peek(ngMinBlock)
		if len(h) == 0 && err == io.EOF {
			return io.EOF
		} else if err != nil {
			return truncated(s.pos, 0, err, "block header")
		}
		switch typ, total := n.order.u32(h), n.order.u32(h[4:]); typ {
		case ngOldPacket, ngSimple, ngPacket:
			return n.packetBlock(s, typ, total, f)
		case ngSection: // This type reads the same in both byte orders.
			err = n.sectionBlock(s, h)
		case ngInterface:
			err = n.interfaceBlock(s, total)
		case magicMicro, magicNano, swappedMicro, swappedNano: // A pcap file was appended to this one.
			return errNextFile
		default:
			err = n.skipBlock(s, total)
		}
		if err != nil {
			return err
		}
	}
}

// body checks both lengths of the current block. If they agree, it passes the
// block and returns the bytes between them.
func (n *ngReader) body(s *input, total uint32) ([]byte, error) {
	if total < ngMinBlock || total%4 != 0 || total > ngMaxParsed {
		return nil, formatError(s.pos, ErrLength, "block of %d bytes, want a multiple of 4 up to %d", total, ngMaxParsed)
	}
	b, err := s.peek(int(total))
	if err != nil {
		return nil, truncated(s.pos, 0, err, fmt.Sprintf("%d of %d bytes are present", len(b), total))
	}
	if last := n.order.u32(b[total-4:]); last != total {
		return nil, formatError(s.pos, ErrBlock, "length %d at its start and %d at its end", total, last)
	}
	s.pass(len(b))
	return b[8 : total-4], nil
}

// skipBlock passes a block of any size without buffering it.
func (n *ngReader) skipBlock(s *input, total uint32) error {
	if total <= ngMaxParsed || total%4 != 0 { // body also reports an invalid length.
		_, err := n.body(s, total)
		return err
	}
	at := s.pos
	if done, err := s.skip(int(total)); err != nil {
		return truncated(at, 0, s.fault(0, err), fmt.Sprintf("%d of %d bytes are present", done, total))
	}
	return nil
}

func (n *ngReader) sectionBlock(s *input, h []byte) error {
	at := s.pos
	isBigEndian := binary.BigEndian.Uint32(h[8:]) == ngByteOrder
	n.order = order(isBigEndian)
	if n.order.u32(h[8:]) != ngByteOrder {
		return formatError(at, ErrBlock, "section with byte-order magic %x", h[8:12])
	}
	b, err := n.body(s, n.order.u32(h[4:]))
	switch {
	case err != nil:
		return err
	case len(b) < 16:
		return formatError(at, ErrBlock, "section header of %d bytes", len(b))
	case n.order.u16(b[4:]) != 1:
		return formatError(at, ErrVersion, "pcapng version %d", n.order.u16(b[4:]))
	}
	n.ifaces = n.ifaces[:0]
	return nil
}

func (n *ngReader) interfaceBlock(s *input, total uint32) error {
	at := s.pos
	b, err := n.body(s, total)
	switch {
	case err != nil:
		return err
	case len(b) < 8:
		return formatError(at, ErrBlock, "interface description of %d bytes", len(b))
	case len(n.ifaces) == ngMaxInterfaces:
		return formatError(at, ErrBlock, "more than %d interfaces", ngMaxInterfaces)
	}
	i := ngIface{link: uint32(n.order.u16(b)), snap: n.order.u32(b[4:]), perSecond: 1e6}
	for b = b[8:]; len(b) >= 4 && n.order.u16(b) != 0; { // The code 0 ends the options.
		code, size := n.order.u16(b), int(n.order.u16(b[2:]))
		value := b[4:]
		switch {
		case size > len(value): // The resolution may be unknown, so every time could be wrong.
			return formatError(at, ErrBlock, "interface %d: option %d has %d of %d bytes", len(n.ifaces), code, len(value), size)
		case code == ngOptResol && size >= 1:
			i.perSecond = unitsPerSecond(value[0])
		case code == ngOptOffset && size >= 8:
			i.offset = int64(n.order.u64(value))
		}
		b = value[min(len(value), (size+3)&^3):]
	}
	n.ifaces = append(n.ifaces, i)
	return nil
}

// packetBlock reads a packet. It marks one whose body is inconsistent as invalid.
func (n *ngReader) packetBlock(s *input, typ, total uint32, f *dissect.Frame) error {
	n.num++
	*f = dissect.Frame{Pos: s.pos, Number: n.num}
	b, err := n.body(s, total)
	if fault, ok := err.(*FormatError); ok {
		fault.Frame = n.num
	}
	if err != nil {
		return err
	}
	f.IsInvalid = !n.packet(typ, b, f)
	return nil
}

// packet sets f from the body of a packet block, and reports whether the body is consistent.
func (n *ngReader) packet(typ uint32, b []byte, f *dissect.Frame) bool {
	if typ == ngSimple { // It belongs to the first interface, and has no time.
		if len(b) < 4 || len(n.ifaces) == 0 {
			return false
		}
		captured := min(n.order.u32(b), cmp.Or(n.ifaces[0].snap, MaxFrame), uint32(len(b)-4))
		f.Data, f.Link = b[4:][:captured], n.ifaces[0].link
		f.IsCut = n.order.u32(b) > captured
		return true
	}
	if len(b) < 20 {
		return false
	}
	id, captured := n.order.u32(b), n.order.u32(b[12:])
	f.IsCut = n.order.u32(b[16:]) > captured
	if typ == ngOldPacket {
		id = uint32(n.order.u16(b))
	}
	if id >= uint32(len(n.ifaces)) || captured > uint32(len(b)-20) {
		return false
	}
	i := &n.ifaces[id]
	units := uint64(n.order.u32(b[4:]))<<32 | uint64(n.order.u32(b[8:]))
	f.Data = b[20:][:captured]
	f.Link = i.link
	f.Stamp = i.stamp(units)
	return true
}

// unitsPerSecond reads a resolution, which is a power of 2 or of 10. It returns 0 if the result overflows.
func unitsPerSecond(resolution byte) uint64 {
	const isBinary, maxDecimals = 0x80, 19
	switch {
	case resolution >= isBinary:
		return 1 << (resolution - isBinary)
	case resolution > maxDecimals:
		return 0
	}
	return uint64(math.Pow10(int(resolution)))
}

// stamp converts a time in the units of the interface. It returns 0 for a time
// outside 1970..2262.
func (i *ngIface) stamp(units uint64) moldcast.Stamp {
	hi, lo := bits.Mul64(units, 1e9)
	if hi >= i.perSecond { // The quotient would overflow, or perSecond is 0.
		return 0
	}
	ns, _ := bits.Div64(hi, lo, i.perSecond)
	return moldcast.Stamp(max(0, int64(ns)+i.offset*1e9)) // An overflow is negative.
}
