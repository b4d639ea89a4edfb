package venue

import (
	"errors"
	"io"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// offsets reconstructs the headers of IEX packets. Each header has a stream offset: the number of message bytes that
// precede the packet in its session. Messages that were repaired from a source without headers have none stored, but an
// answer needs it.
//
// The offset follows from a neighbour. If a stored packet has the offset 1000 and 80 bytes of messages, the next one has
// 1080. That works backwards too, but never across a hole, whose size in bytes is unknown.
//
// It is safe for concurrent use.
type offsets struct {
	// found caches computed headers, so that the next search in a long repaired range ends early.
	found *lru.Cache[position, moldcast.Header]
}

type position struct {
	view *store.View
	seq  moldcast.Seq
}

func newOffsets() offsets {
	found, _ := lru.New[position, moldcast.Header](1 << 16) // The size is positive.
	return offsets{found}
}

// complete gives each piece a header, and returns the first one. It removes the
// pieces whose offset cannot be known, because a wrong one would mislead the client.
func (o offsets) complete(a *answer) (moldcast.Header, error) {
	var kept []moldcast.Piece
	var next moldcast.Seq
	var following moldcast.Header // at next; zero if it is unknown
	for _, p := range a.pieces {
		if p.Header == (moldcast.Header{}) {
			var err error
			if p.First != next {
				following, err = o.headerAt(a.rec.View, p.First)
			}
			if err != nil && err != errMissing {
				return moldcast.Header{}, err
			}
			p.Header = moldcast.Header{Offset: following.Offset, Flags: following.Flags}
		}
		if p.Header != (moldcast.Header{}) {
			kept = append(kept, p)
		}
		next = p.Range().Next
		following = p.Header.After(len(p.Msgs.Framed()))
	}
	a.pieces = kept
	if len(kept) == 0 {
		return moldcast.Header{}, errMissing
	}
	return kept[0].Header, nil
}

// headerAt returns the offset and the flags of a packet that begins at q. The error is
// errMissing if holes separate q from every header, and from the start of the session.
func (o offsets) headerAt(v *store.View, q moldcast.Seq) (moldcast.Header, error) {
	start, bytes := q, 0
	var h moldcast.Header // at start
	for start > 1 && h == (moldcast.Header{}) {
		pieces, err := v.Pieces(start-1, true)
		if err != nil {
			break // A later header may still help.
		}
		p := moldcast.Below(pieces, start)[0]
		start = p.First
		bytes += len(p.Msgs.Framed())
		h = p.Header
		if h == (moldcast.Header{}) {
			h, _ = o.found.Get(position{v, start})
		}
	}
	if h == (moldcast.Header{}) {
		var err error
		h, err = headerFromLater(v, start)
		if err != nil {
			return moldcast.Header{}, err
		}
	}
	h = h.After(bytes)
	o.remember(v, q, h)
	return h, nil
}

// remember keeps the header at q for the start of its packet, where a search will look.
func (o offsets) remember(v *store.View, q moldcast.Seq, h moldcast.Header) {
	pieces, err := v.Pieces(max(q-1, 1), true)
	if err != nil || q <= 1 {
		return
	}
	p := moldcast.Below(pieces, q)[0]
	h.Offset -= uint64(len(p.Msgs.Framed()))
	o.found.Add(position{v, p.First}, h)
}

// headerFromLater derives the header at q from the next stored header, by subtracting the bytes between them. Message 1
// always has the offset 0, and needs only the flags, so a hole after it does no harm.
func headerFromLater(v *store.View, q moldcast.Seq) (moldcast.Header, error) {
	next, bytes := q, uint64(0)
	for cursor := v.Cursor(q); ; {
		switch p, err := cursor.NextHeld(); {
		case errors.Is(err, io.EOF):
			return moldcast.Header{}, errMissing
		case err != nil:
			return moldcast.Header{}, err
		case p.First != next && q != 1:
			return moldcast.Header{}, errMissing
		case p.Header == (moldcast.Header{}):
			next = p.Range().Next
			bytes += uint64(len(p.Msgs.Framed()))
		case q == 1:
			return moldcast.Header{Flags: p.Header.Flags}, nil
		default:
			return moldcast.Header{Flags: p.Header.Flags, Offset: p.Header.Offset - bytes}, nil
		}
	}
}
