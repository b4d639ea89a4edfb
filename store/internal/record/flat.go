package record

import (
	"encoding/binary"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/block"
)

// A Flat holds the leading messages of a block as bytes and offsets, which is all that a retransmission needs. Compared with the packets,
// it is faster to decode, takes a third of the memory, and yields an answer with one copy.
type Flat struct {
	first  moldcast.Seq
	framed []byte
	starts []uint32 // of each message in framed, and then its end
}

// Flat reads an extent of a segment, at least up to the message before next, which lies after its first one. It returns nil if
// the block has gaps or is damaged. Pieces then has the details.
func (r *File) Flat(e Extent, next moldcast.Seq) (*Flat, error) {
	data, err := r.read(e, nil)
	d := decoders.Get().(*block.Decoder)
	defer decoders.Put(d)
	for _, rec := range All(data, r.Magic) {
		if rec.Kind != KindBlock || rec.Seqs() != e.Seqs() {
			continue
		}
		leading, total, err := d.DecodeMessages(rec.Body, int(min(next, e.Next)-e.First))
		if err == nil && uint64(total) == e.Seqs().Len() {
			return flatten(e.First, leading), nil
		}
	}
	return nil, err
}

func flatten(first moldcast.Seq, all moldcast.Messages) *Flat {
	f := &Flat{first: first, framed: all.Framed(), starts: make([]uint32, all.Len()+1)}
	at := uint32(0)
	for i := range all.Len() {
		at += moldcast.LengthSize + uint32(binary.BigEndian.Uint16(f.framed[at:]))
		f.starts[i+1] = at
	}
	return f
}

// Has reports whether f, which may be nil, has the message q of its block.
func (f *Flat) Has(q moldcast.Seq) bool { return f != nil && q-f.first < moldcast.Seq(len(f.starts)-1) }

// AddFlat is Add for a block, which must have the message a.Next.
func (a *Answer) AddFlat(f *Flat) {
	starts := f.starts[a.Next-f.first:]
	left := len(starts) - 1
	n := a.atLeast(sort.Search(min(a.Count, left), func(i int) bool { return int(starts[i+1]-starts[0]) > a.Size }))
	a.take(moldcast.MessagesOf(f.framed[starts[0]:starts[n]], n), left)
}
