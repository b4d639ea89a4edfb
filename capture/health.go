package capture

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// This file turns the rules of rules.go, each of which finds one kind of problem, into the state of a channel. The loop of the
// channel applies all rules twice a second, in its review. A condition remembers the result, so that the beginning and the end
// of a problem are each logged once, and so that Status can say how long it has lasted.
//
// A Channel records one feed from its redundant lines. This file reads the state of its receiver and its storage, and keeps the
// conditions in c.health, from which addHealth fills a Status.

// The states of a channel.
const (
	StateOK       = "ok"       // The channel works now. Earlier losses show in the verdict.
	StateDegraded = "degraded" // It records, but has a problem.
	StateEnded    = "ended"    // All sessions have ended, and no gap is open.
	StateStopped  = "stopped"  // The capture has stopped it.
	StateFailed   = "failed"   // An error has ended its recording.
)

// The reasons for StateDegraded.
const (
	ReasonGap        = "gap"         // Messages have not arrived, and are still requested.
	ReasonStorage    = "storage"     // Messages are not stored, or a journal cannot be sealed.
	ReasonLineSilent = "line_silent" // One line is silent for three heartbeat intervals, or its interface is down.
	ReasonNoPackets  = "no_packets"  // All lines are silent, or one unit (a partition of the feed) is silent on all.

	ReasonLineConflict  = "line_conflict"  // One line carries other messages than another one.
	ReasonUnknownSender = "unknown_sender" // The sender of a line without source= has changed within the last 10 s.
	ReasonSessionLimit  = "session_limit"  // A session is not recorded, because too many are open.
	ReasonTimestamps    = "timestamps"     // A packet has lacked a usable time of its card or switch within the last 10 s.

	ReasonQuota         = "quota"          // The day's quota at a venue's server is spent.
	ReasonRequestServer = "request_server" // A venue's server refuses the login, or cannot be reached.
)

// Degradation is one reason why a channel is degraded now.
type Degradation struct {
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	Line   string    `json:"line,omitempty"`
	Text   string    `json:"text"`
}

// Degraded says how often and how long a channel was degraded for one reason.
type Degraded struct {
	Reason  string  `json:"reason"`
	Now     bool    `json:"now"`
	Times   uint64  `json:"times"`
	Seconds float64 `json:"seconds"`
}

// A condition is the state of one rule, for the channel, one line or one peer.
type condition struct {
	health.Problem
	rule *rule
	line int    // the index of the line, if the rule is for lines
	peer string // the address of the peer, if the rule is for peers

	on         bool // The problem exists now.
	logged     bool // Its beginning is in the log, and its end is not.
	since      moldcast.Instant
	quietUntil moldcast.Instant // The problem is not logged again before this instant.
	times      uint64           // how often it has begun
	past       time.Duration    // the total duration of those that have ended
}

func newConditions(cfg Config) (all []condition) {
	for i, r := range rules {
		cond := condition{Kind: r.kind, Channel: cfg.Channel, rule: &rules[i]}
		switch {
		case r.ofLine:
			for line := range cfg.Lines {
				cond.line = line
				cond.Line = moldcast.LineName(line)
				all = append(all, cond)
			}
		case r.ofPeer:
			for _, addr := range cfg.Receiver.Peers.Addrs {
				cond.peer = addr
				cond.Cause = "peer " + shortName(addr, cfg.Receiver.Peers.Addrs)
				all = append(all, cond)
			}
		default:
			all = append(all, cond)
		}
	}
	return all
}

// hostOf names a server as a cause. It leaves out the port, because a server may have one for each channel.
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr) // The configuration has checked it.
	return host
}

// shortName returns the host of addr, or the whole address if another one of all has the same host.
func shortName(addr string, all []string) string {
	if slices.ContainsFunc(all, func(other string) bool { return other != addr && hostOf(other) == hostOf(addr) }) {
		return addr
	}
	return hostOf(addr)
}

func (c *condition) set(now moldcast.Instant, on bool) {
	switch {
	case on == c.on:
	case on:
		c.since = now
		c.times++
	default:
		c.past += now.Sub(c.since)
	}
	c.on = on
}

func (c *condition) addTo(d *Degraded, now moldcast.Instant) {
	d.Times += c.times
	d.Seconds += c.past.Seconds()
	if c.on {
		d.Now = true
		d.Seconds += now.Sub(c.since).Seconds()
	}
}

// gapCondition is the index of the condition for open gaps in healthState.conditions.
const gapCondition = 0

// healthState is what a channel remembers of its problems.
type healthState struct {
	conditions   []condition // in the order of rules
	log          *health.Log
	senders      [MaxLines]senderAdvice
	clocks       [MaxLines]sync.Once // see adviseOnClock
	interfaces   [MaxLines]lineInterface
	sources      sync.Map       // from sourceFault to its text; the automatic repair (heal.go) writes it
	wasSilent    bool           // all lines were silent when the rules were last applied
	overflowedAt moldcast.Stamp // when the write buffer last dropped messages

	warned   merge.Counters // at the last warning about counters
	warnedAt moldcast.Instant
}

// A lineInterface is the interface of a line. A unicast line has none.
type lineInterface struct {
	name  string
	fault error
}

func (c *Channel) interfaceOf(line int) lineInterface {
	opened := c.inbox.Line(line).Interface
	return lineInterface{cmp.Or(opened, c.cfg.Lines[line].On(c.cfg.Interface).Interface), mcast.InterfaceFault(opened)}
}

// noteGaps notes whether a gap is open, and what each open recording still waits for: undecided packets, a sync, or its last
// messages. It runs after every batch of packets, because most gaps are closed long before the next review.
func (c *Channel) noteGaps(now moldcast.Instant) {
	open := false
	for t := range c.receiver.Arbiter.Takes {
		open = open || t.Repairing()
		rec := recordingOf(t)
		rec.noteUndecided(t.IsUndecided())
		if now >= rec.lag.due { // It is time to note again how far the disk lags behind.
			rec.lag.note(now, rec.Recording)
			rec.noteTail(t)
		}
	}
	c.health.conditions[gapCondition].set(now, open)
}

// applyRules applies the rules, and logs the problems that have lasted or ended.
func (c *Channel) applyRules(now moldcast.Instant) {
	h := &c.health
	// A check is the argument of a rule: the channel now, with what several rules need. at.cond selects the line or the peer.
	at := check{Channel: c, now: now, storageStatus: c.sink.storage(), venues: c.receiver.Venues()}
	at.expectedSince, at.packetsExpected = c.expectsPackets(now)
	for line := range c.cfg.Lines {
		h.interfaces[line] = c.interfaceOf(line)
	}
	at.silentUnits = at.findSilentUnits()
	var begun, ended []health.Problem
	var lasting []health.Kind
	for i := range h.conditions {
		cond := &h.conditions[i]
		at.cond = cond
		cond.Text = cond.rule.find(at)
		cond.set(now, cond.Text != "")
		if cond.on {
			lasting = append(lasting, cond.Kind)
		}
	}
	for i := range h.conditions {
		cond := &h.conditions[i]
		at.cond = cond
		explains := func(k health.Kind) bool { return k.Explains(cond.Kind) }
		switch {
		case cond.on == cond.logged: // The log is up to date.
		case cond.logged: // The problem has ended.
			cond.logged = false
			cond.quietUntil = now.Add(cond.rule.quiet)
			ended = append(ended, c.problemOf(cond))
		case slices.ContainsFunc(lasting, explains): // It only follows from another problem, so only that one is logged.
		case now >= cond.quietUntil && c.problemOf(cond).HasLasted(c.wall(now)):
			cond.logged = true
			begun = append(begun, at.diagnosed())
		}
	}
	h.log.Note(now, begun, ended)
	if h.wasSilent && at.isRecent(c.lastPacket(), c.silenceLimit()) {
		c.silences.Add(1) // A silence has ended. The peers may have what was sent during it.
	}
	h.wasSilent = at.lacksPackets()
	for i := range c.cfg.Lines {
		c.adviseIfAllHaveSent(now, i)
		c.adviseOnClock(i)
	}
	c.warnOfCounters(now, at.storageStatus)
}

func (c *Channel) problemOf(cond *condition) health.Problem {
	p := cond.Problem
	p.Since = c.wall(cond.since)
	return p
}

// diagnosed returns the problem with the result of the rule's slow diagnosis, if it has one.
func (c check) diagnosed() health.Problem {
	p := c.problemOf(c.cond)
	if diagnose := c.cond.rule.diagnose; diagnose != nil {
		p.Text += "; " + diagnose(c)
	}
	return p
}

// expectsPackets reports whether a silence is a problem now. Without trading hours, that is so until an End of Session, and
// since is 0. With them, it is so while the venue is open, and since is when it opened. An End of Session does not count then,
// because it may be of an earlier day.
func (c *Channel) expectsPackets(now moldcast.Instant) (since moldcast.Instant, expected bool) {
	if !c.calendar.Load().IsSet() {
		return 0, !c.receiver.Arbiter.Ending()
	}
	wall := c.wall(now)
	opened, isOpen := c.calendar.Load().OpenSince(wall)
	if !isOpen {
		return 0, false
	}
	return now.Add(opened.Sub(wall)), true
}

// hasWrongFeed reports whether only malformed packets have arrived.
func (c *Channel) hasWrongFeed() bool {
	n := &c.receiver.Arbiter.Counters
	return n.Malformed > 0 && n.Packets+n.WrongSession == 0
}

// warnOfCounters logs the counters that have risen. The path of a datagram must not log, so it only counts such events.
func (c *Channel) warnOfCounters(now moldcast.Instant, stored Storage) {
	h, n := &c.health, c.receiver.Arbiter.Counters
	if h.warnedAt != 0 && now.Sub(h.warnedAt) < warnEvery {
		return
	}
	if n.Conflicts > h.warned.Conflicts || n.Implausible > h.warned.Implausible || n.Strays > h.warned.Strays {
		c.log.Warn("packets do not fit the recorded sequence, and any messages in them are kept as strays; check for another sender on the group, or a request server with another take",
			"strays", n.Strays, "conflicts", n.Conflicts, "implausible", n.Implausible)
		h.warnedAt = now
	}
	if n.QueueDropped > h.warned.QueueDropped && stored.kind != health.NotStoring { // A failed disk is reported as such.
		h.overflowedAt = c.clock.Wall() // The rule hostDrops reports it once for all channels.
	}
	if n.WrongSession > h.warned.WrongSession && n.Packets == 0 {
		c.log.Warn("packets arrive, but none is recorded; check --session and the source= of each line", "wrong_session", n.WrongSession)
		h.warnedAt = now
	}
	h.warned = n
}

// wall converts an instant to the wall clock.
func (c *Channel) wall(at moldcast.Instant) time.Time {
	return c.clock.Wall().Time().Add(at.Sub(c.clock.Now()))
}

// addHealth sets the state of st and its reasons.
func (c *Channel) addHealth(st *Status, now moldcast.Instant) {
	st.State = StateOK
	st.Reasons = []Degradation{}
	if c.receiver.Arbiter.Ended() {
		st.State = StateEnded
	}
	if c.calendar.Load().IsSet() {
		_, isOpen := c.expectsPackets(now)
		st.Trading = &isOpen
		st.isClosed = !isOpen && !slices.ContainsFunc(st.Lines, func(l LineStatus) bool { return l.State == LineLive })
	}
	if c.health.conditions[gapCondition].on {
		st.Open = c.openGaps()
	}
	for _, cond := range c.health.conditions {
		p := c.problemOf(&cond)
		if cond.rule.reason != "" {
			st.addReason(&cond, p, now)
		}
		if cond.on {
			st.Problems = append(st.Problems, p)
		}
	}
}

// addReason adds a condition to the totals of its reason, and degrades s if its problem exists now. Conditions with the same
// reason follow each other, so only the last entry of Degraded can be theirs.
func (s *Status) addReason(cond *condition, p health.Problem, now moldcast.Instant) {
	reason := cond.rule.reason
	if n := len(s.Degraded); n == 0 || s.Degraded[n-1].Reason != reason {
		s.Degraded = append(s.Degraded, Degraded{Reason: reason})
	}
	cond.addTo(&s.Degraded[len(s.Degraded)-1], now)
	if cond.on {
		s.State = StateDegraded
		text := strings.TrimSuffix(p.Text, "; "+s.Storage.Advice) // The advice has its own field.
		s.Reasons = append(s.Reasons, Degradation{reason, p.Since, p.Line, text})
		s.Since = new(slices.MinFunc(s.Reasons, func(a, b Degradation) int { return a.Since.Compare(b.Since) }).Since)
	}
}

// Facts converts s to the input of health.Judge, which judges all channels of a node together.
func (s Status) Facts() health.Channel {
	c := health.Channel{Name: s.Channel, Feed: s.Feed.Name, Activity: s.activity(), Problems: slices.Clone(s.Problems)}
	if s.State == StateFailed {
		c.Problems = append(c.Problems, health.Problem{Kind: health.Failed, Channel: s.Channel, Text: s.Error})
	}
	for _, take := range s.Sessions {
		name := store.Ref{Channel: take.Channel, Session: take.Session, Take: take.Take}.String()
		detail := fmt.Sprint(", most recently ", take.LastLost)
		c.Recordings = append(c.Recordings, health.Recording{Name: name, Verdict: take.Verdict, Fault: take.fault, Lost: take.Lost, Detail: detail})
		if take.LagSeconds > maxLag.Seconds() {
			text := fmt.Sprintf("a message of %s is not durable after %.0f s", name, take.LagSeconds)
			c.Problems = append(c.Problems, health.Problem{Kind: health.Lagging, Channel: s.Channel, Text: text})
		}
	}
	return c
}

func (s Status) activity() health.Activity {
	switch {
	case s.State == StateEnded, s.State == StateStopped:
		return health.Ended
	case s.isClosed:
		return health.Closed
	case s.Packets == 0:
		return health.Waits
	}
	return health.Records
}
