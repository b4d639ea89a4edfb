package capfile

import (
	"bufio"
	"encoding/binary"
	"errors"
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
	errEarlyEnd     = errors.New("a length of zero ends the file, but more bytes follow")
	errEmptyMessage = errors.New("BinaryFILE cannot hold an empty message, because length 0 ends the file; use --format ndjson")
)

// BinaryReader reads messages. It allocates nothing per message.
type BinaryReader struct {
	br     *bufio.Reader
	pos    int64
	isLive bool // A pipe may stay open after the zero length, so nothing more is read.
}

// NewBinaryReader returns a BinaryReader of r.
func NewBinaryReader(r io.Reader) *BinaryReader {
	return &BinaryReader{br: bufio.NewReaderSize(r, maxBinaryMessage+2+1)} // room for the longest message and its length
}

// Pos returns the byte position of the next message, of a fault, or of the end.
func (r *BinaryReader) Pos() int64 { return r.pos }

// Next returns the next message, which is valid until the next call. It ends with io.EOF.
func (r *BinaryReader) Next() ([]byte, error) {
	h, err := r.br.Peek(2)
	if err != nil {
		return nil, shortRead(len(h), err)
	}
	n := int(binary.BigEndian.Uint16(h))
	if n == 0 {
		return nil, r.end()
	}
	b, err := r.br.Peek(2 + n)
	if err != nil {
		return nil, shortRead(len(b), err)
	}
	_, _ = r.br.Discard(2 + n) // b stays valid until the next Peek.
	r.pos += int64(2 + n)
	return b[2 : 2+n : 2+n], nil
}

// shortRead returns the error for a read that found only got bytes. The file may end between messages, but not inside one.
func shortRead(got int, err error) error {
	if err == io.EOF && got > 0 {
		return errCutMessage
	}
	return err
}

// end returns io.EOF, unless something follows the zero length.
func (r *BinaryReader) end() error {
	if r.isLive {
		return io.EOF
	}
	const zeroLength = 2
	b, err := r.br.Peek(zeroLength + 1)
	if len(b) > zeroLength {
		return errEarlyEnd
	}
	return err
}
