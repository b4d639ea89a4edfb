package capfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Fault describes why a datagram is not whole.
type Fault uint8

// The faults of a datagram.
const (
	Whole Fault = iota
	Cut
	BadHeader
	BadIPSum
	BadUDPSum
	Incomplete
	Disagree
	BadRecord
)

var faultTexts = [...]string{
	Whole:      "whole",
	Cut:        "the captured frame is shorter than the datagram",
	BadHeader:  "the IP or UDP header is inconsistent",
	BadIPSum:   "the IP header checksum is wrong",
	BadUDPSum:  "the UDP checksum is wrong",
	Incomplete: "fragments of the datagram are missing",
	Disagree:   "fragments of the datagram overlap with different bytes",
	BadRecord:  "the record has an invalid length or interface number",
}

func (f Fault) String() string { return faultTexts[f] }

// Packet is one UDP datagram of a file.
type Packet struct {
	Stamp    moldcast.Stamp // of the frame, or of the last fragment; 0 if no frame so far has a time
	Exact    moldcast.Stamp // the time in the frame that Options.Timestamps names, without its offset; 0 if there is none
	Src, Dst netip.AddrPort // are invalid if the IP header was not captured
	Payload  []byte         // is valid until the next call of Next or Read
	Pos      int64          // byte position of the frame's record in the uncompressed file
	Frame    int64          // counts from 1, as in Wireshark
	File     int32          // is copied from Options
	Fault    Fault          // If it is not Whole, Payload may be incomplete or damaged.
	NoPort   bool           // The UDP header was not captured, so the ports are unknown.

	// A frame may have two times: that of its record in the file, and Exact, which a switch has written into the frame. A
	// Reader chooses between them by moldcast.Timestamps.Times. It sets Stamp to the one that orders the datagrams, and
	// also these fields.
	Recorded moldcast.Stamp // the unchanged time of the record
	Arrival  moldcast.Stamp // like Stamp, but keeps a switch's time that is too far off to order by
	IsExact  bool           // Stamp is from the source that Options.Timestamps names.

	sum sumState // the result of checking the UDP checksum
}

// Options configures a Reader.
type Options struct {
	// Checksums enables the check of IPv4 header and UDP checksums. A datagram
	// with a wrong one is delivered with its Fault.
	Checksums bool

	// File tells the files of one import apart, since each may have been captured on another host.
	File int32

	// Timestamps names the switch whose time is read into Packet.Exact.
	Timestamps moldcast.TimeSource

	// Offset is added by a Reader to the times of that switch, or else to those of the records.
	Offset time.Duration
}

// Reader reads the UDP datagrams of a capture file. It is not safe for concurrent use.
//
// It joins three stages: Decompress, a framer that cuts pcap or pcapng into frames, and the Decoder that finds the datagram
// in a frame. A damaged datagram is delivered with its Fault, so that the caller can account for it. Only damage to the
// structure of the file ends the reading. Frames that were skipped, or whose time was corrected, are counted in the Decoder's
// notes, which [Reader.Notes] returns.
type Reader struct {
	*Decoder
	in      input
	records framer
	frame   frame
	err     error
	close   func()
}

// NewReader opens r as a capture file. It returns a *FormatError or an error of r.
// The caller must call Close.
func NewReader(r io.Reader, o Options) (*Reader, error) {
	in, compressed, closer, err := Decompress(r)
	if err != nil {
		if compressed {
			return nil, &FormatError{Err: ErrCompressed, Detail: err.Error()}
		}
		return nil, err
	}
	x := &Reader{Decoder: NewDecoder(o), in: newInput(in, compressed), close: closer}
	x.notes.byHeader = map[header]*Note{}
	if err := x.open(); err != nil {
		closer()
		return nil, err
	}
	return x, nil
}

// open recognizes the format of the file that begins at the current position, and chooses its framer.
func (r *Reader) open() error {
	b, err := r.in.peek(4)
	if err != nil && err != io.EOF {
		return err
	}
	switch Sniff(b) {
	case "pcap":
		r.records, err = newPcap(&r.in, &r.notes, r.frame.num)
		return err
	case "pcapng":
		r.records = &ngReader{num: r.frame.num}
		return nil
	}
	if len(b) == 0 {
		return formatError(0, ErrFormat, "it is empty")
	}
	return formatError(0, ErrFormat, "it begins with %x", b)
}

// Sniff returns "pcap", "pcapng" or "" for the first four bytes of an
// uncompressed file.
func Sniff(b []byte) string {
	if len(b) < 4 {
		return ""
	}
	switch binary.BigEndian.Uint32(b) {
	case magicMicro, magicNano, swappedMicro, swappedNano:
		return "pcap"
	case ngSection:
		return "pcapng"
	}
	return ""
}

// Close frees the decompressor. It does not close the file.
func (r *Reader) Close() { r.close() }

// Next is like Read, but returns the datagram by value.
func (r *Reader) Next() (p Packet, err error) {
	err = r.Read(&p)
	return p, err
}

// Read sets p to the next datagram. It ends with io.EOF, a *FormatError or an error
// of the underlying reader. Then p is zero, and later calls return the same error.
// It never panics.
func (r *Reader) Read(p *Packet) (err error) {
	var at, num int64 // the position and number of the frame that is being decoded, for the report of a panic
	defer func() {
		if v := recover(); v != nil {
			r.err = &FormatError{Pos: at, Frame: num, Err: errInternal, Detail: fmt.Sprint(v)}
			*p, err = Packet{}, r.err
		}
	}()
	// r.frag reassembles IP fragments. A datagram that it has abandoned waits in r.frag.incomplete, and is delivered with
	// its Fault before the next frame is read.
	for len(r.frag.incomplete) == 0 {
		switch {
		case r.err == nil:
			at, num = r.in.pos, r.frame.num+1
			r.err = r.nextFrame()
			if r.err == nil && r.decode(&r.frame, p) {
				r.setTimes(p)
				return nil
			}
		case len(r.frag.order) > 0: // The file has ended, so the datagrams that still lack fragments are abandoned.
			r.frag.drop(r.frag.order[0])
		default:
			*p = Packet{}
			return r.err
		}
	}
	*p, r.frag.incomplete = r.frag.incomplete[0], r.frag.incomplete[1:]
	r.setTimes(p)
	return nil
}

// nextFrame sets r.frame to the next record. If it has no time, it keeps that of the previous one,
// unless a switch gives the times.
func (r *Reader) nextFrame() error {
	previous := r.frame.stamp
	err := r.records.next(&r.in, &r.frame)
	for err == errNextFile { // Several files were concatenated.
		if err = r.open(); err == nil {
			err = r.records.next(&r.in, &r.frame)
		}
	}
	if err != nil || r.frame.stamp != 0 || r.options.Timestamps.IsSwitch() {
		return err
	}
	r.frame.stamp = previous
	if previous == 0 {
		r.notes.corrected(TimeMissing, r.frame.num)
	} else {
		r.notes.corrected(TimeInterpolated, r.frame.num)
	}
	return nil
}
