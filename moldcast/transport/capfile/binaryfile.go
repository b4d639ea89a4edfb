package capfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// This file reads Nasdaq's BinaryFILE format. Each message
// follows its length, which is a big-endian u16. A length of zero ends the file.
//
//	{ length u16, payload }…  [ 00 00 ]
//
// Nasdaq's files of whole days end with the zero length, but excerpts do not. The
// BinaryReader accepts both. MessageWriter omits it, so an excerpt is exported unchanged.
// The format cannot hold an empty message.

// maxBinaryMessage is the longest message of a file.
const maxBinaryMessage = 65535

// The errors of reading and writing.
var (
	errCutMessage   = errors.New("the file ends inside a message")
	errEmptyMessage = errors.New("BinaryFILE cannot hold an empty message, because length 0 ends the file; use --format ndjson")
)

// binaryError is a read error with its position. Err is errCutMessage or the error of the
// underlying reader.
type binaryError struct {
	Pos int64 // of the length field, in bytes from the start
	Err error
}

func (e *binaryError) Error() string { return fmt.Sprintf("byte %d: %v", e.Pos, e.Err) }

func (e *binaryError) Unwrap() error { return e.Err }

// BinaryReader reads messages. It allocates nothing per message.
type BinaryReader struct {
	br    *bufio.Reader
	pos   int64
	err   error
	ended bool
}

// NewBinaryReader returns a BinaryReader of r.
func NewBinaryReader(r io.Reader) *BinaryReader {
	return &BinaryReader{br: bufio.NewReaderSize(r, maxBinaryMessage+2+1)}
}

// Pos returns the byte position of the next message, or of the end.
func (r *BinaryReader) Pos() int64 { return r.pos }

// Ended reports whether a zero length has ended the file.
func (r *BinaryReader) Ended() bool { return r.ended }

// Next returns the next message, which is valid until the next call. The error
// is io.EOF or an *binaryError, and all later calls return it again.
func (r *BinaryReader) Next() ([]byte, error) {
	if r.err != nil {
		return nil, r.err
	}
	h, err := r.br.Peek(2)
	if err != nil {
		return nil, r.fail(len(h), err)
	}
	n := int(binary.BigEndian.Uint16(h))
	if n == 0 {
		_, _ = r.br.Discard(2)
		r.pos += 2
		r.ended = true
		r.err = io.EOF
		return nil, io.EOF
	}
	b, err := r.br.Peek(2 + n)
	if err != nil {
		return nil, r.fail(len(b), err)
	}
	_, _ = r.br.Discard(2 + n) // b stays valid until the next Peek.
	r.pos += int64(2 + n)
	return b[2 : 2+n : 2+n], nil
}

func (r *BinaryReader) fail(got int, err error) error {
	switch {
	case err == io.EOF && got == 0:
		r.err = io.EOF
	case err == io.EOF:
		r.err = &binaryError{Pos: r.pos, Err: errCutMessage}
	default:
		r.err = &binaryError{Pos: r.pos, Err: err}
	}
	return r.err
}

// Rest counts the bytes after the zero length. It reads to the end of the input,
// so it may block on a pipe.
func (r *BinaryReader) Rest() (int64, error) { return io.Copy(io.Discard, r.br) }
