package record

import (
	"sync"

	"github.com/klauspost/compress/zstd"
)

// The constructors fail only for invalid options.
var (
	markCompressor = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithWindowSize(extentSize))
		return e
	})
	markDecompressor, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(MaxSize))
)

// PackMarks compresses a record of KindMarks, unless that gains nothing.
func PackMarks(r Record) Record {
	if packed := markCompressor().EncodeAll(r.Body, nil); len(packed) < len(r.Body) {
		r.Kind = KindPackedMarks
		r.Body = packed
	}
	return r
}

// encodedMarks returns the input of ParseMarks. It is nil for other kinds, and for damage.
func (r Record) encodedMarks() []byte {
	switch r.Kind {
	case KindMarks:
		return r.Body
	case KindPackedMarks:
		if body, err := markDecompressor.DecodeAll(r.Body, nil); err == nil {
			return body
		}
	}
	return nil
}
