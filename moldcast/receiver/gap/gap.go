// Package gap decides when to request the missing messages of a recording, and from which source.
// Every method takes the time as an argument, and there is no goroutine, socket or clock.
// A [Schedule] holds the missing ranges, and its [Owner] sends the requests. [Limits] describes the three kinds of sources.
//
// A line is one of the redundant copies of the live feed. A source is a server or another recorder that answers requests.
//
// # The life of a gap
//
//	settling ──► ready ──► requested ──► resting ──► ready …
//
// A missing range settles until its time is over, or until every line has passed it. Then it is a gap.
// It is lost after Config.Timeout without progress, and at least three tries if there is a source. The loss is reported
// once, and the range is still requested every few seconds. While the owner has no room for a range, it is not requested,
// and Config.Timeout does not run. Live gaps are requested oldest first. Gaps from before the start follow newest
// first, because senders forget old messages first. With Config.OldestFirst, the lowest numbers go first. In those two cases, a
// range keeps its place for 12 tries, and Config.Timeout does not run while it waits there. Other retries wait for new gaps.
//
// A request includes the stored message before its range and the one after it, so that the owner can
// compare the answer. It stays within the window of its source. The source that answered last gets the
// first try, and each retry goes to the next one. After an answer, the rest is requested at once.
// If an answer ends after the lower neighbour, the range is requested again without that.
//
// # Request servers
//
// A request server answers from the first requested message or not at all. So the tries at each server
// take turns: the whole range, about its last 17 messages, the whole range, and so on. Later ones request the
// first message, or the middle of an untried part. After an answer, the requests grow in both directions.
// A request has at most 1,024 messages, or twice the longest answer. Long ranges are requested in parallel.
//
// The first retry follows after twice the server's round trip, at least 2 ms, or 60 ms if that is unknown.
// The pauses double up to 250 ms, and are up to a quarter shorter at random. If the server has answered
// anything since the gap opened, they double after every second try. Only a first try measures the round trip,
// or a second one that begins elsewhere.
// A server is silent 3 s after the fourth unanswered request in a row. It then gets less than two requests a second.
// A [Pace] limits the rate of all requests, and allows a short burst.
//
// # Recovery streams
//
// A stream gets the gaps above Config.Threshold or 5 s first, and the others after four tries. Its request stays
// open until Schedule.Finish, and the next try follows after 2 ms, or 8 ms after a refusal. A range that every
// source reports as lacking is lost at once. Config.Patience extends Config.Timeout until a stream refuses the
// range. After that it covers only the outages of a stream.
//
// # Venues' servers with a quota
//
// A source with a quota is asked after 20 ms, so that near gaps share one request. It waits up to 500 ms
// for other sources and slower lines. A request stays open until Schedule.Finish. It has both neighbours if
// they fit, or else the upper one. Two retries may follow, 100 ms and then 4 s apart, each with one neighbour.
// Gaps from before the start use only the spare part of the quota. If that is spent, live gaps wait 1 s for others.
// Config.Timeout does not end while the quota only pauses. A spent quota becomes the reason of the loss.
package gap

import (
	"cmp"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
)

// Defaults and limits of a Config.
const (
	DefaultTimeout   = 10 * time.Second
	DefaultThreshold = 10_000
	DefaultRate      = 20_000

	Forever        = time.Duration(math.MaxInt64) // a Timeout that never ends
	MaxSources     = 64
	MaxOutstanding = 64 // unanswered requests to one source
)

// Config configures a Schedule. A zero field selects its default.
type Config struct {
	Sources   []Limits      // at most MaxSources
	Timeout   time.Duration // a gap without progress for this long is lost
	Patience  time.Duration // the most that outages of a stream add to Timeout
	Threshold uint64        // a gap of more messages goes to a stream first
	Pace      *Pace         // limits the rate of requests; the schedules of a channel share it
	Seed      uint64        // seeds the random part of the pauses between retries

	// OldestFirst requests the lowest numbers first, also if they are from before the start or need a retry. A consumer
	// that delivers in order needs that.
	OldestFirst bool

	// NoLines says that all gaps are known at the start, and that only the sources can fill them.
	NoLines bool

	// Boundaries is for a schedule that requests stored messages again, to rule out a restart of the sender between them.
	// Each number then stands for the boundary between that message and the one before it, so a request is useless without
	// its lower neighbour.
	Boundaries bool

	// Awaited, if set, is called when the settle time of a range is over. If it reports that
	// a slower line may still deliver the range, that time begins again.
	Awaited func(moldcast.Range) bool
}

// MaxSettleRounds is how often Config.Awaited can prolong the settling of a range.
const MaxSettleRounds = 10

// EnsureDefaults fills the fields that are zero.
func (c *Config) EnsureDefaults() {
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	c.Threshold = cmp.Or(c.Threshold, DefaultThreshold)
	if c.Pace == nil {
		c.Pace = NewPace(DefaultRate, nil)
	}
}

// Owner carries out the decisions of a Schedule. Its methods must not change
// the Schedule.
type Owner interface {
	// Usable reports whether a source may receive requests now.
	Usable(source int) bool

	// Room reports whether messages from first on could be stored now. While
	// they could not, they are not requested and their timeout does not run.
	Room(first moldcast.Seq) bool

	// Stored returns the bounds of the messages that an answer can be compared with.
	// If they are empty, requests include no neighbour.
	Stored() moldcast.Range

	// OnItsWay reports whether a slower line may still deliver r. Unlike Config.Awaited,
	// it is asked about an open gap, and delays only the requests that cost quota.
	OnItsWay(r moldcast.Range) bool

	// Request sends a request. A spare one is not urgent, and may use only a part of a quota.
	Request(source int, r moldcast.Range, spare bool)

	// Lose records that a range is lost. The reason is Unrecoverable or Quota.
	Lose(r moldcast.Range, reason moldcast.HoleReason)
}

// Counters only grow. Several schedules may share them.
type Counters struct {
	OutOfOrder        uint64 `json:"out_of_order"`       // messages that overtook others without causing a gap
	GapsOpened        uint64 `json:"gaps_opened"`        // gaps that no line filled within the settle time
	GapsRecovered     uint64 `json:"gaps_recovered"`     // gaps that were filled completely
	MessagesRecovered uint64 `json:"messages_recovered"` // messages that were stored into a gap
	MessagesLost      uint64 `json:"messages_lost"`      // messages that were not repaired in time and became a hole
	Stale             uint64 `json:"stale"`              // messages that arrived after they were recorded as lost
}

// Gap is a range that is missing and not lost yet.
type Gap struct {
	moldcast.Range
	Opened moldcast.Instant
	Tries  int // requests since the last progress
}

// Gaps yields the open gaps in order.
func (s *Schedule) Gaps(yield func(Gap) bool) {
	var g Gap
	more := true
	s.parts.Ascend(func(p *part) bool {
		switch {
		case p.lost || p.state == settling: // It is no longer an open gap, or not yet one.
		case p.First == g.Next: // Answers split a gap into parts, and adjoining ones are reported as one.
			g.Next = p.Next
		default:
			more = g.Empty() || yield(g)
			g = Gap{p.Range, p.gap.opened, p.tries}
		}
		return more
	})
	if more && !g.Empty() {
		yield(g)
	}
}

// Highest returns the highest missing range, unless it is settling or lost. The
// result may be only the upper part of its gap.
func (s *Schedule) Highest() (g Gap, ok bool) {
	if p, ok := s.parts.Max(); ok && !p.lost && p.state != settling {
		return Gap{p.Range, p.gap.opened, p.tries}, true
	}
	return Gap{}, false
}

// Open returns the number of messages in gaps that are not lost yet.
func (s *Schedule) Open() uint64 { return s.open }

// Settling reports whether a range is missing that may only be out of order.
func (s *Schedule) Settling() bool { return s.settling > 0 }

// Complete reports whether nothing is missing or lost.
func (s *Schedule) Complete() bool { return s.parts.Len() == 0 }

// Busy reports whether more messages are expected: some are missing and not
// lost, or lost ones are arriving.
func (s *Schedule) Busy(now moldcast.Instant) bool {
	return s.open > 0 || s.Settling() || !s.Complete() && now < s.lateFillsUntil
}

// RepairTimes holds how long the recovered gaps were open, in ns.
func (s *Schedule) RepairTimes() *measure.Histogram { return &s.repairTimes }
