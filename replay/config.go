package replay

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/steady"
)

// A controlCursor reads the recorded control packets: heartbeats and others without messages. It is a *store.ControlCursor,
// except in tests.
type controlCursor interface {
	Next() (moldcast.ControlPacket, error)
}

// Sender sends datagrams in order, and stops at the first one that fails. It returns
// how many it has sent, and an error exactly if that is not all. It must not keep batch.
type Sender interface {
	Send(batch [][]byte) (n int, err error)
}

// Stream is one recording and its destination. It is called native if it is sent in the packets of a venue that does not
// use MoldUDP64; see Native.
type Stream struct {
	Session moldcast.Session // published under this name; streams to one group need different ones
	Lines   []netip.AddrPort // the addresses of lines A and B, for Connect
	Source  netip.Addr       // the sender's address, for Connect; zero for that of this host
	Servers string           // the channel whose own servers answer retransmission requests; "" for the shared servers
	Sender  Sender
	View    *store.View    // the recording
	Range   moldcast.Range // the messages to publish; only a native stream may have none
	Convert bool           // send MoldUDP64, whatever the feed of the recording is

	// Cuts are the faults that the user has scripted by sequence number. A packet is split where one of them begins or ends,
	// so that drop= loses exactly the messages that it names.
	Cuts impair.Script

	// Since and Until limit which control packets (heartbeats and the like) a native stream sends before its first message
	// and after its last one. With 0, all of them are sent, or none if Range omits messages on that side.
	Since, Until moldcast.Stamp

	// Begins is the time of the first message if the stream was selected by a date, and else 0. A restart of the sender
	// splits a session into takes. The takes of a date follow each other under one name, as the venue has sent them.
	Begins moldcast.Stamp

	// VenueChannel is for the packet with which a later loop begins.
	VenueChannel feed.VenueChannel

	// prepareLoops sets these for a native stream.
	first       moldcast.Piece // the first stored packet of Range
	endsSession bool           // The last message of Range ends the session.

	// These describe one loop; see InLoop.
	numbering numbering
	shift     moldcast.Seq // from a recorded number to that on the wire
	isRepeat  bool         // It is not the first one.

	recordedLines int  // how many lines were recorded, if the stream goes to their groups; else 0
	uncorrected   bool // The recorded times are used as they are, even if their clock has jumped.

	// bind sets these fields from View. Only the read-ahead goroutine uses them.
	open     steady.Opener // reads the messages from a sequence number on
	controls func(from moldcast.Seq) controlCursor
	seqAt    func(from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) // finds the first message at or after t
}

// StreamOf returns the stream that plays the selected part of a recording under its recorded session name.
func StreamOf(part span.Span) Stream {
	s := Stream{Session: part.View.Ref().Session, View: part.View, Range: part.Held(), Begins: part.Begins}
	s.Since, s.Until = part.Bounds()
	return s
}

// takesTurnsWith reports whether two streams are takes of one session, which are sent one after the other; see Begins.
func (s *Stream) takesTurnsWith(o *Stream) bool {
	bothSelectedByDate := min(s.Begins, o.Begins) > 0
	return bothSelectedByDate && s.Session == o.Session && s.View.Ref().Channel == o.View.Ref().Channel
}

// bind sets the functions through which s reads its View. Tests set them directly, and need no archive.
func (s *Stream) bind() {
	v := s.View
	reachesNewest := s.Range.Next >= v.Extent().Next
	if reachesNewest && v.Info().State == store.Live {
		// The recording still grows. Control packets that arrive from now on follow messages that are not in Range.
		s.Until = moldcast.MinNonZero(s.Until, moldcast.StampOf(time.Now()))
	}
	s.open = func(from moldcast.Seq) (steady.Cursor, error) {
		// Another process may have filled the hole that the replay waits for.
		if err := v.Refresh(); err != nil {
			return nil, err
		}
		return v.Scan(from), nil
	}
	s.controls = func(from moldcast.Seq) controlCursor { return v.Controls(from) }
	s.seqAt = func(from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) { return span.SeqAt(v, from, t) }
}

// HoleAction says what a replay does at a hole, which is a range of messages that the recording lacks.
type HoleAction uint8

// The actions at a hole.
const (
	Skip HoleAction = iota // continue with the next message, at its time
	Stop                   // return ErrHole, without End of Session
	Wait                   // stop the clock until the hole is filled
)

// Packets says how messages are put into datagrams.
type Packets uint8

// The ways to make packets.
const (
	Original Packets = iota // as recorded, except for the session name
	Repack                  // filled up to the MTU; at recorded times, this delays a message by up to 1 ms
)

// Config configures a Player. Only Streams is required. The caller checks the ranges of the numbers.
// A native stream cannot be renamed or repacked.
type Config struct {
	Streams []Stream

	Pace    pace.Config
	CatchUp float64        // how many times faster than its schedule a late replay may send; default 2
	StartAt moldcast.Stamp // earliest wall time of the first packet
	Paused  bool           // the replay waits for Resume or a step
	Loop    int            // times to play, or Forever; default 1; see loops.go

	Packets   Packets
	MTU       int // 68..65535; default 1500
	OnHole    HoleAction
	Heartbeat time.Duration // real silence before a heartbeat; default 1 s
	Linger    time.Duration // how long End of Session is repeated

	Answers       bool   // A server answers retransmission requests, so native streams also stay alive for Linger.
	RequestWindow uint64 // requests are answered only for this many of the newest messages; 0 is all

	ReadAhead int           // bytes, at least 256 KiB; default 16 MiB
	SendRetry time.Duration // how long a failing Sender is retried; default 5 s
	Spin      Spin          // how the Waiter uses busy waiting
	Waiter    Waiter        // the clock, which waits for the due times; nil: NewWaiter(Spin)
	Log       *slog.Logger  // nil: silent
}

// ErrConfig is wrapped by the errors for a wrong Config.
var ErrConfig = errors.New("replay")

func (c *Config) ensureDefaults() {
	c.Pace.EnsureDefaults()
	c.Loop = cmp.Or(c.Loop, 1)
	c.CatchUp = cmp.Or(c.CatchUp, 2)
	c.MTU = cmp.Or(c.MTU, moldcast.DefaultMTU)
	c.Heartbeat = cmp.Or(c.Heartbeat, moldcast.DefaultHeartbeat)
	c.ReadAhead = cmp.Or(c.ReadAhead, 16<<20)
	c.SendRetry = cmp.Or(c.SendRetry, 5*time.Second)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Waiter == nil {
		c.Waiter = NewWaiter(c.Spin)
	}
}

func (c *Config) validate() error {
	fault := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrConfig, fmt.Errorf(format, args...))
	}
	if len(c.Streams) > math.MaxUint16 { // An item has the index of its stream in 16 bits.
		return fault("%d streams, want 1..%d", len(c.Streams), math.MaxUint16)
	}
	for i, s := range c.Streams {
		if _, err := s.newEncoder(); err != nil {
			return fault("stream %d: %w", i, err)
		}
	}
	if err := CheckLoop(c.Streams, c.Loop); err != nil {
		return fault("%w", err)
	}
	return nil
}
