package capfile

import (
	"errors"
	"fmt"
)

// A *FormatError wraps one of these errors.
var (
	ErrFormat     = errors.New("neither pcap nor pcapng")
	ErrTruncated  = errors.New("the file ends inside a record")
	ErrZeros      = errors.New("the file has zeros in place of a record")
	ErrTimeUnit   = errors.New("the header says microseconds, but the times are in nanoseconds")
	ErrLength     = errors.New("invalid length")
	ErrBlock      = errors.New("invalid block")
	ErrVersion    = errors.New("unknown format version")
	ErrLinkType   = errors.New("unsupported link type")
	ErrCompressed = errors.New("the compressed data is damaged")
	errInternal   = errors.New("the record could not be decoded")
)

// errNextFile means that the header of another file stands where a record was expected, as after `cat a.pcap b.pcap`. The
// Reader then continues with that file.
var errNextFile = errors.New("another file begins")

// FormatError reports where a file stops being readable. Every datagram before
// Pos has been delivered.
type FormatError struct {
	Pos    int64  // byte position of the record in the uncompressed file
	Frame  int64  // counts from 1, as in Wireshark; 0 if the record is no frame
	Err    error  // one of the errors of this package
	Detail string // describes what was found
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("byte %d: %v: %s", e.Pos, e.Err, e.Detail)
}

func (e *FormatError) Unwrap() error { return e.Err }

func formatError(pos int64, err error, format string, args ...any) *FormatError {
	return &FormatError{Pos: pos, Err: err, Detail: fmt.Sprintf(format, args...)}
}
