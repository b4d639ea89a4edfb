package capfile

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/bits"

	"github.com/moldtape/moldtape/moldcast"
)

// The package doc describes the layout of these blocks.
const (
	ngSection   = 0x0A0D0D0A
	ngInterface = 1
	ngOldPacket = 2
	ngSimple    = 3
	ngPacket    = 6

	ngByteOrder = 0x1A2B3C4D
	ngOptResol  = 9
	ngOptOffset = 14

	ngMinBlock      = 12
	ngMaxParsed     = MaxFrame + 256<<10
	ngMaxInterfaces = 1 << 16 // in one section
	ngMaxSearches   = 1000    // in one file, because each search may read ngMaxParsed bytes
)

type ngIface struct {
	link   uint32
	snap   uint32
	base2  bool
	exp    uint8 // A time unit is 10^-exp or 2^-exp seconds.
	offset int64 // in seconds
}

// ngReader replaces pcapgo.NgReader, which panics on short options and very fine
// resolutions. It also misreads whole seconds and binary fractions, accepts a
// captured length beyond its block, and cuts the link type to 8 bits.
type ngReader struct {
	order    order
	ifaces   []ngIface
	num      int64
	searches int
}

func (n *ngReader) next(s *input, f *frame) error {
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
	if total <= ngMaxParsed || total%4 != 0 {
		_, err := n.body(s, total)
		return err
	}
	at := s.pos
	if done, err := s.skip(int64(total)); err != nil {
		return truncated(at, 0, err, fmt.Sprintf("%d of %d bytes are present", done, total))
	}
	return nil
}

func (n *ngReader) sectionBlock(s *input, h []byte) error {
	at := s.pos
	n.order = order(binary.BigEndian.Uint32(h[8:]) == ngByteOrder)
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
	i := ngIface{link: uint32(n.order.u16(b)), snap: n.order.u32(b[4:]), exp: 6}
	for b = b[8:]; len(b) >= 4 && n.order.u16(b) != 0; {
		code, size := n.order.u16(b), int(n.order.u16(b[2:]))
		value := b[4:]
		switch {
		case size > len(value): // The resolution may be unknown, so every time could be wrong.
			return formatError(at, ErrBlock, "interface %d: option %d has %d of %d bytes", len(n.ifaces), code, len(value), size)
		case code == ngOptResol && size >= 1:
			i.base2, i.exp = value[0]&0x80 != 0, value[0]&0x7f
		case code == ngOptOffset && size >= 8:
			i.offset = int64(n.order.u64(value))
		}
		b = value[min(len(value), (size+3)&^3):]
	}
	n.ifaces = append(n.ifaces, i)
	return nil
}

// packetBlock reads a packet. It marks an inconsistent one as invalid if it can
// find the end of the block.
func (n *ngReader) packetBlock(s *input, typ, total uint32, f *frame) error {
	n.num++
	*f = frame{pos: s.pos, num: n.num}
	b, err := n.body(s, total)
	if err == nil {
		f.invalid = !n.packet(typ, b, f)
		return nil
	}
	if fault, ok := err.(*FormatError); ok {
		fault.Frame = n.num
		if size := n.findEnd(s, total); size > 0 {
			s.pass(size)
			f.invalid = true
			return nil
		}
	}
	return err
}

// findEnd returns the size of a block of which one length is damaged, or 0.
func (n *ngReader) findEnd(s *input, total uint32) int {
	n.searches++
	if n.searches > ngMaxSearches {
		return 0
	}
	b, _ := s.peek(ngMaxParsed) // The caller reports a read error if no end is found.
	if int64(total) <= int64(len(b)) && total >= ngMinBlock && n.startsBlock(b[total:]) {
		return int(total)
	}
	for size := ngMinBlock; size <= len(b); size += 4 {
		if n.order.u32(b[size-4:]) == uint32(size) && n.startsBlock(b[size:]) {
			return size
		}
	}
	return 0
}

// startsBlock reports whether b is empty or begins with a block whose lengths agree.
func (n *ngReader) startsBlock(b []byte) bool {
	if len(b) < ngMinBlock {
		return len(b) == 0
	}
	total := n.order.u32(b[4:])
	return total >= ngMinBlock && int64(total) <= int64(len(b)) && n.order.u32(b[total-4:]) == total
}

// packet sets f from the body of a packet block, and reports whether the body is consistent.
func (n *ngReader) packet(typ uint32, b []byte, f *frame) bool {
	if typ == ngSimple {
		if len(b) < 4 || len(n.ifaces) == 0 {
			return false
		}
		captured := min(n.order.u32(b), cmp.Or(n.ifaces[0].snap, MaxFrame), uint32(len(b)-4))
		f.data, f.link = b[4:][:captured], n.ifaces[0].link
		return true
	}
	if len(b) < 20 {
		return false
	}
	id, captured := n.order.u32(b), n.order.u32(b[12:])
	if typ == ngOldPacket {
		id = uint32(n.order.u16(b))
	}
	if id >= uint32(len(n.ifaces)) || captured > uint32(len(b)-20) {
		return false
	}
	i := &n.ifaces[id]
	units := uint64(n.order.u32(b[4:]))<<32 | uint64(n.order.u32(b[8:]))
	f.data = b[20:][:captured]
	f.link = i.link
	f.stamp = i.stamp(units)
	return true
}

var pow10 = [...]uint64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10}

// stamp converts a time in the units of the interface. It returns 0 for a time
// outside 1970..2262.
func (i *ngIface) stamp(units uint64) moldcast.Stamp {
	var hi, lo uint64
	switch {
	case i.base2:
		hi, lo = bits.Mul64(units, 1e9)
		switch e := uint(i.exp); {
		case e >= 64:
			hi, lo = 0, hi>>(e-64)
		case e > 0:
			hi, lo = hi>>e, lo>>e|hi<<(64-e)
		}
	case i.exp <= 9:
		hi, lo = bits.Mul64(units, pow10[9-i.exp])
	case i.exp <= 19:
		lo = units / pow10[i.exp-9]
	}
	if hi != 0 || lo > math.MaxInt64 || i.offset > 1<<33 || i.offset < -1<<33 {
		return 0
	}
	return moldcast.Stamp(max(0, int64(lo)+i.offset*1e9)) // An overflow is negative.
}
