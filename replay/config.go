package replay

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
)

// source is a *store.Cursor. Tests replace it to control time and faults.
type source interface {
	Next() (moldcast.Piece, error)
}

// markSource is a *store.MarkCursor, except in tests.
type markSource interface {
	Next() (moldcast.Mark, error)
}

// Sender sends datagrams in order. The first n of batch were sent; err says
// why n < len(batch). It must not retain batch. An mcast.InOrder is one; an
// *mcast.Conn is not: it goes on behind a datagram that was refused.
type Sender interface {
	Send(batch [][]byte) (n int, err error)
}

// Stream is one recorded session and where it goes.
type Stream struct {
	Session moldcast.Session // published under this name; streams to one group need different ones
	Sender  Sender
	View    *store.View // the recording

	// Range is what to publish, [First, Next): First is what heartbeats carry
	// before the first message. It must not be empty.
	Range moldcast.Range

	// bind sets these fields from View. Only the read-ahead goroutine uses them.
	sparse bool // the feed may skip numbers, so a jump is not a hole
	open   func(from moldcast.Seq) (source, error)
	marks  func(from moldcast.Seq) markSource
	seqAt  func(moldcast.Stamp) (moldcast.Seq, error)
}

// bind makes s read its View.
func (s *Stream) bind() {
	v := s.View
	s.sparse = v.Feed().Increments == moldcast.Rising
	s.open = func(from moldcast.Seq) (source, error) {
		// Another process may have filled the hole that the replay waits for.
		if err := v.Refresh(); err != nil {
			return nil, err
		}
		return v.Cursor(from), nil
	}
	s.marks = func(from moldcast.Seq) markSource { return v.Marks(from) }
	s.seqAt = v.SeqAt
}

// HoleAction is what to do at a hole.
type HoleAction uint8

// The actions at a hole.
const (
	Skip HoleAction = iota // go on with the next message, at its time
	Stop                   // end before the hole, without End of Session: ErrHole
	Wait                   // stop the clock until the hole is filled
)

// Packets says how messages are put into datagrams.
type Packets uint8

// The ways to make packets.
const (
	// Original packets, byte for byte but for the session name.
	Original Packets = iota
	// Repack fills datagrams up to the MTU. Where the recorded rhythm paces,
	// messages are joined only within Config.RepackWait, and the datagram goes
	// when its last message is due: none is early.
	Repack
)

// Config of a Player.
type Config struct {
	Streams []Stream

	Pace    pace.Config
	CatchUp float64        // how many times as fast as the schedule what is late is made up for: 2; see pace.Limiter
	StartAt moldcast.Stamp // wall time of the first packet; 0, or past: as soon as possible
	Loop    int            // times to play; 0 is 1. More than once: see LoopSession

	Packets    Packets
	MTU        int           // of the network: 1500; 68..65535
	RepackWait time.Duration // 1ms of real time

	OnHole   HoleAction
	HolePoll time.Duration // how often a hole that is waited for is looked at: 200ms

	Heartbeat time.Duration // silence before a heartbeat, in real time: 1s
	Linger    time.Duration // how long End of Session is repeated; 0: it is sent once

	ReadAhead int           // bytes of the queue of ready packets: 16 MiB, at least 256 KiB
	SendRetry time.Duration // how long a failing Sender is tried again: 5s

	Spin   Spin         // how it is waited
	Waiter Waiter       // nil: NewWaiter(Spin)
	Log    *slog.Logger // nil: silent
}

// ErrConfig is wrapped by what Validate finds, except for faults of Pace,
// which wrap pace.ErrConfig.
var ErrConfig = errors.New("replay")

// EnsureDefaults fills in what is 0.
func (c *Config) EnsureDefaults() {
	c.Pace.EnsureDefaults()
	if c.Loop == 0 {
		c.Loop = 1
	}
	if c.CatchUp == 0 {
		c.CatchUp = 2
	}
	if c.MTU == 0 {
		c.MTU = 1500
	}
	if c.RepackWait == 0 {
		c.RepackWait = time.Millisecond
	}
	if c.HolePoll == 0 {
		c.HolePoll = 200 * time.Millisecond
	}
	if c.Heartbeat == 0 {
		c.Heartbeat = time.Second
	}
	if c.ReadAhead == 0 {
		c.ReadAhead = 16 << 20
	}
	if c.SendRetry == 0 {
		c.SendRetry = 5 * time.Second
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
}

// Validate checks c after EnsureDefaults.
func (c *Config) Validate() error {
	if err := c.Pace.Validate(); err != nil {
		return err
	}
	fault := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrConfig, fmt.Errorf(format, args...))
	}
	switch {
	case len(c.Streams) == 0 || len(c.Streams) > math.MaxUint16:
		return fault("%d streams, want 1..%d", len(c.Streams), math.MaxUint16)
	case c.Loop < 1:
		return fault("%d loops", c.Loop)
	case !(c.CatchUp >= pace.MinCatchUp) || c.CatchUp > pace.MaxCatchUp && !math.IsInf(c.CatchUp, 1):
		return fault("catching up %v times as fast: want %v..%v, or no limit", c.CatchUp, pace.MinCatchUp, float64(pace.MaxCatchUp))
	case c.Spin > SpinNever:
		return fault("spin %d", c.Spin)
	case c.MTU < 68 || c.MTU > 65535:
		return fault("MTU %d outside 68..65535", c.MTU)
	case c.ReadAhead < 256<<10:
		return fault("read-ahead of %d bytes, want at least 256 KiB", c.ReadAhead)
	case c.Heartbeat < 0 || c.Linger < 0 || c.RepackWait < 0 || c.HolePoll < 0 || c.SendRetry < 0:
		return fault("negative duration")
	}
	for i, s := range c.Streams {
		switch {
		case s.Sender == nil || s.View == nil && s.open == nil:
			return fault("stream %d has no sender or no view", i)
		case s.Range.Empty() || s.Range.First == 0:
			return fault("stream %d has nothing to publish", i)
		}
		if _, err := LoopSession(s.Session, 1, c.Loop); err != nil {
			return err
		}
	}
	return nil
}

// LoopSession is the name under which a session is published the loop-th of
// loops times, from 1. A session must not start again under its own name, so
// where there are several loops each name is base with its trailing spaces
// cut, and the number of the loop with as many digits as the last has: LOOP
// becomes LOOP01 … LOOP12. It wraps ErrConfig where that is too long.
func LoopSession(base moldcast.Session, loop, loops int) (moldcast.Session, error) {
	if loops <= 1 {
		return base, nil
	}
	n := moldcast.SessionSize
	for n > 0 && base[n-1] == ' ' {
		n--
	}
	last := strconv.Itoa(loops)
	if n+len(last) > moldcast.SessionSize {
		return moldcast.Session{}, fmt.Errorf("%w: session %s leaves no room for the numbers of %d loops: want at most %d bytes", ErrConfig, base, loops, moldcast.SessionSize-len(last))
	}
	s := base
	copy(s[n:], fmt.Sprintf("%0*d", len(last), loop))
	return s, nil
}
