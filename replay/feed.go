package replay

import (
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
)

type kind uint8

const (
	packet    kind = iota
	hole           // the range is missing
	end            // First is one past the stream's range
	heartbeat      // a recorded one; First is its sequence
)

// An item is one event of a stream.
type item struct {
	moldcast.Range
	kind   kind
	stream uint16
	time   moldcast.Stamp
	data   []byte // of a packet: framed messages in a feed, the datagram in a chunk
	reason moldcast.HoleReason
}

// A feed turns the pieces of one recording into items.
type feed struct {
	*Stream
	index  int
	repack bool
	size   int    // most framed bytes of a repacked packet
	window uint64 // recorded ns within which pieces are repacked

	src     source
	pos     moldcast.Seq // of the next item
	holeEnd moldcast.Seq // if above pos, a hole comes before rest
	reason  moldcast.HoleReason
	rest    moldcast.Messages // read and not used yet
	time    moldcast.Stamp    // of rest; it never decreases
	joined  []byte

	heartbeats markFeed
	head       item // valid until the next advance
	deferred   item // follows head if that is a heartbeat
}

// start opens the recording at a sequence, and reads the first item.
func (f *feed) start(from moldcast.Seq) (err error) {
	f.pos, f.holeEnd, f.rest = from, 0, moldcast.Messages{}
	if f.src, err = f.open(from); err != nil {
		return err
	}
	return f.advance()
}

// advance makes head the next item.
func (f *feed) advance() error {
	if f.head.kind == heartbeat {
		f.head = f.deferred
	} else if err := f.read(); err != nil {
		return err
	}
	at, due, err := f.heartbeats.before(&f.head)
	if due {
		f.deferred = f.head
		f.head.kind, f.head.time, f.head.data = heartbeat, at, nil
	}
	return err
}

// read makes head the next packet, hole or end.
func (f *feed) read() error {
	if err := f.fill(); err != nil {
		return err
	}
	f.head = item{Range: moldcast.Range{First: f.pos, Next: f.pos}, stream: uint16(f.index), time: f.time}
	switch {
	case f.pos < f.holeEnd:
		f.head.kind, f.head.reason = hole, f.reason
		f.head.Next, f.pos = f.holeEnd, f.holeEnd
	case f.rest.Len() == 0:
		f.head.kind = end
	case f.repack:
		return f.join()
	case len(f.rest.Framed()) > moldcast.MaxDatagram-moldcast.HeaderSize: // It was imported.
		f.head.data = f.take(max(1, f.rest.Fit(moldcast.MaxCount, f.size)))
	default:
		f.head.data = f.take(f.rest.Len())
	}
	return nil
}

// take extends head by n messages of rest, and returns their framed bytes.
func (f *feed) take(n int) []byte {
	taken, rest := f.rest.Split(n)
	f.rest, f.pos = rest, f.pos+moldcast.Seq(n)
	f.head.Next, f.head.time = f.pos, f.time
	return taken.Framed()
}

// join fills head with consecutive messages that are close enough in time.
func (f *feed) join() error {
	f.joined = append(f.joined[:0], f.take(1)...) // It may exceed the MTU alone.
	for start := f.time; ; {
		err := f.fill()
		n := f.rest.Fit(moldcast.MaxCount, f.size-len(f.joined))
		if err != nil || n == 0 || max(f.pos, f.holeEnd) > f.head.Next || uint64(f.time-start) > f.window {
			f.head.data = f.joined
			return err
		}
		f.joined = append(f.joined, f.take(n)...)
	}
}

// fill reads until it finds messages, a hole, or the end of the range.
func (f *feed) fill() error {
	for limit := f.Range.Next; f.rest.Len() == 0 && f.holeEnd <= f.pos && f.pos < limit; {
		p, err := f.src.Next()
		switch h, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole && h.Hole.Range.First < limit:
			f.holeEnd, f.reason = min(h.Hole.Range.Next, limit), h.Hole.Reason
		case isHole || errors.Is(err, io.EOF) || p.First >= limit:
			f.skipTo(limit)
		case err != nil:
			return err
		case p.Range().Next > f.pos:
			f.rest, _ = p.Msgs.Split(int(min(p.Range().Next, limit) - p.First))
			_, f.rest = f.rest.Split(int(max(f.pos, p.First) - p.First))
			f.time = max(f.time, p.Time)
			f.skipTo(p.First)
		}
	}
	return nil
}

// skipTo handles the numbers below q that the source has skipped without a hole.
func (f *feed) skipTo(q moldcast.Seq) {
	if f.sparse {
		f.pos = max(f.pos, q)
	} else {
		f.holeEnd, f.reason = q, moldcast.NotCaptured
	}
}
