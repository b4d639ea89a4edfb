package soup

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/escape"
)

// Kind says what an Event reports, and which of its fields are set.
type Kind uint8

// The kinds of events. If the login requests a snapshot, Accepted is followed by
// NoSnapshot or by the last three kinds.
const (
	Accepted      Kind = iota + 1 // Session; First, which may be above or below the requested number
	Data                          // First, Msgs; also Packets if the login requests packets or arrival times
	Alive                         // a heartbeat
	Gap                           // Range, which the server lacks and is waiting for
	Hole                          // Range, which the server has lost; it closes the connection
	Debug                         // Text
	End                           // First is one past the last message of the session
	NoSnapshot                    // the messages begin at the start of the session
	Snapshot                      // First, Size, Sum; the caller decides whether Size is too large
	SnapshotBytes                 // Bytes, which are not verified yet
	SnapshotDone                  // the size and the hash are correct
)

// Event is something that the server sent. It is valid until the next Receive.
type Event struct {
	Kind     Kind
	Session  moldcast.Session // padded as in the login; on the right for a Blank login
	First    moldcast.Seq
	Msgs     moldcast.Messages
	Packets  []Packet // cover Msgs; see NextPacket
	cutBytes int      // the framed bytes of Packets[0] that Cut has removed before Msgs
	Range    moldcast.Range
	Text     string   // printable ASCII, at most 1,024 bytes
	Size     uint64   // of the snapshot, in bytes
	Sum      [32]byte // its SHA-256
	Bytes    []byte   // its next 1 to MaxSnapshotData bytes
}

// Cut removes the first n messages from a Data event, and returns them as an event.
func (e *Event) Cut(n int) Event {
	head := *e
	head.Msgs, e.Msgs = e.Msgs.Split(n)
	e.First += moldcast.Seq(n)
	begin := head.First // of the packet in which the rest begins
	for len(e.Packets) > 0 && e.Packets[0].Next <= e.First {
		begin = e.Packets[0].Next
		e.Packets = e.Packets[1:]
		e.cutBytes = 0
	}
	// Some headers have the byte offset of their first message, so NextPacket must know how much of the packet was cut off.
	_, inPacket := head.Msgs.Split(int(begin - head.First))
	e.cutBytes += len(inPacket.Framed())
	return head
}

// NextPacket removes and returns the messages of the first packet of a Data event.
// If the server sends no packets, that is all of them.
func (e *Event) NextPacket() (p moldcast.Piece) {
	n := e.Msgs.Len()
	if len(e.Packets) > 0 {
		n = min(n, int(e.Packets[0].Next-e.First))
		p.Header = e.Packets[0].Header.After(e.cutBytes)
		p.Time = e.Packets[0].Time
	}
	p.First = e.First
	p.Msgs = e.Cut(n).Msgs
	return p
}

// batchBytes is the size at which a Data event is complete.
const batchBytes = 64 << 10

// Client is the receiving end of one SoupBinTCP connection, as a state machine without a socket or a clock. Its owner sends
// the Output, passes received bytes to Receive, calls Poll for heartbeats, and limits each wait. After any error, the owner
// must close the connection.
//
// Messages carry no sequence numbers, so the Client counts them from the number with which the server accepted the login.
// It joins consecutive messages into one Data event.
//
// As an extension, a login may request a snapshot of an application's state before the messages. It may also request the
// packets in which the messages once arrived, or their arrival times. The server then announces each packet in a frame
// before its messages.
type Client struct {
	login    Login
	state    clientState
	next     moldcast.Seq     // of the next message
	sent     moldcast.Instant // when Output last returned bytes
	snapshot snapshotCheck

	partial []byte // the start of an incomplete frame
	out     []byte
	batch   batch    // collects the messages of the next Data event
	events  [2]Event // the memory for the result of Receive
}

type clientState uint8

const (
	loggingIn clientState = iota
	beforeSnapshot
	inSnapshot
	streaming
	closed
)

// NewClient returns a client whose first output is the login.
func NewClient(now moldcast.Instant, l Login) *Client {
	return &Client{login: l, out: appendLogin(nil, l), sent: now}
}

// Output returns the bytes to send now. They are valid until Poll or Logout.
func (c *Client) Output(now moldcast.Instant) []byte {
	out := c.out
	if len(out) > 0 {
		c.out = out[:0]
		c.sent = now
	}
	return out
}

// Next returns the sequence of the next message, or 0 before Accepted.
func (c *Client) Next() moldcast.Seq { return c.next }

// Logout makes the server close the connection. Do not call Receive afterwards.
func (c *Client) Logout() {
	if c.state != closed {
		c.state = closed
		c.out = appendFrame(c.out, typeLogout, "")
	}
}

// Receive consumes the first n bytes of b. Call it again with the rest. It
// returns at most two events, which precede the error. An error is a
// *RejectedError or wraps ErrProtocol.
func (c *Client) Receive(b []byte) (n int, events []Event, err error) {
	c.batch.restart()
	events, wantsPackets := c.events[:0], c.login.WantsPackets()
	first := c.next - moldcast.Seq(c.batch.held) // The batch may still hold the start of an incomplete packet.
	var other Event                              // any event but Data; it ends the loop, so that it follows the messages before it
	for n < len(b) && c.batch.size < batchBytes && other.Kind == 0 && err == nil {
		frame, used := c.cutFrame(b[n:])
		n += used
		switch {
		case frame == nil: // It is incomplete.
		case len(frame) < HeaderSize:
			err = ErrEmptyFrame
		case frame[2] != typeSequenced || c.state != streaming: // The type follows the length.
			other, err = c.control(frame[2], frame[HeaderSize:])
		case c.next == math.MaxUint64:
			err = ErrSequence
		default:
			err = c.batch.check(frame[HeaderSize:], wantsPackets)
			if err == nil {
				c.next++
				c.batch.add(frame[HeaderSize:], c.next)
			}
		}
	}
	if b := &c.batch; b.count > 0 {
		events = append(events, Event{Kind: Data, First: first, Msgs: moldcast.MessagesOf(b.msgs[:b.size], b.count), Packets: b.packets})
	}
	if other.Kind != 0 {
		events = append(events, other)
	}
	return n, events, err
}

// cutFrame consumes some of b. It returns a frame if those bytes complete one.
func (c *Client) cutFrame(b []byte) (frame []byte, used int) {
	if size := frameSize(b); len(c.partial) == 0 && size <= len(b) {
		return b[:size:size], size
	}
	used = min(len(b), frameSize(c.partial)-len(c.partial))
	c.partial = append(c.partial, b[:used]...)
	if len(c.partial) == frameSize(c.partial) {
		frame, c.partial = c.partial, c.partial[:0]
	}
	return frame, used
}

// frameSize returns the size of the frame that begins b, as far as it is known.
func frameSize(b []byte) int {
	if len(b) < 2 {
		return 2
	}
	return 2 + int(binary.BigEndian.Uint16(b))
}

// fixedSizes has the size of the payload for the types of frames that have only one.
var fixedSizes = map[byte]int{typeAccepted: acceptedSize, typeRejected: 1, typeBeat: 0, typeEnd: 0}

// control handles every frame except an expected message.
func (c *Client) control(typ byte, payload []byte) (Event, error) {
	if size, fixed := fixedSizes[typ]; fixed && len(payload) != size {
		return Event{}, ErrFrameSize
	}
	switch {
	case c.batch.isWithinPacket(): // No other frame may come between the messages of a packet.
		return Event{}, fmt.Errorf("%w: frame %q before its end", ErrPacket, typ)
	case typ == typeDebug && c.login.Times && bytes.HasPrefix(payload, []byte(timePrefix)):
		return Event{}, c.batch.beginTimed(payload, c.next) // It announces a packet with its arrival time.
	case typ == typeDebug:
		return c.debug(payload)
	case typ == typeBeat:
		return Event{Kind: Alive}, nil
	case typ == typeAccepted && c.state == loggingIn:
		return c.accepted(payload)
	case typ == typeRejected && c.state == loggingIn:
		c.state = closed
		return Event{}, &RejectedError{Code(payload[0])}
	case typ == typeEnd && c.state == streaming:
		c.state = closed
		return Event{Kind: End, First: c.next}, nil
	case typ == typeUnsequenced && c.state == streaming && c.login.WantsPackets():
		return Event{}, c.batch.begin(payload, c.next) // It announces a packet with its header.
	case typ == typeUnsequenced && c.login.WantsSnapshot():
		return c.snapshotPacket(payload)
	}
	return Event{}, fmt.Errorf("%w: %q", ErrType, typ)
}

func (c *Client) accepted(payload []byte) (Event, error) {
	session := padRight(moldcast.Session(payload))
	if requested := c.login.Session; requested != Blank {
		if !SameName(session, requested) {
			return Event{}, fmt.Errorf("%w: %v, not %v", ErrSession, session, requested)
		}
		session = requested // It keeps the caller's padding.
	}
	first, err := parseNumber(payload[len(session):])
	if err != nil {
		return Event{}, err
	}
	if first == 0 {
		return Event{}, fmt.Errorf("%w: accepted at 0", ErrSequence)
	}
	c.state = streaming
	c.next = moldcast.Seq(first)
	if c.login.WantsSnapshot() {
		c.state = beforeSnapshot
	}
	return Event{Kind: Accepted, Session: session, First: c.next}, nil
}

// debug returns a Gap or a Hole for a debug text that has exactly the form of one, and a Debug event for any other.
func (c *Client) debug(payload []byte) (Event, error) {
	text := strings.Map(printable, string(payload[:min(len(payload), maxDebug)]))
	kind, format := Hole, holeFormat
	if strings.HasPrefix(text, "gap") {
		kind, format = Gap, gapFormat
	}
	var first, last moldcast.Seq
	_, _ = fmt.Sscanf(text, format, &first, &last) // The comparison below finds any mismatch.
	missing := moldcast.Range{First: first, Next: last + 1}
	switch {
	case !c.loggedIn() || text != fmt.Sprintf(format, first, last) || missing.Next <= first:
		return Event{Kind: Debug, Text: text}, nil
	case first != c.next: // Missing messages must begin at the next one.
		return Event{}, fmt.Errorf("%w: %s at %d", ErrSequence, text, c.next)
	}
	return Event{Kind: kind, Range: missing}, nil
}

func printable(r rune) rune {
	if escape.IsUnprintable(r) {
		return '.'
	}
	return r
}

func (c *Client) loggedIn() bool { return c.state != loggingIn && c.state != closed }

// Poll adds a heartbeat to the output if one is due. Call Output next.
func (c *Client) Poll(now moldcast.Instant) {
	if c.loggedIn() && now.Sub(c.sent) >= Beat {
		c.out = appendFrame(c.out, typeClientBeat, "")
	}
}
