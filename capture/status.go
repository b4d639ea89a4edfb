package capture

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file declares the status of a capturing Channel, and collects it from the parts of that Channel: c.receiver has the
// counters of the feed and its open gaps, c.inbox those of the sockets, and c.sink the recordings to which the messages are
// written.

// Status is a snapshot of a channel, for the command status, the metrics and the console. It is an element of "channels" in
// /status and in the stopped event, so its JSON is a stable interface.
//
// A turn of the channel takes the snapshot between two batches. What is slow to count is added afterwards; see withCounts.
type Status struct {
	Channel    string                 `json:"channel"`
	Feed       feed.Properties        `json:"feed"`
	State      string                 `json:"state"`
	Error      string                 `json:"error,omitempty"`     // of StateFailed
	Since      *time.Time             `json:"since,omitempty"`     // of StateDegraded
	LastLoss   *time.Time             `json:"last_loss,omitempty"` // when this process last recorded a hole
	Trading    *bool                  `json:"trading,omitempty"`   // nil without trading hours
	Reasons    []Degradation          `json:"reasons"`             // why the channel is degraded now
	Open       *OpenGaps              `json:"open,omitempty"`
	Degraded   []Degraded             `json:"degraded"` // how often and how long it has been, for each reason
	Rate       Rate                   `json:"rate_per_second"`
	Verdicts   Verdicts               `json:"verdicts"`
	Lines      []LineStatus           `json:"lines"`
	Repair     Seconds                `json:"repair_seconds"` // how long recovered gaps were open
	Sockets    []SocketStatus         `json:"sockets"`
	Recovering []receiver.Recovering  `json:"recovering"`                // the recovery streams that deliver now
	Venues     []receiver.VenueStatus `json:"request_servers,omitempty"` // those that use the venue's own protocol
	merge.Counters
	Storage  Storage         `json:"storage"`
	Acks     *AckStatus      `json:"acks,omitempty"`
	Sessions []SessionStatus `json:"sessions"`

	// LineCopies are the recordings of Config.RecordLines. The counters do not include them.
	LineCopies []SessionStatus `json:"line_copies,omitempty"`

	// Senders are the first 16 addresses that have sent on each line.
	Senders []SenderStatus `json:"senders,omitempty"`

	// Measured has the histograms behind Lines and Repair.
	Measured *measure.LineTotals `json:"-"`

	// Problems has all current problems: those in Reasons, and those that do not degrade the channel, such as a lossy line.
	Problems []health.Problem `json:"-"`

	isClosed bool // It is silent outside its trading hours.
}

// SenderStatus describes an address that has sent on a line.
type SenderStatus struct {
	Addr netip.Addr `json:"addr"`
	Line string     `json:"line"`
}

// Verdicts count what the arbiter, which merges the lines, has done with the received messages. They are unrelated to
// store.Verdict. WrongSession counts datagrams.
type Verdicts struct {
	InOrder      uint64 `json:"in_order"`
	Early        uint64 `json:"early"` // stored above a gap
	Fill         uint64 `json:"fill"`  // stored into a gap
	AfterLoss    uint64 `json:"stale"` // stored into a gap that had already been given up as lost
	Duplicate    uint64 `json:"duplicate"`
	Conflict     uint64 `json:"conflict"`
	Overflow     uint64 `json:"overflow"` // refused by the archive
	WrongSession uint64 `json:"wrong_session"`
}

// LineStatus describes the quality of one line, which is one of the redundant copies of a feed (A, B).
type LineStatus struct {
	Line       string     `json:"line"`
	Addr       string     `json:"addr"`
	State      string     `json:"state,omitempty"`
	Standby    bool       `json:"standby,omitempty"` // see Line.Standby
	LastPacket *time.Time `json:"last_packet,omitempty"`
	measure.LineCounters

	// RecentLoss is the LossShare of the last one to two minutes. Lossy means that
	// it or the share since the start has reached 1 %. Neither degrades the channel.
	RecentLoss float64 `json:"recent_loss,omitempty"`
	Lossy      bool    `json:"lossy,omitempty"`

	// Inexact counts the packets that had no usable time of the card or the switch.
	Inexact uint64 `json:"inexact_packets,omitempty"`

	Skew     Seconds  `json:"skew_seconds"`      // how much later than on another line its packets arrived
	Disorder Messages `json:"disorder_messages"` // how far below its highest message its late packets began

	// Latency is nil if the feed has no send time, or if the line has delivered nothing of the newest measured second.
	Latency *Latency `json:"latency_seconds,omitempty"`
}

// Latency describes arrival minus send time in one second. It is negative if the venue's clock is ahead.
type Latency struct {
	P50 float64 `json:"p50"`
	Max float64 `json:"max"`
}

// TotalLoss returns the share of messages that the line has missed since the start.
func (l LineStatus) TotalLoss() float64 { return l.LossShare(measure.LineCounters{}) }

// The states of a line.
const (
	LineLive    = "live"    // It delivers packets. With a loss of 1 %, tables call it `lossy`.
	LineSilent  = "silent"  // It has delivered nothing for three heartbeat intervals.
	LineStandby = "standby" // It is silent, and has the option `standby`.
)

// Distribution summarizes a histogram. A quantile is at most 1/32 too high.
type Distribution[T any] struct {
	Count uint64 `json:"count"`
	P50   T      `json:"p50"`
	P99   T      `json:"p99"`
	Max   T      `json:"max"`
}

// Distributions of times, and of distances in messages.
type (
	Seconds  = Distribution[float64]
	Messages = Distribution[int64]
)

func messagesOf(h *measure.Histogram) Messages {
	return Messages{h.Count(), h.Quantile(0.5), h.Quantile(0.99), h.Max()}
}

func secondsOf(h *measure.Histogram) Seconds {
	ns := messagesOf(h)
	return Seconds{ns.Count, float64(ns.P50) / 1e9, float64(ns.P99) / 1e9, float64(ns.Max) / 1e9}
}

// SocketStatus counts the datagrams of one line before they are parsed.
type SocketStatus struct {
	Addr          string `json:"addr"`
	Line          string `json:"line"`
	RX            string `json:"rx"` // udp or ring
	Tap           bool   `json:"tap,omitempty"`
	Received      uint64 `json:"received"`
	QueueDropped  uint64 `json:"queue_dropped"`
	KernelDropped uint64 `json:"kernel_dropped"`
}

// SessionStatus describes one recording of a session. A session has several recordings, called takes, if its sender has
// restarted the numbers. A missing range is a hole, and counts as an open gap while the capture still requests it.
type SessionStatus struct {
	Channel    string           `json:"channel"` // with the unit or line, if the feed has several
	Session    moldcast.Session `json:"session"`
	Take       int              `json:"take"`
	State      string           `json:"state"` // a store.State; a take that is not the current one has ended
	Verdict    store.Verdict    `json:"verdict"`
	FirstSeq   moldcast.Seq     `json:"first_seq"`
	NextSeq    moldcast.Seq     `json:"next_seq"`    // the first missing message
	DurableSeq moldcast.Seq     `json:"durable_seq"` // Each message below it is on disk, or is recorded there as lost.
	HeadSeq    moldcast.Seq     `json:"head_seq"`    // one past the highest stored message
	Holes      int              `json:"holes"`       // including open gaps
	OpenGaps   int              `json:"open_gaps,omitempty"`
	Segments   int              `json:"segments"`
	Lag        uint64           `json:"lag"`              // HeadSeq - DurableSeq
	LagSeconds float64          `json:"lag_seconds"`      // the age of the oldest message that is not durable
	Timing     *Timing          `json:"timing,omitempty"` // nil if the take is closed

	// Lost counts the messages in holes that are not open gaps. It falls when a hole is filled.
	Lost     uint64         `json:"lost,omitempty"`
	LastLost *moldcast.Hole `json:"last_lost,omitempty"` // the highest of those holes

	Pruned bool `json:"pruned,omitempty"` // deleted by retention; see store.Info.IsPruned

	moldcast.Provenance
	view   *store.View
	fault  string // why the recording is damaged, or ""
	isOpen bool   // the capture still writes it
}

// Timing describes the requests of an open take. 0 means unknown.
type Timing struct {
	Settle    float64 `json:"settle_seconds"` // until a skipped message is requested
	RoundTrip float64 `json:"round_trip_seconds"`
}

// OpenGaps describes the messages that are missing and not lost yet.
type OpenGaps struct {
	Gaps     int       `json:"gaps"`
	Messages uint64    `json:"messages"`
	Ranges   []OpenGap `json:"ranges"` // the first 8
}

// OpenGap is one of OpenGaps.
type OpenGap struct {
	Session  moldcast.Session `json:"session"`
	Take     int              `json:"take"`
	FirstSeq moldcast.Seq     `json:"first_seq"`
	LastSeq  moldcast.Seq     `json:"last_seq"`
	Since    time.Time        `json:"since"`
	Tries    int              `json:"tries"` // since the last progress
}

// CaptureStats are stored with a recording by each capture of it.
type CaptureStats struct {
	Lines  []LineStatus `json:"lines"`
	Repair Seconds      `json:"repair_seconds"`
}

// Summary says what the take holds and lacks now.
func (s SessionStatus) Summary() store.Summary { return s.view.Summary() }

// Holes is the number of holes in all sessions.
func (s Status) Holes() (n int) {
	for _, session := range s.Sessions {
		n += session.Holes
	}
	return n
}

// Status returns a snapshot, or the last one after Run. It fails if ctx ends first.
func (c *Channel) Status(ctx context.Context) (Status, error) {
	st := new(Status)
	snapshot := func() {
		measured := c.receiver.Arbiter.Stats()
		// The health rules run first, with the newest counters and gaps, so that the problems in the snapshot are up to date.
		c.lineSamples.setLatest(measured)
		c.noteGaps(c.clock.Now())
		c.applyRules(c.clock.Now())
		*st = c.status(measured)
	}
	if c.receiver.Do(ctx, snapshot) { // Do runs it in a turn of the channel.
		return st.withCounts(), nil
	}
	select {
	case <-c.stopped:
		return c.final.withCounts(), nil
	case <-ctx.Done():
		return Status{}, fmt.Errorf("channel %s: %w", c.Name(), ctx.Err())
	}
}

// becomeStopped turns s into the last status of a channel that has ended with err, or nil.
func (s *Status) becomeStopped(err error) {
	s.State = StateStopped
	s.Since = nil
	s.Reasons = []Degradation{}
	s.Problems = nil
	s.Open = nil
	for _, list := range [][]SessionStatus{s.Sessions, s.LineCopies} {
		for i := range list {
			if list[i].State != StateEnded {
				list[i].State = StateStopped
			}
		}
	}
	if err != nil {
		s.State = StateFailed
		s.Error = err.Error()
	}
}

// withCounts adds the segments and holes of each take. They still change after Run,
// and counting very many holes in a turn of the channel would delay the packets.
func (s Status) withCounts() Status {
	s.Sessions = slices.Clone(s.Sessions)
	s.LineCopies = slices.Clone(s.LineCopies)
	for _, list := range [][]SessionStatus{s.Sessions, s.LineCopies} {
		for i := range list {
			list[i].count()
		}
	}
	return s
}

func (s *SessionStatus) count() {
	info := s.view.Info()
	holes := s.view.Holes()
	s.Holes = len(holes)
	s.Segments = info.Segments
	s.Verdict = info.Verdict
	s.fault = info.Fault
	s.Pruned = info.IsPruned()
	var last moldcast.Hole
	for _, h := range holes {
		if isRequested := s.isOpen && h.Awaited; isRequested {
			s.OpenGaps++
		} else {
			s.Lost += h.Range.Len()
			last = h
		}
	}
	if s.Lost > 0 {
		s.LastLost = &moldcast.Hole{Range: last.Range, Reason: last.Reason}
	}
}

// status takes the snapshot. It must run in a turn of the channel.
func (c *Channel) status(measured *measure.LineTotals) Status {
	now, arb := c.clock.Now(), c.receiver.Arbiter
	st := Status{
		Channel: c.Name(), Feed: c.feed, Counters: c.receiver.Counters(), Measured: measured, Rate: c.rate(now),
		Venues:     c.receiver.Venues(),
		Recovering: c.receiver.Recovering(), Storage: c.sink.storage(), Acks: c.acks.status(), Sessions: c.sink.sessions(arb, now),
	}
	if c.sink.lastLoss != 0 {
		st.LastLoss = new(c.sink.lastLoss.Time())
	}
	if c.lineCopies != nil {
		st.LineCopies = c.lineCopies.sessions(c.receiver.LineCopies, now)
	}
	n := &arb.Counters
	// The counters overlap: Messages includes Early and Late, and Late includes Stale, the messages that had been given up.
	st.Verdicts = Verdicts{
		InOrder: n.Messages - n.Early - n.Late, Early: n.Early, Fill: n.Late - min(n.Late, n.Stale), AfterLoss: n.Stale,
		Duplicate: n.Duplicates, Conflict: n.Conflicts, Overflow: n.QueueDropped, WrongSession: n.WrongSession,
	}
	st.Lines = c.lineStatus(st.Measured)
	st.Repair = secondsOf(&st.Measured.Repair)
	for i := range st.Lines {
		l, socket := &st.Lines[i], c.inbox.Line(i)
		l.RecentLoss = l.LossShare(c.lineSamples.older[i]) // older has the counters of one to two minutes ago.
		l.Lossy = max(l.RecentLoss, l.TotalLoss()) >= lossyShare
		if latency := st.Measured.Lines[i].Latency; latency.Packets > 0 {
			l.Latency = &Latency{latency.Median.Seconds(), latency.Max.Seconds()}
		}
		l.Inexact = c.receiver.Clock(i).Inexact
		l.State = LineSilent
		if c.cfg.Lines[i].Standby {
			l.State = LineStandby
		}
		if last := c.receiver.LastPacket(i); last != 0 {
			l.LastPacket = new(c.wall(last))
			if now.Sub(last) <= c.silenceLimit() {
				l.State = LineLive
			}
		}
		for _, addr := range c.receiver.Senders(i).Addrs {
			st.Senders = append(st.Senders, SenderStatus{addr, l.Line})
		}
		st.Sockets = append(st.Sockets, SocketStatus{
			Addr: l.Addr, Line: l.Line, RX: socket.Backend.String(), Tap: c.cfg.Lines[i].Tap,
			Received: socket.Received, QueueDropped: socket.QueueDropped, KernelDropped: socket.KernelDropped,
		})
	}
	c.addHealth(&st, now)
	return st
}

// lineStatus describes each configured line. It appends an empty entry to measured for each line that has delivered nothing.
func (c *Channel) lineStatus(measured *measure.LineTotals) (lines []LineStatus) {
	for i, addr := range c.Lines() {
		if i == len(measured.Lines) {
			measured.Lines = append(measured.Lines, measure.LineStats{})
		}
		l := &measured.Lines[i]
		lines = append(lines, LineStatus{
			Line: moldcast.LineName(i), Addr: addr, Standby: c.cfg.Lines[i].Standby,
			LineCounters: l.LineCounters, Skew: secondsOf(&l.Skew), Disorder: messagesOf(&l.Disorder),
		})
	}
	return lines
}

// sessions describes the recently closed recordings, and then the open ones.
func (s *sink) sessions(arb *arbiter.Arbiter, now moldcast.Instant) []SessionStatus {
	list := []SessionStatus{}
	for _, rec := range s.closed {
		if st := rec.status(); !st.Redundant { // A repair has moved the messages of a redundant one to other takes.
			list = append(list, st)
		}
	}
	for t := range arb.Takes {
		rec := recordingOf(t)
		st := rec.status()
		st.isOpen = true
		st.LagSeconds = rec.lag.age(now, st.DurableSeq).Seconds()
		st.Timing = &Timing{t.SettleTime().Seconds(), t.Gaps.RoundTrip().Seconds()}
		list = append(list, st)
	}
	return list
}

func (r *recording) status() SessionStatus {
	st := SessionStatus{Channel: r.Ref().Channel, Session: r.Ref().Session, Take: r.Ref().Take, State: "live", Provenance: r.View().Activity().Provenance, view: r.View()}
	if r.ended || r.replaced {
		st.State = StateEnded
	}
	st.FirstSeq, _ = r.View().Bounds()
	st.NextSeq, st.DurableSeq, st.HeadSeq = r.Watermarks()
	st.Lag = moldcast.Range{First: st.DurableSeq, Next: st.HeadSeq}.Len()
	return st
}

func (c *Channel) openGaps() *OpenGaps {
	const maxRanges = 8
	o := &OpenGaps{Ranges: []OpenGap{}}
	for t := range c.receiver.Arbiter.Takes {
		if !t.Repairing() {
			continue
		}
		for g := range t.Gaps.Gaps {
			o.Gaps++
			o.Messages += g.Len()
			if len(o.Ranges) < maxRanges {
				o.Ranges = append(o.Ranges, OpenGap{t.Name, recordingOf(t).Ref().Take, g.First, g.Next - 1, c.wall(g.Opened), g.Tries})
			}
		}
	}
	return o
}
