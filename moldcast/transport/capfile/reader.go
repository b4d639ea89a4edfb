package capfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// Reader reads the UDP datagrams of a capture file. It is not safe for concurrent use.
//
// It joins three stages: Decompress, a framer that cuts pcap or pcapng into frames, and the Decoder that finds the datagram
// in a frame. A damaged datagram is delivered with its Fault, so that the caller can account for it. Only damage to the
// structure of the file ends the reading. Frames that were skipped, or whose time was corrected, are counted in the Decoder's
// notes, which its method Notes returns.
type Reader struct {
	*dissect.Decoder
	options dissect.Options
	in      input
	records framer
	frame   dissect.Frame
	err     error
	close   func()
}

// NewReader opens r as a capture file. It returns a *FormatError or an error of r.
// The caller must call Close. Until then another goroutine may read r; see DecompressAhead.
func NewReader(r io.Reader, o dissect.Options) (*Reader, error) {
	in, compressed, closer, err := DecompressAhead(r)
	if err != nil {
		if compressed {
			return nil, &FormatError{Err: ErrCompressed, Detail: err.Error()}
		}
		return nil, err
	}
	x := &Reader{Decoder: dissect.NewDecoder(o), options: o, in: newInput(in, compressed), close: closer}
	x.KeepNotes()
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
		r.records, err = newPcap(&r.in, r.Decoder, r.frame.Number)
		return err
	case "pcapng":
		r.records = &ngReader{num: r.frame.Number}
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
func (r *Reader) Next() (p dissect.Packet, err error) {
	err = r.Read(&p)
	return p, err
}

// Read sets p to the next datagram. It ends with io.EOF, a *FormatError or an error
// of the underlying reader. Then p is zero, and later calls return the same error.
// It never panics.
func (r *Reader) Read(p *dissect.Packet) (err error) {
	var at, num int64 // the position and number of the frame that is being decoded, for the report of a panic
	defer func() {
		if v := recover(); v != nil {
			r.err = &FormatError{Pos: at, Frame: num, Err: errInternal, Detail: fmt.Sprint(v)}
			*p, err = dissect.Packet{}, r.err
		}
	}()
	// A datagram whose fragments the Decoder has abandoned is delivered with its Fault before the next frame is read.
	for !r.NextIncomplete(p) {
		switch {
		case r.err == nil:
			at, num = r.in.pos, r.frame.Number+1
			r.err = r.nextFrame()
			if r.err == nil && r.Decode(&r.frame, p) {
				r.setTimes(p)
				return nil
			}
		case r.Partial() > 0: // The file has ended, so the datagrams that still lack fragments are abandoned.
			r.AbandonOldest()
		default:
			*p = dissect.Packet{}
			return r.err
		}
	}
	r.setTimes(p)
	return nil
}

// nextFrame sets r.frame to the next record. If it has no time, it keeps that of the previous one,
// unless a switch gives the times.
func (r *Reader) nextFrame() error {
	previous := r.frame.Stamp
	err := r.records.next(&r.in, &r.frame)
	for err == errNextFile { // Several files were concatenated.
		if err = r.open(); err == nil {
			err = r.records.next(&r.in, &r.frame)
		}
	}
	if err != nil || r.frame.Stamp != 0 || r.options.Timestamps.IsSwitch() {
		return err
	}
	r.frame.Stamp = previous
	if previous == 0 {
		r.NoteTime(dissect.TimeMissing, r.frame.Number)
	} else {
		r.NoteTime(dissect.TimeInterpolated, r.frame.Number)
	}
	return nil
}

// setTimes sets the final times of p by the rule of moldcast.Timestamps. The time of the record in the file takes the place
// of the host's time.
func (r *Reader) setTimes(p *dissect.Packet) {
	rule := moldcast.Timestamps{Source: r.options.Timestamps, Offset: r.options.Offset}
	p.Recorded = p.Stamp
	if !r.options.Timestamps.IsSwitch() { // The records are the source, so the offset applies to them, whatever its size.
		p.Arrival = p.Recorded.Shift(moldcast.Stamp(r.options.Offset))
		p.Stamp = p.Arrival
		p.IsExact = true
		return
	}
	at, arrival, isExact := rule.Times(p.Recorded, p.Exact)
	switchTime := p.Exact + moldcast.Stamp(r.options.Offset)
	switch skew := time.Duration(switchTime - p.Recorded); {
	case p.Exact == 0:
		r.NoteTime(dissect.SwitchTimeMissing, p.Frame)
	case !p.Recorded.IsSet(): // The record has no usable time, so the switch's time cannot be checked and is taken.
		at = switchTime
		arrival = switchTime
		isExact = true
	case skew.Abs() >= moldcast.NotableSkew:
		note := r.NoteTime(dissect.SwitchTimeSkewed, p.Frame)
		note.Group = p.Dst
		note.Skew = skew
	}
	p.Stamp = at
	p.Arrival = arrival
	p.IsExact = isExact
}
