package merge

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

const (
	// These limits tell a sender that repeats its newest messages, as after a failover, from one that has restarted.
	MaxBack   = 1000 // A step back by up to this many messages is a repetition, and not a restart.
	MaxRepeat = 100  // It replaces MaxBack in a short session, or after a pause.
)

const maxWaiting = 128 << 20 // bytes of all packets that wait until it is decided to which take they belong

// Channel is the context that all sessions and takes of one arbiter share. (A take is the recording of one run of a sender's
// numbers; a restart of the sender begins another.) It holds the settings, the time of the arbiter's call in progress,
// the counters, and the memory for waiting packets. Its methods define what "silent", "goes back" and "jumps" mean, so
// that all rules agree on them. arbiter.Config documents the settings.
type Channel struct {
	From      moldcast.Seq
	Lines     int
	Feed      feed.Properties
	Heartbeat time.Duration
	Gap       gap.Config
	Offline   bool // The packets are from files.
	Limits    Limits
	PeriodAt  func(moldcast.Stamp) moldcast.Period

	NamesSessions bool // Only sessions with given names are recorded.
	ProvesEarly   bool

	Now      moldcast.Instant // of the call in progress
	Skew     moldcast.Stamp   // how far a card's or switch's clock was ahead of the host's at the newest packet
	File     int32            // in an import, the number of the file whose packet is being stored
	Counters *Counters
	waiting  int  // bytes of all packets that wait for a decision
	SawEnd   bool // An End of Session is confirmed.
}

// Limits protects a live capture against stray packets and unbounded memory. An import has no limits, because a file is
// finite and the parts of a session may come in any order.
type Limits struct {
	Sessions, Takes, Senders int          // the most that are open at one time
	Jump                     moldcast.Seq // A packet may skip this many messages without a confirmation by further packets.
	Late                     uint64       // A series of up to this many messages below the take may be late packets, and no restart.
}

// Silence is the time after which a sender counts as silent.
func (c *Channel) Silence() time.Duration { return 3 * c.Heartbeat }

// Recent reports whether at is at most Silence ago. The instant 0 means never.
func (c *Channel) Recent(at moldcast.Instant) bool { return at != 0 && c.Now.Sub(at) <= c.Silence() }

// Overdue reports whether a sender would have sent a heartbeat since at.
func (c *Channel) Overdue(at moldcast.Instant) bool { return c.Now.Sub(at) >= c.Heartbeat*5/4 }

// Paused reports whether more than Silence lies between the time since and the arrival of p.
func (c *Channel) Paused(since moldcast.Stamp, p *Packet) bool {
	return time.Duration(p.Stamp-since) > c.Silence()
}

// Interval is the longest time between two packets of an idle sender.
func (c *Channel) Interval() time.Duration { return max(c.Heartbeat, c.Feed.Quiet) }

// Quiet is Interval plus a quarter. After a longer pause, at least one packet must have been lost.
func (c *Channel) Quiet() time.Duration { return c.Interval() * 5 / 4 }

// Venue reports whether the feed uses a venue's own protocol instead of MoldUDP64.
func (c *Channel) Venue() bool { return c.Feed.Name != moldcast.DefaultFeed }

// GoesBack reports whether a sender that had reached high and now sends q seems to have restarted. A standby that takes
// over repeats only the newest messages. A restart begins at 1, but its first packets may be lost, so any number that is
// much nearer to 1 than to high counts too.
func (c *Channel) GoesBack(q, high moldcast.Seq) bool {
	if c.Feed.RollsOver && q > feed.Lap && q < high {
		// The 32-bit numbers have rolled over. A restart begins at 1 on the wire, so shift both numbers down to that count.
		q, high = feed.OnWire(q), high-q+feed.OnWire(q)
	}
	if q >= high {
		return false
	}
	// q is in the first quarter of the session, or in its first half and further back than a standby would go.
	nearStart := q <= max(1, high/4) || q <= high/2 && high-q > MaxRepeat
	return high-q > MaxBack || nearStart
}

// Jumps reports whether q is so far above head that it needs a confirmation.
func (c *Channel) Jumps(q, head moldcast.Seq) bool {
	return q > head && q-head > c.Limits.Jump
}

// NameOf returns the session name of a take that begins with p.
func (c *Channel) NameOf(p *Packet) moldcast.Session {
	return c.Feed.TakeName(p.Session, p.Unit, p.Stamp)
}

// AnswersFor reports whether the answer p of a source can be about the stream of snd, which may be nil. A request server
// at the sender's address (source:PORT) only answers for the stream from that address.
func (c *Channel) AnswersFor(source int, p *Packet, snd *Sender) bool {
	return !c.Gap.Sources[source].AtSender || snd != nil && snd.Addr == p.Sender.Addr()
}

// Reserve counts the memory of packets that begin to wait for a decision.
func (c *Channel) Reserve(bytes int) { c.waiting += bytes }

// Release undoes Reserve.
func (c *Channel) Release(bytes int) { c.waiting -= bytes }

// IsFull reports whether the waiting packets have used up their memory.
func (c *Channel) IsFull() bool { return c.waiting > maxWaiting }

// Drop counts a packet that could not be stored.
func (c *Channel) Drop(p *Packet) {
	c.Counters.Packets++
	c.Counters.QueueDropped += uint64(p.Msgs.Len())
	if p.Kind == moldcast.Unsequenced {
		c.Counters.QueueDropped++
	}
}

// Counters are the totals of a channel, and only grow. After the arbiter has decided about a datagram, it counts in
// exactly one of Packets, Malformed, Implausible and WrongSession.
type Counters struct {
	Packets    uint64 `json:"packets"`    // packets received from lines and request servers, including heartbeats
	Messages   uint64 `json:"messages"`   // messages stored
	Bytes      uint64 `json:"bytes"`      // payload bytes of the stored messages
	Duplicates uint64 `json:"duplicates"` // messages that were received again, usually from the other line
	gap.Counters
	QueueDropped    uint64 `json:"queue_dropped"`     // messages or packets dropped because a queue was full
	KernelDropped   uint64 `json:"kernel_dropped"`    // packets that the kernel dropped because a receive buffer was full
	Malformed       uint64 `json:"malformed"`         // packets that could not be parsed
	Implausible     uint64 `json:"implausible"`       // packets whose sequence numbers no other packet confirmed
	Conflicts       uint64 `json:"conflicts"`         // messages in packets that contradict stored messages
	Strays          uint64 `json:"strays"`            // messages that fit no take, and are kept beside one
	WrongSession    uint64 `json:"wrong_session"`     // packets of a session or sender that is not recorded
	NaksSent        uint64 `json:"naks_sent"`         // retransmission requests sent
	Repaired        uint64 `json:"messages_repaired"` // messages stored from answers and recovery streams, and not from a line
	Streamed        uint64 `json:"messages_streamed"` // messages stored from recovery streams
	Discontinuities uint64 `json:"unchecked_joins"`   // places where nothing showed that the messages belong to one take, including those that were proved later

	UnusedResent uint64 `json:"-"` // resent messages that lie outside all takes, or lack evidence for one
	Early        uint64 `json:"-"` // stored messages above an open gap
	Late         uint64 `json:"-"` // stored messages below the head
}

// Add adds the counters of another channel.
func (c *Counters) Add(o Counters) { measure.Add(c, o) }
