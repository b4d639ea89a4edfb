package capfile

import (
	"bufio"
	"encoding/binary"
	"io"
)

// bufferSize holds the largest record, so that frames need no copy.
const bufferSize = 640 << 10

// input is the uncompressed content of a capture file, as the readers of pcap and pcapng consume it. They peek at a whole
// record in the buffer and then pass it, so no frame is copied. It tracks the byte position for error messages.
type input struct {
	r          *bufio.Reader
	ahead      []byte // the end of r's buffer that is not passed yet; it saves calls of r for each record
	pos        int64  // of the next unread byte
	compressed bool
}

func newInput(r io.Reader, compressed bool) input {
	return input{r: bufio.NewReaderSize(r, bufferSize), compressed: compressed}
}

// peek returns the next n bytes, where n <= bufferSize. They are valid until the
// next peek. If it returns fewer, it also returns io.EOF or a read error.
func (s *input) peek(n int) ([]byte, error) {
	if n <= len(s.ahead) {
		return s.ahead[:n], nil
	}
	return s.fill(n)
}

// fill is peek for bytes that are not in the buffer yet.
func (s *input) fill(n int) ([]byte, error) {
	s.discardPassed()
	b, err := s.r.Peek(n)
	s.ahead, _ = s.r.Peek(s.r.Buffered()) // It cannot fail.
	if err != nil {
		return b, s.fault(len(b), err)
	}
	return b, nil
}

func (s *input) discardPassed() {
	_, _ = s.r.Discard(s.r.Buffered() - len(s.ahead)) // It cannot fail.
}

// fault describes a read error that occurred n bytes after pos.
func (s *input) fault(n int, err error) error {
	if err != io.EOF && s.compressed {
		return &FormatError{Pos: s.pos + int64(n), Err: ErrCompressed, Detail: err.Error()}
	}
	return err
}

// pass consumes n bytes that peek returned.
func (s *input) pass(n int) {
	s.ahead = s.ahead[n:]
	s.pos += int64(n)
}

// skip consumes n bytes that need not be in the buffer.
func (s *input) skip(n int) (int, error) {
	s.discardPassed()
	done, err := s.r.Discard(n)
	s.ahead, _ = s.r.Peek(s.r.Buffered()) // It cannot fail.
	s.pos += int64(done)
	return done, err
}

// order is the byte order of a file.
type order bool

const (
	little order = false
	big    order = true
)

func (o order) u16(b []byte) uint16 {
	if o == little {
		return binary.LittleEndian.Uint16(b)
	}
	return binary.BigEndian.Uint16(b)
}

func (o order) u32(b []byte) uint32 {
	if o == little {
		return binary.LittleEndian.Uint32(b)
	}
	return binary.BigEndian.Uint32(b)
}

func (o order) u64(b []byte) uint64 {
	if o == little {
		return binary.LittleEndian.Uint64(b)
	}
	return binary.BigEndian.Uint64(b)
}
