package replay

import (
	"errors"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store/steady"
)

type kind uint8

const (
	packet    kind = iota // an unsequenced one has an empty range
	hole                  // the range is missing
	end                   // First is one past the stream's range
	heartbeat             // a recorded one; First is its sequence
	omitted               // an unsequenced packet that cannot be converted
)

// An item is one event of a stream.
type item struct {
	moldcast.Range
	kind   kind
	stream uint16
	size   uint32         // of the messages, without framing
	time   moldcast.Stamp // corrected by a steady.Reader
	data   []byte         // the datagram; a track leaves the MoldUDP64 header to the chunk
	reason moldcast.HoleReason
	offset moldcast.Stamp // was added to the recorded time to correct steps
	fault  steady.Fault   // of the recorded time of a packet
}

// A track turns the pieces of one recording into items.
type track struct {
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

	encoder  *feed.Encoder       // nil unless the stream is native
	flags    moldcast.PieceFlags // of rest
	header   moldcast.Header     // of rest
	datagram []byte
	venue    venueControls

	heartbeats controlFeed
	head       item // valid until the next advance
	deferred   item // follows head if that is a heartbeat
}

// begin makes head the first item. The time is as in Stream.Since.
func (f *track) begin(clock *steady.Clock, first moldcast.Seq, since moldcast.Stamp) (err error) {
	f.encoder, _ = f.newEncoder() // New has checked the feed.
	f.pos = first
	if f.foreign() {
		f.openControls(since)
	}
	f.src, err = clock.NewReader(f.open, first)
	if err != nil {
		return err
	}
	f.src.Uncorrected = f.uncorrected
	return f.advance()
}

// restart opens the recording again at head, which is a hole.
func (f *track) restart() error {
	f.pos = f.head.First
	f.holeEnd = 0
	f.rest = moldcast.Messages{}
	if err := f.src.Reopen(f.pos); err != nil {
		return err
	}
	return f.advance()
}

// advance makes head the next item.
func (f *track) advance() error {
	if f.head.kind == heartbeat && f.encoder == nil {
		f.head = f.deferred
	} else if err := f.read(); err != nil {
		return err
	}
	at, due, err := f.heartbeats.before(&f.head)
	if due {
		f.deferred = f.head
		f.head.kind = heartbeat
		f.head.time = at
		f.head.data = nil
		f.head.fault = steady.Fault{}
	}
	return err
}

// read makes head the next packet, hole, end, or control packet of a venue.
func (f *track) read() error {
	if err := f.fill(); err != nil {
		return err
	}
	f.head = item{Range: moldcast.Range{First: f.pos, Next: f.pos}, stream: uint16(f.index), time: f.time, offset: f.src.Offset()}
	if f.venue.Controls != nil && f.pos >= f.holeEnd {
		if found, err := f.readControl(); found || err != nil {
			return err
		}
	}
	switch {
	case f.pos < f.holeEnd:
		f.head.kind = hole
		f.head.reason = f.reason
		f.head.Next = f.holeEnd
		f.pos = f.holeEnd
	case f.rest.Len() == 0:
		f.head.kind = end
	case f.encoder != nil && f.encoder.IsRemainder(f.rest):
		f.take(f.rest.Len())
		return f.read()
	case f.encoder != nil:
		f.encode()
	case f.tooLong():
		return fmt.Errorf("message %d does not fit into a MoldUDP64 packet; replay the recording without conversion", f.pos)
	case f.repack:
		return f.join()
	case len(f.rest.Framed()) > moldcast.MaxDatagram-moldcast.HeaderSize: // It was imported.
		f.head.data = f.take(max(1, f.rest.Fit(moldcast.MaxCount, f.size)))
	default:
		f.head.data = f.take(f.rest.Len())
	}
	return nil
}

// room returns how many of n messages head can take before the next cut.
func (f *track) room(n int) int {
	return int(min(moldcast.Seq(n), f.Cuts.NextCut(f.head.First)-f.head.Next))
}

// take extends head by up to n messages of rest, and returns their framed bytes.
func (f *track) take(n int) []byte {
	n = f.room(n)
	taken, rest := f.rest.Split(n)
	f.rest = rest
	f.pos += moldcast.Seq(n)
	f.header = f.header.After(len(taken.Framed()))
	f.head.Next = f.pos
	f.head.time = f.time
	f.head.size += uint32(len(taken.Framed()) - n*moldcast.LengthSize)
	if f.fault.Kind != moldcast.NoFault {
		f.head.fault = f.fault
		f.fault = steady.Fault{}
	}
	return taken.Framed()
}

// join fills head with consecutive messages that are close enough in time.
func (f *track) join() error {
	f.joined = append(f.joined[:0], f.take(1)...) // It may exceed the MTU alone.
	for start := f.time; ; {
		err := f.fill()
		n := f.rest.Fit(f.room(moldcast.MaxCount), f.size-len(f.joined))
		adjacent := max(f.pos, f.holeEnd) <= f.head.Next
		isCloseInTime := f.fault.Kind == moldcast.NoFault && uint64(f.time-start) <= f.window // A faulty time proves nothing.
		if err != nil || n == 0 || !adjacent || !isCloseInTime {
			f.head.data = f.joined
			return err
		}
		f.joined = append(f.joined, f.take(n)...)
	}
}

// fill reads until it finds messages, a hole, or the end of the range.
func (f *track) fill() error {
	for limit := f.Range.Next; f.rest.Len() == 0 && f.holeEnd <= f.pos && f.pos < limit; {
		p, fault, err := f.src.Next()
		switch h, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole && h.Hole.Range.First < limit:
			f.missingUpTo(min(h.Hole.Range.Next, limit), h.Hole.Reason)
		case isHole || errors.Is(err, io.EOF) || p.First >= limit:
			f.missingUpTo(limit, moldcast.NotCaptured)
		case err != nil:
			return err
		default:
			f.use(p, fault)
		}
	}
	return nil
}

// use sets rest to the messages of p that lie between pos and the end of the range.
func (f *track) use(p *moldcast.Piece, fault steady.Fault) {
	p.Clip(moldcast.Range{First: f.pos, Next: f.Range.Next})
	f.rest = p.Msgs
	f.flags = p.Flags
	f.header = p.Header
	f.time = max(f.time, p.Time)
	f.fault = fault
	f.missingUpTo(p.First, moldcast.NotCaptured) // The cursor may have skipped numbers without a hole.
}

// missingUpTo notes that the messages from pos to next are a hole, if there are any.
func (f *track) missingUpTo(next moldcast.Seq, reason moldcast.HoleReason) {
	f.holeEnd = next
	f.reason = reason
}
