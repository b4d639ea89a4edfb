// Package feed reads and writes the datagrams of market data feeds. A venue's [Framing]
// is a file of its own, or a [FramingSpec]. The rest of moldtape sees only a [Packet].
//
// A framing converts the messages to the form of MoldUDP64: each follows its
// length as a big-endian u16. If the venue counts a length field as a part of the
// message, that field stays in the message.
//
// In the tables of this package, LE is little-endian and BE is big-endian. The
// specifications are collected at github.com/Open-Markets-Initiative/Directory.
package feed

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// The names of the feeds that other packages have code for.
const (
	CboeName = "cboe-pitch"
	CMEName  = "cme-mdp3"
	IEXName  = "iex-tp"
	MEMXName = "memx"
	NYSEName = "nyse-pillar"
)

// Framing reads and writes the datagrams of one venue's feed.
type Framing interface {
	// Parse reads a whole datagram into p, or returns the reason why it is not of
	// this feed. The result is valid until b changes or p is parsed into again.
	// Parse allocates only if the datagram is the longest so far.
	Parse(b []byte, p *Packet) error

	// Append writes the datagram that Parse read, byte for byte. It is not for a packet
	// that is stored as its Datagram; see Encoder.AppendControl.
	Append(dst []byte, p *Packet) []byte

	// Properties returns how the feed numbers and repeats its messages.
	Properties() Properties
}

// Detectable lists the framings that are so strict that a capture file shows which one it has.
var Detectable = []Framing{MoldUDP64{}, IEX{}, MEMX{}, Cboe{}, NYSE{}, CME{}, CTA{}}

// All lists the built-in framings.
var All = slices.Concat(Detectable, FramingSpecs, []Framing{Raw{}})

// Names returns the names of framings.
func Names(framings []Framing) (names []string) {
	for _, f := range framings {
		names = append(names, f.Properties().Name)
	}
	return names
}

// ByName returns a framing of All, or else one of more. The empty name means MoldUDP64.
// With LoopSuffix, it returns the Loop of that framing.
func ByName(name string, more ...Framing) (Framing, error) {
	framings := slices.Concat(All, more)
	name, isLoop := strings.CutSuffix(cmp.Or(name, moldcast.DefaultFeed), LoopSuffix)
	if i := slices.IndexFunc(framings, func(f Framing) bool { return f.Properties().Name == name }); i >= 0 {
		if isLoop {
			return Loop{Venue: framings[i]}, nil
		}
		return framings[i], nil
	}
	return nil, fmt.Errorf("the feed %q is unknown; want one of %s", name, strings.Join(Names(framings), ", "))
}

// Of returns the framing of a recording. That of a Loop (a group that repeats snapshots) is Raw.
func Of(f moldcast.Feed) (Framing, error) {
	if f.Spec == "" {
		return ByName(f.Name)
	}
	spec, err := NewFramingSpec(f.Name, f.Spec)
	if err != nil {
		return nil, fmt.Errorf("the feed %q is unknown; a newer version may read its framing: %w", f.Name, err)
	}
	if builtIn, err := ByName(f.Name); err == nil {
		spec.properties.Quiet = builtIn.Properties().Quiet // The stored text lacks it.
	}
	return spec, nil
}

// Packet is a datagram of any feed. It differs from a MoldUDP64 packet in this:
//
//   - Session is zero if the feed has no session names. See Properties.Dated.
//   - First is 0 if the packet has no sequence number. In a heartbeat, First is
//     always the next sequence, even if the venue sends the last one.
//   - Msgs is empty unless the kind is Data.
type Packet struct {
	moldcast.Packet

	// Unit selects one of several sequences in a feed: a Cboe unit or an IEX channel.
	// In a raw feed, the caller sets it to the line, counted from 1, or to 0 for the only line.
	Unit uint32

	Header moldcast.Header // of a Data packet

	// Datagram is the whole input. A packet that is not Data is stored in this form.
	// It is nil for MoldUDP64 and MEMX, whose other fields describe such a packet.
	Datagram []byte

	Reset bool // the venue announces that its numbers begin again at First
	Last  bool // the last message ends the session

	// Resent means that the venue has marked the packet as a retransmission. It is never a Reset.
	Resent bool

	// Unavailable means that a retransmission group declines a request. The packet is Unsequenced.
	Unavailable bool

	// Repeatable means that the venue may use this number for two packets in a row.
	Repeatable bool

	unnumbered moldcast.Messages // the messages of a packet that is not Data, for Loop.Messages
	buffer     []byte            // holds converted messages
}

// Properties describe a feed. The fields from Covers to Snapshot say what a receiver
// must know to detect and repair a loss. A line is one copy of the feed, such as A or B.
type Properties struct {
	Name           string     `json:"name"`
	Covers         Covers     `json:"sequence_covers"`
	Counts         Counts     `json:"sequence_counts"`
	Restart        Restart    `json:"restart"`
	Heartbeats     Heartbeats `json:"heartbeats"`
	Retransmission string     `json:"retransmission"` // the venue's service and its window, for people
	Snapshot       string     `json:"snapshot"`       // how a snapshot is aligned with the feed, for people

	Lasts moldcast.Lasts `json:"default_session_lasts"` // how long the venue normally keeps one numbering

	Spec string `json:"row,omitempty"` // the text of a FramingSpec, for a recording

	LoopOf   string `json:"loop_of,omitempty"` // the name of the venue's feed, in a Loop
	loopSpec string // the Spec of that feed

	AcceptsAny bool          `json:"-"` // nearly any datagram passes for one of this feed
	Requests   bool          `json:"-"` // the venue answers MoldUDP64 requests
	Endless    bool          `json:"-"` // no packet or message ends a session
	ResetsUp   bool          `json:"-"` // a reset may raise the numbers, and then looks like a gap to a line that lost it
	RollsOver  bool          `json:"-"` // the numbers have 32 bits, and 1 follows Lap
	Quiet      time.Duration `json:"-"` // the longest time between two packets of an idle feed; 0 is unknown
	MaxCount   int           `json:"-"` // of the messages in one packet
	HasGroups  bool          `json:"-"` // the venue answers requests on retransmission groups
	MayBeSBE   bool          `json:"-"` // venues that publish a schema in Simple Binary Encoding use this framing

	minWhole int // the bytes of the shortest datagram, if a FramingSpec stores it whole
}

// The types of the properties.
type (
	Covers     string // what has its own sequence numbers
	Counts     string // what uses one sequence number
	Restart    string // how a restart of the sender shows
	Heartbeats string // which sequence a heartbeat carries on the wire
)

// The values of the properties.
const (
	CoversChannel Covers = "channel"
	CoversUnit    Covers = "unit"
	CoversLine    Covers = "line"

	CountsMessages Counts = "messages"
	CountsPackets  Counts = "packets"  // A stored message is a whole datagram.
	CountsArrivals Counts = "arrivals" // The same, but the receiver assigns the numbers.

	RestartSession  Restart = "session"  // The session name changes.
	RestartSequence Restart = "sequence" // The numbers begin again, and there is no session name.

	HeartbeatNext Heartbeats = "next"
	HeartbeatLast Heartbeats = "last"
	HeartbeatOwn  Heartbeats = "own" // A heartbeat is a numbered packet like any other.
	HeartbeatNone Heartbeats = "none"
)

// Lap is the highest 32-bit sequence number. The number 1 follows it. A recording
// continues to count instead, so its numbers are unique.
const Lap moldcast.Seq = 1<<32 - 1

// OnWire returns the 32-bit number of a sequence, which must not be 0.
func OnWire(q moldcast.Seq) moldcast.Seq { return (q-1)%Lap + 1 }

// Feed returns what the recording of a unit stores about the feed.
func (p Properties) Feed(unit uint32) moldcast.Feed {
	return moldcast.Feed{Name: p.Name, Unit: unit, Spec: p.Spec, LoopOf: p.LoopOf, LoopSpec: p.loopSpec}
}

// Dated reports whether the feed has no session names, so that DateName provides them.
func (p Properties) Dated() bool { return p.Restart == RestartSequence }

// IsDated reports whether a recording is of a known feed that is Dated.
func IsDated(f moldcast.Feed) bool {
	framing, err := Of(f)
	return err == nil && framing.Properties().Dated()
}

// TakeName returns the session name of a take whose first packet has these values. A take is one run of the sender's
// numbers, from its start to a restart.
func (p Properties) TakeName(session moldcast.Session, unit uint32, at moldcast.Stamp) moldcast.Session {
	if p.Dated() {
		return p.DateName(unit, at)
	}
	return session
}

// DateName names a session after the UTC date on which it begins: 20261225. With a
// unit below 1000 it is 261225.17, and with a line 20261225.A. The names of a channel sort by date.
func (p Properties) DateName(unit uint32, began moldcast.Stamp) moldcast.Session {
	name := began.Time().Format("20060102") + p.suffix(unit)
	switch { // A session name has only 10 bytes.
	case unit >= 1000:
		name = name[:8] // without the unit
	case p.Covers == CoversUnit:
		name = name[2:] // without the century
	}
	return moldcast.Session([]byte(fmt.Sprintf("%-10s", name)))
}

// MayBeDateName reports whether a name has the form that DateName returns, such as 20261225 or 261225.17.
func MayBeDateName(name moldcast.Session) bool { return dateName.MatchString(name.String()) }

var dateName = regexp.MustCompile(`^(\d{8}|\d{6})(\.\w+)?$`)

// Channel returns the channel in which a unit is recorded: CHANNEL.UNIT, or
// CHANNEL if the feed has only one.
func (p Properties) Channel(channel string, unit uint32) string { return channel + p.suffix(unit) }

func (p Properties) suffix(unit uint32) string {
	switch {
	case p.Covers == CoversLine && unit > 0:
		return "." + moldcast.LineName(int(unit-1))
	case p.Covers == CoversUnit, p.Name == IEXName && unit != iexUsualChannel: // At IEX, only a channel other than 1 is named.
		return fmt.Sprint(".", unit)
	}
	return ""
}

var (
	le = binary.LittleEndian
	be = binary.BigEndian
)

// The errors of several framings. Like all errors of Parse, they are never wrapped,
// because that would allocate.
var (
	errShort  = errors.New("shorter than the header")
	errSize   = errors.New("the size in the header is not that of the datagram")
	errLength = errors.New("a message is shorter than its own header")
)

// begin empties p for the datagram b.
func (p *Packet) begin(b []byte) { *p = Packet{Datagram: b, buffer: p.buffer[:0]} }

// add appends a message to p.
func (p *Packet) add(message []byte) {
	p.buffer = moldcast.AppendMessage(p.buffer, message)
	p.Msgs = moldcast.MessagesOf(p.buffer, p.Msgs.Len()+1)
}

// withoutMessages makes p a packet that uses no sequence numbers. It announces next as the next sequence, or none with 0.
func (p *Packet) withoutMessages(kind moldcast.Kind, next moldcast.Seq) {
	p.Kind = kind
	p.First = next
	p.unnumbered = p.Msgs
	p.Msgs = moldcast.Messages{}
	p.Header = moldcast.Header{}
	p.Last = false
}

// A layout describes messages that begin with their length, which counts itself.
type layout struct {
	header int // the bytes that each message has at least
	length func(message []byte) int
}

// cut returns the first message in b, and the bytes that follow it.
func (l layout) cut(b []byte) (message, rest []byte, err error) {
	if len(b) < l.header {
		return nil, nil, moldcast.ErrTruncated
	}
	switch n := l.length(b); {
	case n < l.header:
		return nil, nil, errLength
	case n > len(b):
		return nil, nil, moldcast.ErrTruncated
	default:
		return b[:n], b[n:], nil
	}
}

// read adds count messages to p. It returns the last one, and the bytes that follow it.
func (l layout) read(b []byte, count int, p *Packet) (last, rest []byte, err error) {
	for rest = b; count > 0; count-- {
		last, rest, err = l.cut(rest)
		if err != nil {
			return nil, nil, err
		}
		p.add(last)
	}
	return last, rest, nil
}

// bareSize returns the size of the messages without the lengths of MoldUDP64.
func bareSize(m moldcast.Messages) int { return int(m.PayloadBytes()) }

// appendBare appends the messages without the lengths of MoldUDP64.
func appendBare(dst []byte, m moldcast.Messages) []byte {
	for m.Len() > 0 {
		dst = append(dst, m.Next()...)
	}
	return dst
}

// A u32 of nanoseconds can hold up to 4 whole seconds. The highest bits of
// Header.Flags keep that number, so that even such a time is written as it was read.
const excessShift = 29

// newHeader returns a header whose time has two fields on the wire.
func newHeader(flags, seconds, nanos uint32) moldcast.Header {
	return moldcast.Header{Sent: moldcast.Stamp(seconds)*1e9 + moldcast.Stamp(nanos), Flags: flags | nanos/1e9<<excessShift}
}

// splitTime returns the seconds and nanoseconds from which newHeader has made h.
func splitTime(h moldcast.Header) (seconds, nanos uint32) {
	excess := h.Flags >> excessShift
	return uint32(h.Sent/1e9) - excess, uint32(h.Sent%1e9) + excess*1e9
}

// readAll reads count messages that must fill b. It returns the last one, or nil after an
// error, for a heartbeat, and for a packet outside the sequence. p.First must be set.
func (l layout) readAll(b []byte, count int, p *Packet) (last []byte, err error) {
	last, rest, err := l.read(b, count, p)
	switch {
	case err != nil:
		return nil, err
	case len(rest) > 0:
		return nil, moldcast.ErrTrailing
	case last == nil:
		p.withoutMessages(moldcast.Heartbeat, p.First)
	case p.First == 0:
		p.withoutMessages(moldcast.Unsequenced, 0)
		return nil, nil
	}
	return last, nil
}

// checkSize checks a datagram whose header has so many bytes, and begins with the size as u16 LE.
func checkSize(b []byte, header int) error {
	switch {
	case len(b) < header:
		return errShort
	case int(le.Uint16(b)) != len(b):
		return errSize
	}
	return nil
}
