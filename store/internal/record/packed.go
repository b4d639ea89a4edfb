package record

import "github.com/klauspost/compress/zstd"

// The constructors of zstd fail only for invalid options.
var markDecompressor, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(MaxSize))

// A MarkPacker compresses marks. The zero value is ready for use. One goroutine owns it.
type MarkPacker struct{ compressor *zstd.Encoder }

// Pack compresses a record of KindMarks, unless that gains nothing.
func (p *MarkPacker) Pack(r Record) Record {
	if p.compressor == nil {
		p.compressor, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithWindowSize(extentSize))
	}
	if packed := p.compressor.EncodeAll(r.Body, nil); len(packed) < len(r.Body) {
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
