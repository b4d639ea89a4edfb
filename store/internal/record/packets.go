package record

import (
	"bytes"
	"iter"
	"sort"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/block"
)

// This file gets the packets out of a record, and has helpers for lists of them. A moldcast.Piece is one stored packet: some
// consecutive messages with their time. Whatever cannot be decoded is left out without an error. The caller finds it with
// Unreadable, and reports it as damaged.

// Packets yields the packets of a record of KindPackets, beginning with the one that
// contains from. It does not check the lengths of their messages.
func (r Record) Packets(from moldcast.Seq) iter.Seq[moldcast.Piece] {
	return func(yield func(moldcast.Piece) bool) {
		p := moldcast.Piece{First: r.First}
		for b := r.Body; ; {
			size := moldcast.ParsePiece(&p, b, p.Range().Next) // A packet begins where the previous one has ended.
			if size == 0 {                                     // The body ends here, or the rest is malformed.
				return
			}
			if p.Range().Next > from && !yield(p) {
				return
			}
			b = b[size:]
		}
	}
}

var decoders = sync.Pool{New: func() any { return new(block.Decoder) }}

// decodeBlock returns the messages of a record of KindBlock. If they cannot be
// decoded it returns none, so the caller treats them as damaged.
func (r Record) decodeBlock(buf *block.Buffer) []moldcast.Piece {
	d := decoders.Get().(*block.Decoder)
	defer decoders.Put(d)
	pieces, _ := d.Decode(buf, r.Body, block.MaxSize)
	return pieces
}

// AppendPackets appends all that Packets yields. It is several times faster, because it parses each packet in its place.
func (r Record) AppendPackets(dst []moldcast.Piece) []moldcast.Piece {
	next := r.First
	for b := r.Body; ; {
		dst = append(dst, moldcast.Piece{})
		p := &dst[len(dst)-1]
		size := moldcast.ParsePiece(p, b, next)
		if size == 0 {
			return dst[:len(dst)-1]
		}
		next = p.Range().Next
		b = b[size:]
	}
}

// appendPieces appends the messages of a record of KindPackets that lie within a
// range. It stops at a malformed packet, so the caller treats the rest as damaged.
func (r Record) appendPieces(dst []moldcast.Piece, within moldcast.Range) []moldcast.Piece {
	kept := len(dst)
	dst = r.AppendPackets(dst)
	for i := kept; i < len(dst); i++ {
		p := &dst[i]
		if p.Range().Next <= within.First {
			continue
		}
		if _, err := moldcast.ParseMessages(p.Msgs.Framed(), p.Msgs.Len()); err != nil || p.First >= within.Next {
			break
		}
		p.Clip(within)
		if kept < i {
			dst[kept] = *p
		}
		kept++
	}
	return dst[:kept]
}

// Clip returns the part of p that lies in r. They must overlap.
func Clip(p moldcast.Piece, r moldcast.Range) moldcast.Piece {
	p.Clip(r)
	return p
}

// SamePiece reports whether two packets are equal in everything that is stored.
func SamePiece(a, b *moldcast.Piece) bool {
	return a.First == b.First && a.Time == b.Time && a.Arrival == b.Arrival && a.Line == b.Line && a.Flags == b.Flags &&
		a.Header == b.Header && bytes.Equal(a.Msgs.Framed(), b.Msgs.Framed())
}

// Unreadable returns the parts of want that the pieces do not cover. The pieces
// are in sequence order.
func Unreadable(want moldcast.Range, pieces []moldcast.Piece) []moldcast.Range {
	var got moldcast.Set
	AddRanges(&got, pieces)
	return got.Missing(want)
}

// AddRanges adds the sequences of pieces to a set.
func AddRanges(to *moldcast.Set, pieces []moldcast.Piece) {
	for len(pieces) > 0 {
		n := Consecutive(pieces)
		to.Add(moldcast.Range{First: pieces[0].First, Next: pieces[n-1].Range().Next})
		pieces = pieces[n:]
	}
}

// Consecutive returns the number of pieces before the first gap between them.
func Consecutive(pieces []moldcast.Piece) int {
	for i := 1; i < len(pieces); i++ {
		if pieces[i].First != pieces[i-1].Range().Next {
			return i
		}
	}
	return len(pieces)
}

// From returns the pieces beginning with the one that contains q, or nil.
func From(pieces []moldcast.Piece, q moldcast.Seq) []moldcast.Piece {
	i := sort.Search(len(pieces), func(i int) bool { return pieces[i].Range().Next > q })
	if i == len(pieces) || pieces[i].First > q {
		return nil
	}
	return pieces[i:]
}
