package capfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
)

// Fault says why a datagram is not whole.
type Fault uint8

// The faults of a datagram.
const (
	Whole      Fault = iota
	Cut              // the frame holds less than its lengths say
	BadHeader        // an IP or UDP header that contradicts itself
	BadIPSum         // IPv4 header checksum wrong
	BadUDPSum        // UDP checksum wrong
	Incomplete       // fragments are missing
	Disagree         // fragments overlap with different bytes
)

func (f Fault) String() string {
	switch f {
	case Whole:
		return "whole"
	case Cut:
		return "the captured frame is shorter than the datagram"
	case BadHeader:
		return "the IP or UDP header contradicts itself"
	case BadIPSum:
		return "the IP header checksum is wrong"
	case BadUDPSum:
		return "the UDP checksum is wrong"
	case Incomplete:
		return "fragments of the datagram are missing"
	case Disagree:
		return "fragments of the datagram disagree"
	}
	return fmt.Sprintf("fault(%d)", uint8(f))
}

// Packet is one UDP datagram of a file.
type Packet struct {
	Stamp    moldcast.Stamp // of the frame (of the last fragment); 0 where the file has none
	Src, Dst netip.AddrPort // port 0 where it was not captured; both invalid where the IP header was not
	Payload  []byte         // by the UDP length; valid until the next call of Next or Read
	Pos      int64          // byte position of the frame's record in the uncompressed file
	Frame    int64          // number of the frame, from 1 as Wireshark counts
	Fault    Fault          // Whole, or Payload is only what is there
}

// Options of a Reader.
type Options struct {
	// Checksums turns on the check of IPv4 header and UDP checksums. A
	// datagram with a wrong one is yielded with its Fault.
	Checksums bool
}

// Reader yields the UDP datagrams of a capture file. It is not safe for
// concurrent use, and owns its file position and buffers.
type Reader struct {
	s     source
	f     framer
	frame frame
	o     Options
	frag  defrag
	err   error
	close func()
}

// NewReader reads r as a capture file; see the package doc for what it takes.
// Errors: *FormatError, or what reading r gives. Close frees the decoder.
func NewReader(r io.Reader, o Options) (*Reader, error) {
	in, compressed, closer, err := Decompress(r)
	if err != nil {
		if compressed {
			return nil, &FormatError{Err: ErrCompressed, Detail: err.Error()}
		}
		return nil, err
	}
	x := &Reader{s: newSource(in, compressed), o: o, close: closer}
	if err := x.open(); err != nil {
		closer()
		return nil, err
	}
	return x, nil
}

func (r *Reader) open() error {
	b, err := r.s.peek(4)
	if err != nil && err != io.EOF {
		return err
	}
	switch Sniff(b) {
	case "pcap":
		p, err := newPcap(&r.s)
		if err != nil {
			return err
		}
		r.f = p
	case "pcapng":
		r.f = new(ngReader)
	default:
		detail := fmt.Sprintf("it begins with %x", b)
		if len(b) == 0 {
			detail = "it is empty"
		}
		return &FormatError{Err: ErrFormat, Detail: detail}
	}
	return nil
}

// Sniff returns "pcap", "pcapng" or "" for the first four bytes of an
// uncompressed file.
func Sniff(b []byte) string {
	if len(b) < 4 {
		return ""
	}
	switch binary.BigEndian.Uint32(b) {
	case magicMicro, magicNano, 0xd4c3b2a1, 0x4d3cb2a1:
		return "pcap"
	case ngSection:
		return "pcapng"
	}
	return ""
}

// Close frees the decoder; the file stays the caller's.
func (r *Reader) Close() { r.close() }

// Next gives the next datagram: Read, by value.
func (r *Reader) Next() (p Packet, err error) {
	err = r.Read(&p)
	return p, err
}

// Read sets p to the next datagram. It ends with io.EOF, with a *FormatError
// where the file cannot be read further, or with the error of the underlying
// reader; every later call gives the same again, and p is zero. It never panics.
func (r *Reader) Read(p *Packet) (err error) {
	var at, num int64
	defer func() {
		if v := recover(); v != nil {
			r.err = &FormatError{Pos: at, Frame: num, Err: errInternal, Detail: fmt.Sprint(v)}
			*p, err = Packet{}, r.err
		}
	}()
	for len(r.frag.out) == 0 {
		switch {
		case r.err == nil:
			at, num = r.s.pos, r.frame.num+1
			if r.err = r.f.next(&r.s, &r.frame); r.err == nil && r.decode(&r.frame, p) {
				return nil
			}
		case len(r.frag.order) > 0: // The file has ended before these fragments.
			r.frag.drop(r.frag.order[0])
		default:
			*p = Packet{}
			return r.err
		}
	}
	*p, r.frag.out = r.frag.out[0], r.frag.out[1:]
	return nil
}
