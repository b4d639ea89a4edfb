package arbiter

import (
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/measure"
)

// Config configures an Arbiter. A zero field selects its default.
type Config struct {
	Sessions  []moldcast.Session // the names to accept; empty accepts all
	From      moldcast.Seq       // where a new take begins; 0 is its first packet
	Lines     int                // that may deliver each message; default 1
	Feed      feed.Properties
	Heartbeat time.Duration // between the packets of an idle sender; default 1 s
	Gap       gap.Config

	// KeepOpen keeps takes open until Close. Otherwise a take that is over is
	// closed after a minute of silence.
	KeepOpen bool

	// Offline is for packets from a file. Jumps need no confirmation, and the
	// numbers of sessions, takes and senders are not limited.
	Offline bool

	// Refused, if set, receives the packets of a file that contradict their take.
	Refused func(Recording, *Packet)

	// Sent, if set, receives each address that sends messages of a take on a line, at least once.
	// The address is zero in a raw feed.
	Sent func(Recording, netip.Addr)

	// Unchecked, if set, receives each unchecked join before the messages behind it are
	// stored. Proved receives the same reason and range when the join has ended.
	//
	Unchecked, Proved func(Recording, moldcast.Doubt)
}

// limits holds the bounds that only a capture needs. A file is finite, and its parts come in any order.
type limits struct {
	sessions, takes, senders int
	jump                     moldcast.Seq // messages above the head that need no confirmation
	late                     uint64       // messages of a run that may be only late, and no restart
}

func limitsOf(cfg *Config) limits {
	if cfg.Offline {
		return limits{sessions: math.MaxInt, takes: math.MaxInt, senders: math.MaxInt, jump: math.MaxUint64, late: math.MaxUint64}
	}
	return limits{sessions: maxSessions, takes: maxTakes, senders: maxSenders, jump: maxJump, late: maxBack}
}

// Packet is a parsed datagram with its origin.
type Packet struct {
	feed.Packet
	Line   int // 0 to 254
	Sender netip.AddrPort
	Stamp  moldcast.Stamp // the arrival time
	Origin *Origin        // nil unless it is from a file

	proved bool // it has waited in a run, and a comparison has shown that it belongs to its take
}

// Errors with which a Sink controls the Arbiter. After any other error the
// packets wait in memory, and the call is repeated.
var (
	ErrPending  = errors.New("the disk is being read")      // The call is repeated at once.
	ErrUnwanted = errors.New("the recording is not wanted") // The packets count as wrong_session.
)

// ID names a sequence of messages. In a dated feed, Session is the name for the
// day of the packet that is being judged.
type ID struct {
	Session moldcast.Session
	Unit    uint32 // see feed.Packet
}

// Sink provides the recordings. No method of a Sink or Recording may change the
// Arbiter.
type Sink interface {
	// Load returns the stored takes that packets may continue, the current one last.
	// In a dated feed they may have the names of other days.
	Load(id ID) ([]Stored, error)

	// Create begins a new take. The cause is a sentence for the log, and is empty
	// for the first take of a session.
	Create(id ID, cause string) (Recording, error)
}

// Stored is a take that existed before.
type Stored struct {
	Recording Recording
	Session   moldcast.Session // its name; only a dated feed needs it
	Held      moldcast.Held
	History   History
	Senders   []netip.Addr // that Config.Sent has received for it
}

// Recording stores the messages of one take.
type Recording interface {
	// Append copies the messages that are not stored yet, and returns their
	// number. After an error they stay missing.
	Append(p moldcast.Piece) (stored int, err error)

	// Room reports whether repairs from first on could be stored now.
	Room(first moldcast.Seq) bool

	// CompareRecent counts the messages that equal, or differ from, the newest
	// stored ones. It runs for every duplicate, so it must use only memory.
	CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int)

	// Compare compares with all stored messages. Only decisions about takes use it.
	Compare(first moldcast.Seq, m moldcast.Messages) Match

	// Start sets the first sequence, or lowers it.
	Start(first moldcast.Seq)

	// Mark copies a heartbeat, an unsequenced packet or a confirmed End of Session.
	Mark(m moldcast.Mark)

	// Withdraw cancels the End of Session and the lost ranges above the head.
	Withdraw()

	// Lose records that a range is lost. Its messages may still arrive.
	Lose(r moldcast.Range, reason moldcast.HoleReason)

	// SetCurrent says whether the take answers for its session name.
	SetCurrent(current bool)

	// Close is the last call. If the sender has continued with another take or
	// session, next is that one, and else nil.
	Close(t, next *Take)
}

// Match is the result of a comparison with stored messages.
type Match uint8

// The results of a comparison.
const (
	Unknown   Match = iota // None of the messages is stored.
	Same                   // All stored ones are equal.
	Different              // At least one differs.
	Pending                // The disk is being read. The call is repeated.
)

// MatchOf converts the counts of CompareRecent.
func MatchOf(same, different int) Match {
	switch {
	case different > 0:
		return Different
	case same > 0:
		return Same
	}
	return Unknown
}

// Counters of a channel only grow. Once it is judged, every datagram counts in
// one of Packets, Malformed, Implausible and WrongSession.
type Counters struct {
	Packets    uint64 `json:"packets"`    // packets received from lines and request servers, including heartbeats
	Messages   uint64 `json:"messages"`   // messages stored
	Bytes      uint64 `json:"bytes"`      // payload bytes of the stored messages
	Duplicates uint64 `json:"duplicates"` // messages that were received again, usually from the other line
	gap.Counters
	QueueDropped    uint64 `json:"queue_dropped"`     // messages or packets dropped because a queue was full
	KernelDropped   uint64 `json:"kernel_dropped"`    // packets that the kernel dropped because a receive buffer was full
	Malformed       uint64 `json:"malformed"`         // packets that could not be parsed
	Implausible     uint64 `json:"implausible"`       // packets ignored because no other packet confirmed their sequence numbers
	Conflicts       uint64 `json:"conflicts"`         // messages in packets that contradict stored messages
	WrongSession    uint64 `json:"wrong_session"`     // packets of a session or sender that is not recorded
	StrangerPackets uint64 `json:"stranger_packets"`  // always 0; only version 1.0 has counted them
	NaksSent        uint64 `json:"naks_sent"`         // retransmission requests sent
	Repaired        uint64 `json:"messages_repaired"` // messages stored from answers and recovery streams, and not from a line
	Streamed        uint64 `json:"messages_streamed"` // messages stored from recovery streams
	UncheckedJoins  uint64 `json:"unchecked_joins"`   // places where nothing showed that the messages belong to one take, including those that were proved later

	Early uint64 `json:"-"` // stored messages above an open gap
	Late  uint64 `json:"-"` // stored messages below the head
}

// Add adds the counters of another channel.
func (c *Counters) Add(o Counters) { measure.Add(c, o) }
