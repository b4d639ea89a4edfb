package capture

import (
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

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
	ReasonGap        = "gap"         // Messages are missing and not lost yet.
	ReasonStorage    = "storage"     // Messages are not stored, or a journal cannot be sealed.
	ReasonLineSilent = "line_silent" // One line is silent for three heartbeat intervals.
	ReasonNoPackets  = "no_packets"  // All lines are silent.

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

// A condition is one problem that comes and goes.
type condition struct {
	on, logged bool
	since      moldcast.Instant
	quietUntil moldcast.Instant // The problem is not logged again before this instant.
	times      uint64
	past       time.Duration
}

// set updates c. It reports whether a problem has ended that was logged.
func (c *condition) set(now moldcast.Instant, on bool, since moldcast.Instant) (resolved bool) {
	switch {
	case on && !c.on:
		c.since = since
		c.times++
	case !on && c.on:
		c.past += now.Sub(c.since)
		resolved = c.logged
		if resolved {
			c.logged = false
			c.quietUntil = now.Add(warnEvery)
		}
	}
	c.on = on
	return resolved
}

// shouldLog returns true once for a problem that has lasted a second.
func (c *condition) shouldLog(now moldcast.Instant) bool {
	due := c.on && !c.logged && now.Sub(c.since) >= time.Second && now >= c.quietUntil
	c.logged = c.logged || due
	return due
}

func (c *condition) addTo(d *Degraded, now moldcast.Instant) {
	d.Times += c.times
	d.Seconds += c.past.Seconds()
	if c.on {
		d.Now = true
		d.Seconds += now.Sub(c.since).Seconds()
	}
}

type health struct {
	gap, storage, noPackets condition
	lines                   []condition
	conflicts               [MaxLines]condition
	senders                 [MaxLines]senderHealth
	clocks                  [MaxLines]clockHealth
	failing                 bool // as logged last

	quota, requestServer venueCondition

	sessionLimit condition

	warned   merge.Counters // at the last warning about counters
	warnedAt moldcast.Instant
}

// watchGaps runs after every batch, so that it also counts short gaps.
func (c *Channel) watchGaps(now moldcast.Instant) {
	open := false
	for t := range c.receiver.Arbiter.Takes {
		open = open || t.Repairing()
		rec := recordingOf(t)
		rec.noteUndecided(t.IsUndecided())
		if now >= rec.lag.due {
			rec.lag.note(now, rec.Recording)
			rec.noteTail(t)
		}
	}
	if g := &c.health.gap; g.set(now, open, now) {
		c.log.Info("all gaps are now repaired or recorded as lost", "after", now.Sub(g.since), "messages_lost", c.receiver.Arbiter.Counters.MessagesLost)
	}
}

// watch updates the other conditions, and logs those that last.
func (c *Channel) watch(now moldcast.Instant) {
	h := &c.health
	if h.gap.shouldLog(now) {
		o := c.openGaps()
		c.log.Warn("degraded: a gap stays open", "reason", ReasonGap, "since", c.wall(h.gap.since), "gaps", o.Gaps, "messages", o.Messages,
			"check", "the lines and the request server, with `moldtape status`")
	}
	// The archive logs a failed seal itself, and Run returns a final failure.
	st := c.sink.storage()
	h.storage.set(now, st.Degraded(), now)
	if st.Failing() != h.failing && c.sink.archive.Err() == nil {
		h.failing = st.Failing()
		if h.failing {
			c.log.Error("the archive cannot be written: messages are received but not stored", "since", st.Since, "err", st.Error, "do", st.Advice)
		} else {
			c.log.Warn("archive works again", "failed_for", now.Sub(h.storage.since).Round(time.Millisecond))
		}
	}
	c.watchLines(now)
	c.watchConflicts(now)
	c.watchSenders(now)
	c.watchClocks(now)
	c.watchSessionLimit(now)
	c.watchVenues(now, &h.quota, ReasonQuota, receiver.VenueSpent)
	c.watchVenues(now, &h.requestServer, ReasonRequestServer, receiver.VenueRefused, receiver.VenueFailing)
	c.watchCounters(now)
}

// A venueCondition is on while any server of the venue is in certain states.
type venueCondition struct {
	condition
	text string
}

func (c *Channel) watchVenues(now moldcast.Instant, cond *venueCondition, reason string, states ...receiver.VenueState) {
	cond.text = ""
	for _, v := range c.receiver.Venues() {
		if slices.Contains(states, v.State) {
			cond.text = "the server " + v.Addr + " repairs no gaps: " + v.Problem
		}
	}
	if cond.set(now, cond.text != "", now) {
		c.log.Info("recovered: the problem of the venue's server has ended", "reason", reason, "after", now.Sub(cond.since))
	}
	if cond.shouldLog(now) {
		c.log.Error("degraded: "+cond.text, "reason", reason)
	}
}

const sessionLimitText = "too many sessions are open, so another one is not recorded; name the venue with source=, or the right sessions with --session"

func (c *Channel) watchSessionLimit(now moldcast.Instant) {
	limit, fullAt := &c.health.sessionLimit, c.receiver.Arbiter.FullAt
	limit.set(now, fullAt != 0 && now.Sub(fullAt) < warnEvery, now)
	if limit.shouldLog(now) {
		c.log.Error("degraded: "+sessionLimitText, "reason", ReasonSessionLimit)
	}
}

// expectsPackets reports whether a silence is a problem now. Only the silence after since counts.
// Trading hours expect packets also after an End of Session, because that may be of an earlier day.
func (c *Channel) expectsPackets(now moldcast.Instant) (since moldcast.Instant, expected bool) {
	if !c.cfg.Calendar.IsSet() {
		return 0, !c.receiver.Arbiter.Ending()
	}
	wall := c.wall(now)
	opened, isOpen := c.cfg.Calendar.OpenSince(wall)
	if !isOpen {
		return 0, false
	}
	return now.Add(opened.Sub(wall)), true
}

func (c *Channel) watchLines(now moldcast.Instant) {
	h := &c.health
	since, expected := c.expectsPackets(now)
	silentSince := max(c.lastPacket(), since)
	allSilent := now.Sub(silentSince) > c.silence()
	// Without heartbeats, an idle feed is silent on all lines.
	noPackets := expected && allSilent && c.feed.Counts != feed.CountsArrivals
	if resolved := h.noPackets.set(now, noPackets, silentSince); resolved && !allSilent {
		c.silences.Add(1)
		c.log.Info("recovered: packets arrive again", "after", now.Sub(h.noPackets.since))
	}
	logAll := !c.wrongFeed() && h.noPackets.shouldLog(now)
	for i := range h.lines {
		l := &h.lines[i]
		last := max(c.receiver.LastPacket(i), c.readingSince(), since)
		// A line is only blamed if another one has delivered during its silence.
		isDue := expected && !c.cfg.Lines[i].Standby
		silent := isDue && now.Sub(last) > c.silence() && (l.on || !allSilent)
		if resolved := l.set(now, silent, last); resolved && expected {
			c.log.Info("recovered: line delivers again", "line", moldcast.LineName(i), "after", now.Sub(l.since))
		}
		if logAll {
			c.warnSilent("degraded: no packets", ReasonNoPackets, i)
		} else if l.shouldLog(now) {
			c.warnSilent("degraded: line is silent", ReasonLineSilent, i)
		}
	}
}

func (c *Channel) watchConflicts(now moldcast.Instant) {
	for i := range c.health.lines {
		l := &c.health.conflicts[i]
		if l.set(now, c.receiver.Arbiter.Contradicts(i), now) {
			c.log.Info("recovered: the lines carry the same messages again", "line", moldcast.LineName(i), "after", now.Sub(l.since))
		}
		if l.shouldLog(now) {
			c.log.Warn("degraded: the lines carry different messages", "reason", ReasonLineConflict,
				"line", moldcast.LineName(i), "group", c.inbox.Line(i).Addr, "check", "that all lines carry the same feed")
		}
	}
}

func (c *Channel) warnSilent(message, reason string, line int) {
	info := c.inbox.Line(line)
	c.log.Warn(message, "reason", reason, "line", moldcast.LineName(line), "group", info.Addr, "interface", info.Interface, "check", c.inbox.Diagnose(line))
}

// wrongFeed reports whether only malformed packets have arrived.
func (c *Channel) wrongFeed() bool {
	n := &c.receiver.Arbiter.Counters
	return n.Malformed > 0 && n.Packets+n.WrongSession == 0
}

// watchCounters logs what the path of a datagram only counts.
func (c *Channel) watchCounters(now moldcast.Instant) {
	h, n := &c.health, c.receiver.Arbiter.Counters
	if h.warnedAt != 0 && now.Sub(h.warnedAt) < warnEvery {
		return
	}
	if n.Conflicts > h.warned.Conflicts || n.Implausible > h.warned.Implausible {
		c.log.Warn("packets were dropped, because they do not fit the recorded sequence; check for another sender on the group, or a request server with another take", "conflicts", n.Conflicts, "implausible", n.Implausible)
		h.warnedAt = now
	}
	if n.QueueDropped > h.warned.QueueDropped && !h.failing {
		c.log.Error("messages were dropped; they are requested when the disk has caught up", "queue_dropped", n.QueueDropped)
		h.warnedAt = now
	}
	if n.WrongSession > h.warned.WrongSession && n.Packets == 0 {
		c.log.Warn("packets arrive, but none is recorded; check --session and the source= of each line", "wrong_session", n.WrongSession)
		h.warnedAt = now
	}
	if n.Malformed > h.warned.Malformed && c.wrongFeed() {
		c.log.Warn("packets arrive, but they are not of this feed; check --feed", "feed", c.feed.Name, "malformed", n.Malformed, "why", c.receiver.Malformed())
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
	h := &c.health
	st.State = StateOK
	st.Reasons = []Degradation{}
	if c.receiver.Arbiter.Ended() {
		st.State = StateEnded
	}
	if c.cfg.Calendar.IsSet() {
		_, isOpen := c.expectsPackets(now)
		st.Trading = &isOpen
	}
	add := func(cond *condition, reason, line, text string) {
		if n := len(st.Degraded); n == 0 || st.Degraded[n-1].Reason != reason {
			st.Degraded = append(st.Degraded, Degraded{Reason: reason})
		}
		cond.addTo(&st.Degraded[len(st.Degraded)-1], now)
		if cond.on {
			since := c.wall(cond.since)
			st.State = StateDegraded
			st.Reasons = append(st.Reasons, Degradation{reason, since, line, text})
			if st.Since == nil || since.Before(*st.Since) {
				st.Since = &since
			}
		}
	}
	open := &OpenGaps{}
	if h.gap.on {
		open = c.openGaps()
		st.Open = open
	}
	add(&h.gap, ReasonGap, "", english.Plural(int(open.Messages), "message", "")+" missing in "+english.Plural(open.Gaps, "gap", ""))
	add(&h.storage, ReasonStorage, "", st.Storage.Error)
	for i := range h.lines {
		add(&h.lines[i], ReasonLineSilent, moldcast.LineName(i), "line "+moldcast.LineName(i)+" is silent, but another line delivers packets")
	}
	if c.wrongFeed() {
		add(&h.noPackets, ReasonNoPackets, "", "packets arrive, but none is "+c.feed.Name+"; check --feed")
	} else {
		add(&h.noPackets, ReasonNoPackets, "", "no packet on any line")
	}
	for i := range h.lines {
		add(&h.conflicts[i], ReasonLineConflict, moldcast.LineName(i), "line "+moldcast.LineName(i)+" carries other messages than another line")
	}
	for i := range h.lines {
		add(&h.senders[i].unknown, ReasonUnknownSender, moldcast.LineName(i), c.describeChange(i))
	}
	for i := range h.lines {
		add(&h.clocks[i].inexact, ReasonTimestamps, moldcast.LineName(i), c.describeClock(i))
	}
	add(&h.sessionLimit, ReasonSessionLimit, "", sessionLimitText)
	add(&h.quota.condition, ReasonQuota, "", h.quota.text)
	add(&h.requestServer.condition, ReasonRequestServer, "", h.requestServer.text)
}
