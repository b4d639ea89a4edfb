package moldcast

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Defaults of a SenderConfig.
const (
	DefaultRing      = 65536
	DefaultRingBytes = 128 << 20
	DefaultMTU       = 1500
	DefaultHeartbeat = time.Second
)

// SenderConfig configures a Sender. Every field but Session has a default.
type SenderConfig struct {
	Session        Session
	First          Seq           // sequence of the first message; default 1
	Ring           int           // messages kept for requests, 1..2^30
	RingBytes      int           // memory limit for these messages, 64 KiB..1 GiB
	MTU            int           // bytes of an IPv4 packet, 64..65535
	PacketMessages int           // limit of messages per packet, 1..65534; default as many as fit
	Heartbeat      time.Duration // silence after which a heartbeat is sent
}

// EnsureDefaults fills in the fields that are zero.
func (c *SenderConfig) EnsureDefaults() {
	c.First = cmp.Or(c.First, 1)
	c.Ring = cmp.Or(c.Ring, DefaultRing)
	c.RingBytes = cmp.Or(c.RingBytes, DefaultRingBytes)
	c.MTU = cmp.Or(c.MTU, DefaultMTU)
	c.PacketMessages = cmp.Or(c.PacketMessages, MaxCount)
	c.Heartbeat = cmp.Or(c.Heartbeat, DefaultHeartbeat)
}

// Validate checks the ranges of a config that has its defaults.
func (c *SenderConfig) Validate() error {
	switch {
	case c.Ring < 1 || c.Ring > 1<<30:
		return fmt.Errorf("ring of %d messages: want 1..2^30", c.Ring)
	case c.MTU < 64 || c.MTU > 65535:
		return fmt.Errorf("MTU %d: want 64..65535", c.MTU)
	case c.PacketMessages < 1 || c.PacketMessages > MaxCount:
		return fmt.Errorf("%d messages per packet: want 1..%d", c.PacketMessages, MaxCount)
	case c.Heartbeat < 0:
		return fmt.Errorf("heartbeat %v: want more than 0", c.Heartbeat)
	}
	return nil
}

// Errors of Publish.
var (
	ErrTooLong  = errors.New("message longer than 65485 bytes")
	ErrRingFull = errors.New("ring is full of messages that were not sent yet")
	ErrFinished = errors.New("session has ended")
)

// Sender packs the messages of a session into packets, and keeps the newest in a
// Ring for requests. It keeps nothing about receivers.
//
// A Sender is not safe for concurrent use. After Publish, Flush or Finish, call
// Next until it returns false. Call Poll at Deadline.
type Sender struct {
	cfg  SenderConfig
	room int // bytes of a packet after its header
	ring *Ring

	buffer  []byte   // ends with the bytes of unsent
	unsent  Messages // published, but not yet returned by Next
	sent    Seq      // the first message of unsent
	flushed Seq      // Messages below it are sent even if their packet is not full.

	finishing bool    // Finish was called.
	deadline  Instant // when the next heartbeat or End of Session is due
	stats     SenderStats
}

// SenderStats are a Sender's totals.
type SenderStats struct {
	Messages, Bytes           uint64 // published; bytes without framing
	Packets, Heartbeats, Ends uint64 // returned by Next and Poll
}

// NewSender returns a Sender, or the error of Validate.
func NewSender(c SenderConfig) (*Sender, error) {
	c.EnsureDefaults()
	if err := c.Validate(); err != nil {
		return nil, err
	}
	return &Sender{cfg: c, room: PayloadSize(c.MTU) - HeaderSize, ring: NewRing(c.RingBytes), sent: c.First}, nil
}

// Config returns the configuration with its defaults.
func (s *Sender) Config() SenderConfig { return s.cfg }

// Published returns the sequence after the last message that was passed to Publish.
func (s *Sender) Published() Seq { return s.sent + Seq(s.unsent.n) }

// Sent returns the sequence after the last message that Next returned.
func (s *Sender) Sent() Seq { return s.sent }

// Kept returns the range of sent messages that Append can return.
func (s *Sender) Kept() Range {
	return Range{First: max(s.cfg.First, s.ring.floor, s.ring.lowest()), Next: s.sent}
}

// Expired returns the range of sent messages that have left the ring.
func (s *Sender) Expired() Range { return Range{First: s.cfg.First, Next: s.Kept().First} }

// Message returns the bytes of a message, or false if it is not in Kept. They are
// valid until the next call of Next.
func (s *Sender) Message(q Seq) (data []byte, kept bool) {
	if !s.Kept().Contains(q) {
		return nil, false
	}
	held := s.ring.From(q)
	return held.Next(), true
}

// Stats returns the totals.
func (s *Sender) Stats() SenderStats { return s.stats }

// Publish copies a message of 0..MaxMessage bytes. Next returns it when its
// packet is full, or after Flush. Errors: ErrTooLong, ErrFinished,
// and ErrRingFull until Flush and Next are called.
func (s *Sender) Publish(data []byte) error {
	switch {
	case len(data) > MaxMessage:
		return ErrTooLong
	case s.finishing:
		return ErrFinished
	case s.unsent.n == s.cfg.Ring || len(s.unsent.b) >= s.cfg.RingBytes:
		return ErrRingFull
	}
	if len(s.unsent.b) < len(s.buffer) { // The front of the buffer was sent, so its space is reused.
		s.buffer = append(s.buffer[:0], s.unsent.b...)
	}
	s.buffer = AppendMessage(s.buffer, data)
	s.unsent = Messages{s.buffer, s.unsent.n + 1}
	s.stats.Messages++
	s.stats.Bytes += uint64(len(data))
	return nil
}

// Flush lets Next return all published messages, even if a packet is not full.
func (s *Sender) Flush() { s.flushed = s.Published() }

func (s *Sender) hasPacket() bool {
	return s.sent < s.flushed || s.unsent.n >= s.cfg.PacketMessages || len(s.unsent.b) >= s.room
}

// Next appends the next packet of messages, or returns false if none is ready.
// A packet fits the MTU unless its only message is too long for that.
func (s *Sender) Next(now Instant, dst []byte) ([]byte, bool) {
	if !s.hasPacket() {
		return dst, false
	}
	p := Piece{First: s.sent}
	p.Msgs, s.unsent = s.unsent.Split(max(1, s.unsent.Fit(s.cfg.PacketMessages, s.room)))
	s.sent += Seq(p.Msgs.n)
	s.ring.floor = s.sent - min(s.sent, Seq(s.cfg.Ring)) // The ring may forget all but the newest cfg.Ring messages.
	s.ring.Add(p)
	if !s.finishing { // A packet postpones the heartbeat, but not End of Session.
		s.deadline = now + Instant(s.cfg.Heartbeat)
	}
	s.stats.Packets++
	return append(AppendHeader(dst, s.cfg.Session, p.First, uint16(p.Msgs.n)), p.Msgs.b...), true
}

// Finish flushes and ends the session. After the last packet, Poll returns End
// of Session at once, and again in place of each heartbeat.
func (s *Sender) Finish() {
	s.Flush()
	s.finishing = true
	s.deadline = 0
}

// Poll appends the heartbeat or End of Session that is due, or returns false. The
// first heartbeat is due at once, so that receivers notice a lost first packet.
func (s *Sender) Poll(now Instant, dst []byte) ([]byte, bool) {
	if s.hasPacket() || now < s.deadline {
		return dst, false
	}
	s.deadline = now + Instant(s.cfg.Heartbeat)
	if s.finishing {
		s.stats.Ends++
		return AppendHeader(dst, s.cfg.Session, s.sent, EndCount), true
	}
	s.stats.Heartbeats++
	return AppendHeader(dst, s.cfg.Session, s.sent, 0), true
}

// Deadline returns the time of the next Poll. Sending a packet postpones it.
func (s *Sender) Deadline() Instant { return s.deadline }

// Append appends up to count framed messages from first on, in at most size
// bytes. A first message that is larger is appended alone. It returns the number
// of messages, which is 0 if first is not in Kept.
func (s *Sender) Append(dst []byte, first Seq, count, size int) (out []byte, n int) {
	for n < count && first >= s.ring.floor {
		held := s.ring.From(first + Seq(n))
		fit := held.Fit(count-n, size)
		if n == 0 {
			fit = max(fit, min(1, held.n)) // The first message is taken even if it exceeds size.
		}
		if fit == 0 {
			break
		}
		held, _ = held.Split(fit)
		dst = append(dst, held.b...)
		n += fit
		size -= len(held.b)
	}
	return dst, n
}
