package replay

import (
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store/steady"
)

// A kind says what an item stands for.
type kind uint8

const (
	packet    kind = iota // a datagram with messages; the range is empty if the venue has not numbered them
	hole                  // the recording lacks the messages of the range
	end                   // First is one past the stream's range
	heartbeat             // a recorded heartbeat; First is its sequence number
	omitted               // an unnumbered packet that cannot be converted to MoldUDP64; it is only counted
)

// An item is one event of a stream, on its way from the goroutine that reads the disk (readAhead) to the one that sends
// (the conductor).
type item struct {
	moldcast.Range
	kind   kind
	stream uint16         // the index in Config.Streams
	size   uint32         // of the messages, without framing
	time   moldcast.Stamp // corrected by a steady.Reader
	data   []byte         // the datagram; for MoldUDP64, readAhead.add puts the header in front of it
	reason moldcast.HoleReason
	offset moldcast.Stamp // what was added to the recorded time to correct steps of the clock
	fault  steady.Fault   // of the recorded time of a packet
}

// A track turns one recording into the items that a replay plays: packets, holes, heartbeats and the end. The archive
// returns pieces, which are the stored messages of one received packet. Usually one piece becomes one packet, but a piece
// may also be split, or joined with its neighbours.
//
// It is an iterator: head is the current item, and advance moves on. What is left to play lies in this order:
//
//	pos              holeEnd                     Range.Next
//	 │ missing, if any │ rest │ unread pieces of src │
//
// The read-ahead goroutine owns the tracks. native.go has the methods for other feeds than MoldUDP64.
// The embedded Stream is the caller's description of what to play: its Range of messages, and how to open the recording.
type track struct {
	*Stream
	index      int
	repack     bool   // join messages into fuller packets than were recorded
	repackSize int    // most framed bytes of a repacked packet
	repackSpan uint64 // recorded ns within which pieces are joined into one packet

	src     *steady.Reader
	pos     moldcast.Seq // the first message that no item has covered yet
	holeEnd moldcast.Seq // if it is above pos, the messages from pos up to it are missing
	reason  moldcast.HoleReason
	rest    moldcast.Messages // the messages of the current piece that no item has covered yet
	time    moldcast.Stamp    // of rest; it never decreases
	fault   steady.Fault      // of rest, until an item carries it
	joined  []byte            // the buffer of joinPieces

	encoder  *feed.Encoder       // nil unless the stream is native, which means sent in its venue's own packets
	flags    moldcast.PieceFlags // of rest
	header   moldcast.Header     // of rest
	datagram []byte              // the buffer for a native packet
	venue    venueControls       // the recorded packets without sequence numbers, such as heartbeats; unset for MoldUDP64

	heartbeats recordedHeartbeats
	head       item // the current item; it is valid until the next advance
	deferred   item // the item that follows head, if head is inserted
	isInserted bool // head is a MoldUDP64 heartbeat, or the packet that begins a later loop
}

// begin makes head the first item from the message first on. since limits the control packets before it; see Stream.Since.
func (f *track) begin(clock *steady.Clock, first moldcast.Seq, since moldcast.Stamp) (err error) {
	f.encoder, _ = f.newEncoder() // New has checked the feed.
	f.pos = first
	renews := f.beginsWithRenewal() && first == f.Range.First
	if renews {
		since = math.MaxInt64 // What the venue has sent before its first message does not fit between two loops.
	}
	if f.foreign() {
		f.openControls(since)
	}
	f.src, err = clock.NewReader(f.open, first)
	if err != nil {
		return err
	}
	f.src.Uncorrected = f.uncorrected
	if err := f.advance(); err != nil {
		return err
	}
	if renews {
		f.insertRenewal()
	}
	return nil
}

// deferHead makes room for an inserted item.
func (f *track) deferHead() {
	f.deferred = f.head
	f.isInserted = true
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

// advance makes head the next item. If a recorded MoldUDP64 heartbeat belongs before that item, head becomes the heartbeat,
// and the item waits in deferred.
func (f *track) advance() error {
	if f.isInserted {
		f.isInserted = false
		f.head = f.deferred
	} else if err := f.read(); err != nil {
		return err
	}
	at, due, err := f.heartbeats.before(&f.head)
	if due {
		f.deferHead()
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
	f.head = item{First: f.pos, Next: f.pos, stream: uint16(f.index), time: f.time, offset: f.src.Offset()}
	isAtHole := f.pos < f.holeEnd
	if f.venue.Controls != nil && !isAtHole {
		if found, err := f.readControl(); found || err != nil {
			return err
		}
	}
	switch {
	case isAtHole:
		f.head.kind = hole
		f.head.reason = f.reason
		f.head.Next = f.holeEnd
		f.pos = f.holeEnd
	case f.rest.Len() == 0:
		f.head.kind = end
	case f.encoder != nil && f.encoder.IsRemainder(f.rest):
		f.consume(f.rest.Len()) // They were part of an earlier datagram, which the archive has stored whole.
		return f.read()
	case f.encoder != nil:
		f.encode()
	case f.tooLong():
		return fmt.Errorf("message %d does not fit into a MoldUDP64 packet; replay the recording without conversion", f.pos)
	case f.repack:
		return f.joinPieces()
	case len(f.rest.Framed()) > moldcast.MaxDatagram-moldcast.HeaderSize: // Only an imported piece can exceed a datagram.
		f.head.data = f.consume(max(1, f.rest.Fit(moldcast.MaxCount, f.repackSize)))
	default:
		f.head.data = f.consume(f.rest.Len())
	}
	return nil
}

// room returns how many of n messages fit into head. A packet must end where a range begins or ends that the user has chosen
// to drop (Stream.Cuts), so that exactly those messages are lost.
func (f *track) room(n int) int {
	sent := f.onWire(f.head.Range)
	return int(min(moldcast.Seq(n), f.Cuts.NextCut(sent.First)-sent.Next))
}

// consume extends head by up to n messages of rest, and returns their framed bytes.
func (f *track) consume(n int) []byte {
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

// joinPieces repacks: it fills head with consecutive messages, up to repackSize bytes and repackSpan of recorded time.
func (f *track) joinPieces() error {
	f.joined = append(f.joined[:0], f.consume(1)...) // It may exceed the MTU alone.
	for start := f.time; ; {
		err := f.fill()
		n := f.rest.Fit(f.room(moldcast.MaxCount), f.repackSize-len(f.joined))
		adjacent := max(f.pos, f.holeEnd) <= f.head.Next
		isCloseInTime := f.fault.Kind == moldcast.NoFault && uint64(f.time-start) <= f.repackSpan // A faulty time proves nothing.
		if err != nil || n == 0 || !adjacent || !isCloseInTime {
			f.head.data = f.joined
			return err
		}
		f.joined = append(f.joined, f.consume(n)...)
	}
}

// fill reads until it finds messages, a hole, or the end of the range.
func (f *track) fill() error {
	for limit := f.Range.Next; f.rest.Len() == 0 && f.holeEnd <= f.pos && f.pos < limit; {
		p, fault, err := f.src.Next()
		switch h, isHole := errors.AsType[*moldcast.HoleError](err); {
		case isHole && h.Hole.Range.First < limit:
			f.missingUpTo(min(h.Hole.Range.Next, limit), h.Hole.Reason)
		case isHole || errors.Is(err, io.EOF) || p.First >= limit: // Nothing more is stored within the range.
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
