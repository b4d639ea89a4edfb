package record

import (
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/block"
)

// ErrStale makes a reader look up a message again, because its file was closed.
var ErrStale = errors.New("the file was closed during the read")

// A File is an open journal or segment, from which records are read.
//
// One goroutine may close it while others read it, such as when a journal is deleted after it was rewritten as segments.
// Those readers get ErrStale, and find the messages in the file that has replaced it.
type File struct {
	Magic Magic // the random number with which each record of this file begins
	mu    sync.RWMutex
	f     vfs.File // nil after close
}

// Use runs fn with the open file, or returns ErrStale.
func (r *File) Use(fn func(vfs.File) error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.f == nil {
		return ErrStale
	}
	return fn(r.f)
}

// IsClosed reports whether Close was called.
func (r *File) IsClosed() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.f == nil
}

// ReadAt implements io.ReaderAt. After Close it returns ErrStale.
func (r *File) ReadAt(p []byte, at int64) (n int, err error) {
	err = r.Use(func(f vfs.File) error {
		n, err = f.ReadAt(p, at)
		return err
	})
	return n, err
}

// Close waits for running reads, and closes the file.
func (r *File) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.f != nil {
		_ = r.f.Close() // Durability depends on syncs, not on this.
		r.f = nil
	}
}

// read returns the bytes of an extent, which is a few records that are read at once. It reuses buf, which may be nil. Bytes
// beyond the end of the file are 0, so the records that a truncation has cut fail their checksum like any other damage.
func (r *File) read(e Extent, buf []byte) ([]byte, error) {
	buf = slices.Grow(buf[:0], int(e.Size))[:e.Size]
	rest := buf
	for _, s := range e.spans {
		part := rest[:s.End-s.At]
		n, err := r.ReadAt(part, s.At)
		if err != nil && err != io.EOF {
			return nil, err
		}
		clear(part[n:])
		rest = rest[len(part):]
	}
	return buf, nil
}

// Pieces returns the intact packets of an extent in sequence order. If s is not nil, they are valid only until its next use.
func (r *File) Pieces(e Extent, s *Scratch) ([]moldcast.Piece, error) {
	if s == nil {
		s = new(Scratch)
	}
	s.Reset()
	return r.AddPieces(e, s)
}

// AddPieces is like Pieces, but the packets of a journal stay valid, and in s.All, until s.Reset.
func (r *File) AddPieces(e Extent, s *Scratch) ([]moldcast.Piece, error) {
	s.bytes = slices.Grow(s.bytes, int(e.Size)) // If the bytes move, the earlier packets keep their old memory.
	data, err := r.read(e, s.bytes[len(s.bytes):])
	s.bytes = s.bytes[:len(s.bytes)+len(data)]
	first := len(s.pieces)
	for _, rec := range All(data, r.Magic) {
		switch {
		case rec.Kind == KindBlock && rec.Seqs() == e.Seqs(): // In a segment, an extent is one compressed block.
			return rec.decodeBlock(&s.block), nil
		case rec.Kind == KindPackets: // In a journal, it is several plain records.
			s.pieces = rec.appendPieces(s.pieces, e.Seqs())
		}
	}
	return s.pieces[first:], err
}

// ReadControls returns the intact control packets of an extent.
func (r *File) ReadControls(e Extent) (controls []moldcast.ControlPacket, err error) {
	buf, err := r.read(e, nil)
	for _, rec := range All(buf, r.Magic) {
		for m := range ParseControls(rec.encodedControls()) {
			controls = append(controls, m)
		}
	}
	return controls, err
}

// Scratch is memory for reading one extent after another.
type Scratch struct {
	bytes  []byte
	pieces []moldcast.Piece
	block  block.Buffer
}

// Reset ends the use of all that s holds.
func (s *Scratch) Reset() {
	s.bytes = s.bytes[:0]
	s.pieces = s.pieces[:0]
}

// All returns the packets that AddPieces has read from a journal.
func (s *Scratch) All() []moldcast.Piece { return s.pieces }

// Reserve makes room for so many times what s holds, which spares the garbage of growing step by step.
func (s *Scratch) Reserve(times int) {
	s.bytes = slices.Grow(s.bytes, times*len(s.bytes))
	s.pieces = slices.Grow(s.pieces, times*len(s.pieces))
}

// NewFile takes over f, whose records begin with m. The magic may be set later.
func NewFile(f vfs.File, m Magic) *File { return &File{Magic: m, f: f} }
