package capfile

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/google/gopacket/pcapgo"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// ErrTooLong reports a payload that no UDP datagram can carry.
var ErrTooLong = errors.New("payload longer than a UDP datagram")

// ErrPcapTime reports a time before 1970, or one after 2106-02-07 in pcap.
var ErrPcapTime = errors.New("time outside 1970..2106, which is all pcap can hold")

const (
	mtu         = 1500
	minFrame    = 60
	writeBuffer = 1 << 18
)

var be = binary.BigEndian

// The sender of every frame. A kernel drops packets from 0.0.0.0 or from one of its own
// addresses. So these are the ones reserved for documentation (RFC 5737, RFC 3849).
var (
	senderMAC  = [6]byte{0x02, 0, 0, 0, 0, 0x01} // locally administered
	senderIPv4 = netip.MustParseAddr("192.0.2.123")
	senderIPv6 = netip.MustParseAddr("2001:db8::123")
)

// IsWriter reports whether a sender is one that a Writer puts into its frames.
func IsWriter(sender netip.Addr) bool {
	return sender == senderIPv4 || sender == senderIPv6 || sender == moldcast.FixtureSender
}

// Writer writes UDP datagrams to a pcap or pcapng file. The archive keeps no Ethernet, IP or UDP headers, so the Writer
// makes up valid ones, with which tcpreplay can send the file to a real receiver. The package doc describes the frames. The
// caller must call Flush at the end.
type Writer struct {
	w        *bufio.Writer
	ng       *pcapgo.NgWriter // nil for pcap
	enc      encoder
	frame    []byte
	fragment []byte
	lastID   uint32 // identifies the last fragmented datagram
}

// NewWriter writes the file header to w. A *bufio.Writer of 256 KiB or more is
// used without a further buffer.
func NewWriter(w io.Writer, f Format) (x *Writer, err error) {
	x = &Writer{w: bufio.NewWriterSize(w, writeBuffer)}
	switch f {
	case Pcap:
		return x, pcapgo.NewWriterNanos(x.w).WriteFileHeader(MaxFrame, layers.LinkTypeEthernet)
	case Pcapng:
		// pcapgo adopts x.w as its buffer, so Flush serves both formats.
		x.ng, err = pcapgo.NewNgWriterInterface(x.w,
			pcapgo.NgInterface{LinkType: layers.LinkTypeEthernet, SnapLength: MaxFrame},
			pcapgo.NgWriterOptions{SectionInfo: pcapgo.NgSectionInfo{Application: "moldtape"}})
		return x, err
	}
	return nil, fmt.Errorf("format %q: want pcap or pcapng", f)
}

// MarkAsFixture makes moldcast.FixtureSender the sender of all frames. Call it before Write, which then takes only IPv4 groups.
func (w *Writer) MarkAsFixture() { w.enc.sender = moldcast.FixtureSender }

// Write writes one datagram to dst. Its payload is the concatenation of the parts.
// It returns ErrTooLong, ErrPcapTime or a write error.
func (w *Writer) Write(stamp moldcast.Stamp, dst netip.AddrPort, payload ...[]byte) error {
	size := 0
	for _, p := range payload {
		size += len(p)
	}
	limit := moldcast.MaxDatagram
	if dst.Addr().Unmap().Is6() {
		if w.enc.sender.IsValid() {
			return fmt.Errorf("the mark of a fixture needs an IPv4 group, and not %v", dst)
		}
		limit = 65535 - dissect.UDPSize // In IPv6, the length does not include the IP header.
	}
	if size > limit {
		return fmt.Errorf("%w: %d bytes", ErrTooLong, size)
	}
	overflowsPcap := w.ng == nil && int64(stamp)/1e9 > math.MaxUint32
	if stamp < 0 || overflowsPcap {
		return fmt.Errorf("%w: %v", ErrPcapTime, stamp.Time())
	}
	w.frame = append(w.frame[:0], make([]byte, pcapRecord)...) // room for the record header, which writeRecord fills
	w.frame = w.enc.append(w.frame, dst, size, payload)
	if len(w.frame) > pcapRecord+dissect.EtherSize+mtu {
		return w.writeFragments(stamp)
	}
	return w.writeRecord(stamp, w.frame)
}

// writeFragments writes w.frame as IP fragments, because an interface refuses a
// frame above its MTU.
func (w *Writer) writeFragments(stamp moldcast.Stamp) error {
	const fragmentHeader = 44                      // the type of IPv6's extension header, which has 8 bytes
	const step = (mtu - dissect.IPv6Size - 8) &^ 7 // bytes of a fragment; they fit both IP versions, and are a multiple of 8
	head, data := w.frame[:pcapRecord+w.enc.udp], w.frame[pcapRecord+w.enc.udp:]
	w.lastID++
	for offset := 0; offset < len(data); offset += step {
		part, more := data[offset:min(offset+step, len(data))], uint16(0)
		if offset+step < len(data) {
			more = 1
		}
		b := append(w.fragment[:0], head...)
		if ip := b[pcapRecord+dissect.EtherSize:]; len(ip) == dissect.IPv4Size {
			// IPv4: set the length, the identification, the flags with the offset, and the checksum.
			be.PutUint16(ip[2:], uint16(dissect.IPv4Size+len(part)))
			be.PutUint16(ip[4:], uint16(w.lastID))
			be.PutUint16(ip[6:], more<<13|uint16(offset/8))
			clear(ip[10:12])
			be.PutUint16(ip[10:], ^inetsum.Fold(inetsum.Add(ip, 0)))
		} else {
			// IPv6: set the length, and append the extension header.
			be.PutUint16(ip[4:], uint16(8+len(part)))
			ip[6] = fragmentHeader
			b = be.AppendUint16(append(b, dissect.ProtoUDP, 0), uint16(offset)|more)
			b = be.AppendUint32(b, w.lastID)
		}
		w.fragment = pad(append(b, part...), pcapRecord)
		if err := w.writeRecord(stamp, w.fragment); err != nil {
			return err
		}
	}
	return nil
}

// writeRecord writes the frame in b, which begins with room for a pcap record header.
func (w *Writer) writeRecord(stamp moldcast.Stamp, b []byte) error {
	n := len(b) - pcapRecord
	if w.ng != nil {
		err := w.ng.WritePacket(gopacket.CaptureInfo{Timestamp: stamp.Time(), CaptureLength: n, Length: n}, b[pcapRecord:])
		if err != nil {
			if err := w.w.Flush(); err != nil { // pcapgo keeps only the text of a write error.
				return err
			}
			return err
		}
		return nil
	}
	le := binary.LittleEndian
	le.PutUint32(b, uint32(int64(stamp)/1e9))
	le.PutUint32(b[4:], uint32(int64(stamp)%1e9))
	le.PutUint32(b[8:], uint32(n))
	le.PutUint32(b[12:], uint32(n))
	_, err := w.w.Write(b)
	return err
}

// Flush writes the buffered data.
func (w *Writer) Flush() error { return w.w.Flush() }

// encoder builds Ethernet frames from cached headers. It is much faster than gopacket's layers.
type encoder struct {
	sender netip.Addr // replaces senderIPv4, unless it is zero
	dst    netip.AddrPort
	head   []byte // holds the headers for dst, with zero lengths and checksums
	udp    int    // offset of the UDP header in head
	ipSum  uint64 // sum of the IPv4 header; 0 for IPv6
	pseudo uint64 // sum of the pseudo header and the ports
}

// macOf maps a group to its MAC address (RFC 1112 section 6.4, RFC 2464 section 7).
// The MAC address of a host is unknown, but every host accepts a broadcast.
func macOf(a netip.Addr) []byte {
	switch d := a.As16(); {
	case !a.IsMulticast():
		return layers.EthernetBroadcast
	case a.Is4():
		return []byte{0x01, 0x00, 0x5e, d[13] & 0x7f, d[14], d[15]}
	default:
		return []byte{0x33, 0x33, d[12], d[13], d[14], d[15]}
	}
}

// setDestination builds the headers for dst.
func (e *encoder) setDestination(dst netip.AddrPort) {
	const ttl, dontFragment = 1, 0x40
	a := dst.Addr().Unmap()
	b := append(append(e.head[:0], macOf(a)...), senderMAC[:]...)
	var addrs []byte
	if a.Is4() {
		addrs = append(cmp.Or(e.sender, senderIPv4).AsSlice(), a.AsSlice()...)
		// The IP header up to its addresses. 0x45 is version 4 with 5 words, and 0x60 below is version 6.
		b = append(be.AppendUint16(b, dissect.EtherTypeIPv4), 0x45, 0, 0, 0, 0, 0, dontFragment, 0, ttl, dissect.ProtoUDP, 0, 0)
		e.ipSum = inetsum.Add(addrs, inetsum.Add(b[dissect.EtherSize:], 0))
	} else {
		addrs = append(senderIPv6.AsSlice(), a.AsSlice()...)
		b = append(be.AppendUint16(b, dissect.EtherTypeIPv6), 0x60, 0, 0, 0, 0, 0, dissect.ProtoUDP, ttl)
		e.ipSum = 0
	}
	b = append(b, addrs...)
	e.udp = len(b)
	b = be.AppendUint16(be.AppendUint16(b, dst.Port()), dst.Port()) // The source port equals the destination port.
	e.dst, e.head = dst, append(b, 0, 0, 0, 0)
	e.pseudo = inetsum.Add(b[e.udp:], inetsum.Pseudo(addrs, 0))
}

// append appends to b a frame with one datagram for dst. The parts of payload have n bytes in total.
func (e *encoder) append(b []byte, dst netip.AddrPort, n int, payload [][]byte) []byte {
	if dst != e.dst || len(e.head) == 0 {
		e.setDestination(dst)
	}
	at := len(b)
	b = append(b, e.head...)
	for _, p := range payload {
		b = append(b, p...)
	}
	size := uint64(dissect.UDPSize + n)
	ip, udp := b[at+dissect.EtherSize:], b[at+e.udp:]
	if isIPv4 := e.ipSum != 0; isIPv4 {
		be.PutUint16(ip[2:], uint16(dissect.IPv4Size+size))
		be.PutUint16(ip[10:], ^inetsum.Fold(e.ipSum+dissect.IPv4Size+size))
	} else {
		be.PutUint16(ip[4:], uint16(size))
	}
	be.PutUint16(udp[4:], uint16(size))
	// The length is also in the pseudo header. A result of 0 would mean "no checksum" (RFC 768).
	be.PutUint16(udp[6:], cmp.Or(^inetsum.Fold(inetsum.Add(udp[dissect.UDPSize:], e.pseudo+2*size)), 0xffff))
	return pad(b, at)
}

// pad extends the frame that begins at b[at] to the minimum size of Ethernet.
func pad(b []byte, at int) []byte {
	if missing := minFrame - (len(b) - at); missing > 0 {
		b = append(b, make([]byte, missing)...)
	}
	return b
}
