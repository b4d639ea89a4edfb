package arbiter

import (
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/internal/takes"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// These limits keep stray packets from using unbounded memory.
const (
	maxSessions = 256
	maxTakes    = 16      // that are open under one name
	maxSenders  = 64      // of one session
	maxJump     = 100_000 // A packet that skips more messages is believed only when further packets confirm it.
)

// Config configures an Arbiter. A zero field selects its default.
type Config struct {
	Sessions  []moldcast.Session // the names to accept; empty accepts all
	From      moldcast.Seq       // where a new take (see Sink) begins; 0 is its first packet
	Lines     int                // the number of lines that may deliver each message; default 1
	Feed      feed.Properties    // how the feed numbers its messages and names its sessions
	Heartbeat time.Duration      // the time between the packets of an idle sender; default 1 s
	Gap       gap.Config         // the sources of repairs, and how long a gap is requested

	// PeriodAt returns the period of an instant. The default divides time by Feed.Lasts, with the dates of UTC.
	PeriodAt func(moldcast.Stamp) moldcast.Period

	// KeepOpen keeps takes open until Close. Otherwise a take that is over is
	// closed after a minute of silence.
	KeepOpen bool

	// ProvesEarly requests the proof for the repaired part of a gap while the rest is still missing. It is for a Sink without an
	// archive, which must remember the messages until they are proved. Otherwise a proof waits, because it is useless if a hole stays.
	ProvesEarly bool

	// Offline is for packets from a file. Jumps need no confirmation, and the
	// numbers of sessions, takes and senders are not limited.
	Offline bool
}

func (cfg *Config) limits() merge.Limits {
	if cfg.Offline {
		return merge.Limits{Sessions: math.MaxInt, Takes: math.MaxInt, Senders: math.MaxInt, Jump: math.MaxUint64, Late: math.MaxUint64}
	}
	return merge.Limits{Sessions: maxSessions, Takes: maxTakes, Senders: maxSenders, Jump: maxJump, Late: merge.MaxBack}
}

func (cfg *Config) channel(counters *merge.Counters) *merge.Channel {
	return &merge.Channel{
		From: cfg.From, Lines: cfg.Lines, Feed: cfg.Feed, Heartbeat: cfg.Heartbeat, Gap: cfg.Gap, PeriodAt: cfg.PeriodAt,
		Offline: cfg.Offline, Limits: cfg.limits(), NamesSessions: len(cfg.Sessions) > 0, ProvesEarly: cfg.ProvesEarly,
		Counters: counters,
	}
}

// A Sink returns these errors to control the Arbiter. After any other error, the
// packets wait in memory, and the call is repeated.
var (
	ErrPending  = errors.New("the disk is being read") // The call is repeated at once.
	ErrUnwanted = takes.ErrUnwanted                    // The packets count as wrong_session.
)

// ID names one sequence of messages on a channel. Some feeds have no session names on the wire. They are called dated,
// because Session is then derived from the day of the packet.
type ID struct {
	Session moldcast.Session
	Unit    uint32 // tells apart the sequences that share a channel; see feed.Packet
}

func idOf(p *merge.Packet) ID { return ID{Session: p.Session, Unit: p.Unit} }

// Sink connects the Arbiter to the place where takes are kept. A take is the recording of one run of a sender's numbers.
// No method of a Sink or TakeWriter may change the Arbiter.
type Sink interface {
	// Load returns the stored takes that packets may continue, the current one last.
	// In a dated feed they may have the names of other days.
	Load(id ID) ([]Stored, error)

	// Create begins a new take. The cause is a sentence for the log, and is empty
	// for the first take of a session.
	Create(id ID, cause string) (merge.TakeWriter, error)
}

// Stored describes a take that was recorded earlier, with all that the Arbiter needs to continue it.
type Stored struct {
	Writer         merge.TakeWriter
	Session        moldcast.Session         // its name; only a dated feed needs it
	Held           moldcast.Held            // its bounds, holes and doubts
	IdleUntil      moldcast.Stamp           // the time of the last heartbeat that continued it; 0 means Held.HeadTime
	History        merge.History            // when it was received; only an import needs that
	Senders        []netip.Addr             // the addresses that have sent it
	StaleSenders   []moldcast.StaleSender   // former senders that kept sending heartbeats or ends
	SeqRegressions []moldcast.SeqRegression // heartbeats and ends with a lower number than was stored
}
