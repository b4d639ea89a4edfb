package capfile

import (
	"fmt"
	"io"
	"os"

	"github.com/moldtape/moldtape/moldcast"
)

// A BinaryInput is the file or pipe from which a publisher takes the messages that it sends. The format is Nasdaq's
// BinaryFILE, in which each message follows its length, and it may be compressed. Unlike a plain BinaryReader, it refuses a
// message that fits no datagram, and its errors name the file.
type BinaryInput struct {
	// Live is set if Next may wait for another process, as it does on a pipe.
	Live bool

	name        string
	in          io.Reader
	file        *os.File      // nil for stdin
	reader      *BinaryReader // nil before the first Next
	freeDecoder func()
}

// OpenBinaryInput opens a file, or stdin for the name "-". It reads nothing yet,
// so that a publisher can send heartbeats while a pipe is empty.
func OpenBinaryInput(name string, stdin io.Reader) (*BinaryInput, error) {
	if name == "-" {
		return &BinaryInput{Live: true, name: "stdin", in: stdin}, nil
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil || info.IsDir() {
		file.Close()
		return nil, fmt.Errorf("%s is not a readable file; want a BinaryFILE", name)
	}
	return &BinaryInput{Live: !info.Mode().IsRegular(), name: name, in: file, file: file}, nil
}

// Next returns a message that is valid until the next call, or io.EOF. Any other
// error names the file and the byte.
func (s *BinaryInput) Next() ([]byte, error) {
	if s.reader == nil {
		content, _, free, err := Decompress(s.in)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
		s.reader, s.freeDecoder = NewBinaryReader(content), free
		s.reader.isLive = s.Live
	}
	at := s.reader.Pos()
	msg, err := s.reader.Next()
	if len(msg) > moldcast.MaxMessage {
		err = fmt.Errorf("the message has %d bytes; a datagram carries at most %d", len(msg), moldcast.MaxMessage)
	}
	if err != nil && err != io.EOF {
		return nil, fmt.Errorf("%s: byte %d: %w", s.name, at, err)
	}
	return msg, err
}

// Close closes the file. If the input is live, another goroutine may still be in Next, so the decompressor is not freed.
func (s *BinaryInput) Close() {
	if !s.Live && s.reader != nil {
		s.freeDecoder()
	}
	if s.file != nil {
		s.file.Close()
	}
}
