package block

import (
	"encoding/binary"
	"fmt"
)

// This file reads the fields of a compressed block. The bytes may be damaged or hostile, so no read may panic, and each number
// that becomes a size or an index is checked against a limit.

// firstError keeps the first error in a block. Later reads return values within their
// limits, so the decoder checks the error only between its steps.
type firstError struct{ err error }

func (f *firstError) fail(format string, args ...any) {
	if f.err == nil {
		f.err = fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
	}
}

// input reads fields from untrusted bytes.
type input struct {
	rest []byte
	*firstError
}

// take returns the next n bytes, or nil if there are fewer.
func (in *input) take(n int) []byte {
	if n > len(in.rest) {
		in.fail("a section ends early")
		return nil
	}
	taken := in.rest[:n]
	in.rest = in.rest[n:]
	return taken
}

func (in *input) byte() byte {
	if b := in.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (in *input) uvarint() uint64 {
	v, n := binary.Uvarint(in.rest)
	if n <= 0 {
		in.fail("a number is incomplete or too long")
		return 0
	}
	in.rest = in.rest[n:]
	return v
}

// number reads a uvarint from 0 to limit.
func (in *input) number(name string, limit int) int {
	v := in.uvarint()
	if v > uint64(limit) {
		in.fail("%s is %d, and the limit is %d", name, v, limit)
		return 0
	}
	return int(v)
}

// counted reads a uvarint and that many bytes.
func (in *input) counted() []byte { return in.take(in.number("a length", len(in.rest))) }

func appendCounted(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}
