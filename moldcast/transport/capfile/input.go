package capfile

import (
	"encoding/binary"
	"io"
)

// bufferSize holds the largest record, so that frames need no copy.
const bufferSize = 640 << 10

// input is a buffered file with its byte position.
type input struct {
	r          io.Reader
	buf        []byte
	at, end    int   // buf[at:end] is unread.
	pos        int64 // of buf[at]
	err        error // is returned when the buffer is exhausted
	compressed bool
}

func newInput(r io.Reader, compressed bool) input {
	return input{r: r, buf: make([]byte, bufferSize), compressed: compressed}
}

// peek returns the next n bytes, where n <= bufferSize. They are valid until the
// next peek. If it returns fewer, it also returns io.EOF or a read error.
func (s *input) peek(n int) ([]byte, error) {
	if s.end-s.at < n {
		return s.fill(n)
	}
	return s.buf[s.at : s.at+n], nil
}

// fill is the slow path of peek.
func (s *input) fill(n int) ([]byte, error) {
	s.end = copy(s.buf, s.buf[s.at:s.end])
	s.at = 0
	for s.end < n && s.err == nil {
		var k int
		k, s.err = s.r.Read(s.buf[s.end:])
		s.end += k
	}
	if s.end >= n {
		return s.buf[:n], nil
	}
	return s.buf[:s.end], s.fault(s.end)
}

// fault returns the read error that occurred n bytes after pos.
func (s *input) fault(n int) error {
	if s.err != io.EOF && s.compressed {
		return &FormatError{Pos: s.pos + int64(n), Err: ErrCompressed, Detail: s.err.Error()}
	}
	return s.err
}

// pass consumes n bytes that peek returned.
func (s *input) pass(n int) {
	s.at += n
	s.pos += int64(n)
}

// skip consumes n bytes that need not be in the buffer.
func (s *input) skip(n int64) (int64, error) {
	for done := int64(0); ; {
		k := int(min(n-done, int64(s.end-s.at)))
		s.pass(k)
		done += int64(k)
		if done == n {
			return done, nil
		}
		if b, err := s.fill(1); len(b) == 0 {
			return done, err
		}
	}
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
