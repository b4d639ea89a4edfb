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

// A position names the packet of a recording that begins with the message seq.
type position struct {
	view *store.View
	seq  moldcast.Seq
}

// isKnownHeader reports whether a header was stored or computed. A message that was repaired without one has the zero Header.
func isKnownHeader(h moldcast.Header) bool { return h != moldcast.Header{} }

// mayReadDisk lets View.Pieces wait for the disk. That method returns the packets of one read, of which the first contains the
// given message. moldcast.Below then cuts off the messages from a number on.
const mayReadDisk = true

func newOffsets() offsets {
	found, _ := lru.New[position, moldcast.Header](1 << 16) // The size is positive.
	return offsets{found}
}

// complete gives each piece (stored packet) of an answer a header, and returns the first header. It removes the pieces whose
// offset cannot be known, because a wrong one would mislead the client.
func (o offsets) complete(a *answer) (moldcast.Header, error) {
	var kept []moldcast.Piece
	var next moldcast.Seq         // the message after the previous piece
	var following moldcast.Header // at next; zero if it is unknown
	for _, p := range a.pieces {
		if !isKnownHeader(p.Header) {
			var err error
			if p.First != next { // No piece directly precedes it, so the recording must be searched.
				following, err = o.headerAt(a.rec.View, p.First)
			}
			if err != nil && err != errMissing {
				return moldcast.Header{}, err
			}
			p.Header = moldcast.Header{Offset: following.Offset, Flags: following.Flags}
		}
		if isKnownHeader(p.Header) {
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
	// Walk back to a packet with a known header, and add up the bytes of the messages from its start to q.
	start, bytes := q, 0
	var h moldcast.Header // at start
	for start > 1 && !isKnownHeader(h) {
		pieces, err := v.Pieces(start-1, mayReadDisk)
		if err != nil {
			break // A later header may still help.
		}
		p := moldcast.Below(pieces, start)[0]
		start = p.First
		bytes += len(p.Msgs.Framed())
		h = p.Header
		if !isKnownHeader(h) {
			h, _ = o.found.Get(position{v, start})
		}
	}
	if !isKnownHeader(h) {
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

// remember caches the header h of the packet at q. A search walks back from packet to packet, so the entry is converted to the
// start of the packet that has the message before q.
func (o offsets) remember(v *store.View, q moldcast.Seq, h moldcast.Header) {
	pieces, err := v.Pieces(max(q-1, 1), mayReadDisk)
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
		case p.First != next && q != 1: // A hole lies between.
			return moldcast.Header{}, errMissing
		case !isKnownHeader(p.Header):
			next = p.Range().Next
			bytes += uint64(len(p.Msgs.Framed()))
		case q == 1:
			return moldcast.Header{Flags: p.Header.Flags}, nil
		default:
			return moldcast.Header{Flags: p.Header.Flags, Offset: p.Header.Offset - bytes}, nil
		}
	}
}
