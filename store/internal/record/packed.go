package record

import "github.com/klauspost/compress/zstd"

// This file compresses the records of control packets, such as heartbeats, when a segment is written. A journal stores them
// plain. The codec of package block does not cover them, so they get a zstd frame for each record.

// controlDecompressor is shared by all readers, and allocates no more than the largest record needs.
// The constructors of zstd fail only for invalid options.
var controlDecompressor, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(MaxSize))

// A ControlPacker compresses control packets. The zero value is ready for use. One goroutine owns it.
type ControlPacker struct{ compressor *zstd.Encoder }

// Pack compresses a record of KindControls, unless that gains nothing. Other records stay as they are.
func (p *ControlPacker) Pack(r Record) Record {
	if r.Kind != KindControls {
		return r
	}
	if p.compressor == nil {
		p.compressor, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithWindowSize(extentSize))
	}
	if packed := p.compressor.EncodeAll(r.Body, nil); len(packed) < len(r.Body) {
		r.Kind = KindPackedControls
		r.Body = packed
	}
	return r
}

// encodedControls returns the input of ParseControls. It is nil for other kinds, and for damage.
func (r Record) encodedControls() []byte {
	switch r.Kind {
	case KindControls, KindStrays:
		return r.Body
	case KindPackedControls:
		if body, err := controlDecompressor.DecodeAll(r.Body, nil); err == nil {
			return body
		}
	}
	return nil
}
