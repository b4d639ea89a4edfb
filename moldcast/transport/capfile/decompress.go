package capfile

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/readahead"
	"github.com/pierrec/lz4/v4"
	"github.com/ulikunitz/xz"
	"github.com/ulikunitz/xz/lzma"
)

// The first bytes of compressed files.
var (
	magicGzip      = []byte("\x1f\x8b")
	magicZstd      = []byte("\x28\xb5\x2f\xfd")
	magicXZ        = []byte("\xfd7zXZ\x00")
	magicLZ4       = []byte("\x04\x22\x4d\x18")
	magicLegacyLZ4 = []byte("\x02\x21\x4c\x18")
	magicBzip2     = []byte("BZh")
)

// zstdDecoders lets the next file reuse a decoder's window, which has 2 GiB for a file from `zstd --long=31`.
var zstdDecoders = sync.Pool{New: func() any {
	// It fails only for a wrong option.
	z, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(1<<31))
	return z
}}

// Decompress returns the content of r, which may be plain, gzip, zstd, xz, lz4 or bzip2.
// Concatenated members of one kind are read as one.
// The returned function frees the decompressor, but does not close r.
func Decompress(r io.Reader) (out io.Reader, compressed bool, closer func(), err error) {
	br := bufio.NewReaderSize(r, 1<<16)
	magic, err := peekMagic(br)
	if err != nil && err != io.EOF {
		return nil, errors.Is(err, ErrCompressed), nil, err
	}
	closer, err = func() {}, nil
	switch {
	case bytes.HasPrefix(magic, magicGzip):
		out, err = gzip.NewReader(br)
	case bytes.HasPrefix(magic, magicZstd):
		z := zstdDecoders.Get().(*zstd.Decoder)
		out, err = z, z.Reset(br)
		closer = sync.OnceFunc(func() { zstdDecoders.Put(z) })
	case bytes.HasPrefix(magic, magicXZ):
		out, err = xz.NewReader(br)
	case bytes.HasPrefix(magic, magicLZ4), bytes.HasPrefix(magic, magicLegacyLZ4):
		out = lz4.NewReader(br)
	case bytes.HasPrefix(magic, magicBzip2):
		out = bzip2.NewReader(br)
	default:
		return br, false, closer, nil
	}
	if err != nil {
		return nil, true, nil, fmt.Errorf("%w: %v", ErrCompressed, err)
	}
	return out, true, closer, nil
}

// errDictionary has the default limit of package xz, which is twice the dictionary of `xz -9`.
var errDictionary = errors.New("its xz dictionary exceeds the limit of 128 MiB; recompress it with `xz -dc FILE | zstd -o new.pcap.zst`")

// CauseOf explains an error in reading the result of Decompress. It wraps ErrCompressed unless the file is only beyond a limit.
func CauseOf(err error) error {
	if _, isTooLarge := errors.AsType[*lzma.ErrDictSize](err); isTooLarge {
		return errDictionary
	}
	return fmt.Errorf("%w: %v", ErrCompressed, err)
}

// DecompressAhead is Decompress for a file that is read to its end: another goroutine decompresses up to 1 MiB in advance.
// That goroutine reads r until the returned function is called, which waits for it. So a read of r must not block for ever.
func DecompressAhead(r io.Reader) (out io.Reader, compressed bool, closer func(), err error) {
	content, compressed, closeContent, err := Decompress(r)
	if err != nil || !compressed {
		return content, compressed, closeContent, err
	}
	const buffers, size = 4, 256 << 10
	ahead, _ := readahead.NewReaderSize(content, buffers, size) // It fails only for wrong sizes.
	return ahead, true, func() {
		ahead.Close()
		closeContent()
	}, nil
}

// peekMagic returns the first bytes after any skippable frames, which zstd and lz4 have in common.
func peekMagic(r *bufio.Reader) ([]byte, error) {
	const header, skippable = 8, 0x184d2a50 // The lowest four bits may have any value.
	for {
		b, err := r.Peek(header)
		if err != nil || binary.LittleEndian.Uint32(b)&^0xf != skippable {
			return b, err
		}
		if _, err := r.Discard(header + int(binary.LittleEndian.Uint32(b[4:]))); err != nil {
			return nil, fmt.Errorf("%w: a skippable frame: %v", ErrCompressed, err)
		}
	}
}
