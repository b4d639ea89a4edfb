package capfile

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// MaxFrame is the largest captured length that is accepted. It is also the
// limit of tcpdump and Wireshark.
const MaxFrame = 256 << 10

// framer reads the records of one container format. Its input is the buffered file: peek returns the next bytes without
// consuming them, pass consumes them, and pos is the offset of the next one.
type framer interface {
	// next sets f to the next record. It returns io.EOF after the last one, errNextFile,
	// or a *FormatError or a read error if it cannot continue.
	next(s *input, f *dissect.Frame) error
}

// Sizes and magic numbers of pcap. The magic shows the byte order, and whether fractions are micro- or nanoseconds.
// The fields have these sizes in bytes:
//
//	header  magic 4, version 2+2, unused 8, snap length 4, link type 4
//	record  seconds 4, fraction 4, captured length 4, original length 4, data
const (
	pcapHeader = 24
	pcapRecord = 16

	magicMicro = 0xa1b2c3d4
	magicNano  = 0xa1b23c4d

	swappedMicro = 0xd4c3b2a1
	swappedNano  = 0x4d3cb2a1
)

// pcapReader is the framer for pcap. It replaces pcapgo.Reader, which refuses a captured length above the
// original or the snap length. pcapgo also allocates whatever the snap length claims,
// and cuts the link type to 8 bits.
type pcapReader struct {
	order        order
	unit         int64 // nanoseconds in one unit of the fraction
	oddFractions int   // of the last records, in succession
	link         uint32
	num          int64            // the number of the last frame
	notes        *dissect.Decoder // counts the corrected times for the user
}

// newPcap reads the file header. frames is the number of frames in earlier files of the same input, from which the
// numbering continues.
func newPcap(s *input, n *dissect.Decoder, frames int64) (*pcapReader, error) {
	b, err := s.peek(pcapHeader)
	if err != nil {
		return nil, truncated(s.pos, 0, err, "file header")
	}
	p := &pcapReader{unit: 1e3, notes: n, num: frames}
	if magic := binary.BigEndian.Uint32(b); magic == magicMicro || magic == magicNano {
		p.order = big
	}
	if p.order.u32(b) == magicNano {
		p.unit = 1
	}
	if v := p.order.u16(b[4:]); v != 2 {
		return nil, formatError(s.pos+4, ErrVersion, "pcap version %d.%d, want 2.4", v, p.order.u16(b[6:]))
	}
	p.link = p.order.u32(b[20:]) & 0xffff // The upper bits describe frame check sequences.
	if !dissect.LinkSupported(p.link) {
		return nil, formatError(s.pos+20, ErrLinkType, "%s; supported are %s; %s", dissect.LinkName(p.link), dissect.SupportedLinks, dissect.ConvertAdvice)
	}
	s.pass(pcapHeader)
	if p.unit != 1 && p.hasNanoseconds(s) {
		p.unit = 1
		n.NoteTime(dissect.TimeInNanoseconds, frames+1)
	}
	return p, nil
}

// maxFraction is the largest fraction of a second, in ns, that a writer's failure to carry it over explains.
const maxFraction = 2e9 - 1

// maxOddFractions is the number of successive records in nanoseconds that damage does not explain.
const maxOddFractions = 16

// looksLikeNanos reports whether a fraction is impossible in the unit of the file, but possible in nanoseconds.
func (p *pcapReader) looksLikeNanos(fraction int64) bool {
	return fraction*p.unit > maxFraction && fraction < 1e9
}

// hasNanoseconds reports whether most of the next records have fractions that can only be nanoseconds. Some programs write those
// under the magic of microseconds.
func (p *pcapReader) hasNanoseconds(s *input) bool {
	b, _ := s.peek(bufferSize) // The records report an error.
	votes := 0
	for ; len(b) >= pcapRecord && !isFileHeader(b) && !isZeros(b); b = b[min(len(b), pcapRecord+int(p.order.u32(b[8:]))):] {
		if p.looksLikeNanos(int64(p.order.u32(b[4:]))) {
			votes++
		} else {
			votes--
		}
	}
	return votes > 0
}

// isZeros reports whether a record header has only zeros. A file system leaves those after a power failure.
func isZeros(b []byte) bool { return [pcapRecord]byte(b) == [pcapRecord]byte{} }

func (p *pcapReader) next(s *input, f *dissect.Frame) error {
	h, err := s.peek(pcapRecord)
	if len(h) == 0 && err == io.EOF {
		return io.EOF
	}
	p.num++
	if err != nil {
		return truncated(s.pos, p.num, err, "record header")
	}
	if isFileHeader(h) {
		return errNextFile // as after `cat a.pcap b.pcap`
	}
	if isZeros(h) {
		return &FormatError{Pos: s.pos, Frame: p.num, Err: ErrZeros, Detail: "that happens after a power failure, or if a copy is incomplete"}
	}
	seconds, fraction := int64(p.order.u32(h)), int64(p.order.u32(h[4:]))*p.unit
	n := p.order.u32(h[8:])
	if n > MaxFrame {
		err := formatError(s.pos, ErrLength, "captured length %d, the limit is %d", n, MaxFrame)
		err.Frame = p.num
		return err
	}
	b, err := s.peek(pcapRecord + int(n))
	if err != nil {
		return truncated(s.pos, p.num, err, fmt.Sprintf("%d of %d bytes are present", len(b)-pcapRecord, n))
	}
	if p.looksLikeNanos(fraction / p.unit) {
		p.oddFractions++
	} else {
		p.oddFractions = 0
	}
	if p.oddFractions == maxOddFractions { // The earlier times are wrong then, and it is too late to change them.
		return &FormatError{Pos: s.pos, Frame: p.num, Err: ErrTimeUnit, Detail: "change the magic number in its first 4 bytes to 0xa1b23c4d"}
	}
	if fraction > maxFraction { // Any time would be a guess, so the frame counts as one without a time.
		seconds = 0
		fraction = 0
	} else if fraction >= 1e9 { // The excess carries over into the seconds below.
		p.notes.NoteTime(dissect.TimeCarried, p.num)
	}
	f.Data = b[pcapRecord:]
	f.Stamp = moldcast.Stamp(seconds*1e9 + fraction)
	f.IsCut = p.order.u32(b[12:]) > n // The original length exceeds the captured one.
	f.Link = p.link
	f.Pos, f.Number = s.pos, p.num
	s.pass(len(b))
	return nil
}

// isFileHeader reports whether a file begins in the place of the record header b. The magic alone is not
// enough, because it is also a time in 2011. Where a record has its captured length, a header has an impossible one.
func isFileHeader(b []byte) bool {
	length := min(big.u32(b[8:]), little.u32(b[8:])) // The byte order of the next file is not known yet.
	return (length == 0 || length > MaxFrame) && Sniff(b) != ""
}

// truncated converts io.EOF inside the record at pos to a *FormatError.
func truncated(pos, frame int64, err error, detail string) error {
	if err != io.EOF {
		return err
	}
	return &FormatError{Pos: pos, Frame: frame, Err: ErrTruncated, Detail: detail}
}
