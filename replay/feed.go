package replay

import (
	"errors"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/steady"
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
	time   moldcast.Stamp // corrected by package steady
	data   []byte         // of a packet: framed messages in a feed, the datagram in a chunk
	reason moldcast.HoleReason
	offset moldcast.Stamp // was added to the recorded time to correct steps
	fault  steady.Fault   // of the recorded time of a packet
}

// A feed turns the pieces of one recording into items.
type feed struct {
	*Stream
	index  int
	repack bool
	size   int    // most framed bytes of a repacked packet
	window uint64 // recorded ns within which pieces are repacked

	src     *steady.Reader
	pos     moldcast.Seq // of the next item
	holeEnd moldcast.Seq // if above pos, a hole comes before rest
	reason  moldcast.HoleReason
	rest    moldcast.Messages // read and not used yet
	time    moldcast.Stamp    // of rest; it never decreases
	fault   steady.Fault      // of rest, until an item carries it
	joined  []byte

	heartbeats markFeed
	head       item // valid until the next advance
	deferred   item // follows head if that is a heartbeat
}

// restart opens the recording again at head, which is a hole.
func (f *feed) restart() error {
	f.pos, f.holeEnd, f.rest = f.head.First, 0, moldcast.Messages{}
	if err := f.src.Reopen(f.pos); err != nil {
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
		f.head.kind, f.head.time, f.head.data, f.head.fault = heartbeat, at, nil, steady.Fault{}
	}
	return err
}

// read makes head the next packet, hole or end.
func (f *feed) read() error {
	if err := f.fill(); err != nil {
		return err
	}
	f.head = item{Range: moldcast.Range{First: f.pos, Next: f.pos}, stream: uint16(f.index), time: f.time, offset: f.src.Offset()}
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
	if f.fault.Kind != steady.None {
		f.head.fault, f.fault = f.fault, steady.Fault{}
	}
	return taken.Framed()
}

// join fills head with consecutive messages that are close enough in time.
func (f *feed) join() error {
	f.joined = append(f.joined[:0], f.take(1)...) // It may exceed the MTU alone.
	for start := f.time; ; {
		err := f.fill()
		n := f.rest.Fit(moldcast.MaxCount, f.size-len(f.joined))
		if err != nil || n == 0 || f.fault.Kind != steady.None || max(f.pos, f.holeEnd) > f.head.Next || uint64(f.time-start) > f.window {
			f.head.data = f.joined
			return err
		}
		f.joined = append(f.joined, f.take(n)...)
	}
}

// fill reads until it finds messages, a hole, or the end of the range.
func (f *feed) fill() error {
	for limit := f.Range.Next; f.rest.Len() == 0 && f.holeEnd <= f.pos && f.pos < limit; {
		p, fault, err := f.src.Next()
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
			f.time, f.fault = max(f.time, p.Time), fault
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
