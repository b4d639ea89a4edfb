package capture

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file lists the problems that a channel can find in itself, with one function for each. Channel.applyRules runs them all
// twice a second and for each Status. A rule only says what is wrong now. Package health knows how severe each kind is, how long
// it must last to be reported, and what the operator should do.
//
// A line is one of the redundant copies of a feed (A, B). A unit is a partition of a feed with its own sequence numbers. A peer
// is another moldtape node from which lost messages are fetched.
//
// The rules read the state of the Channel. c.inbox has the sockets of its lines, c.receiver knows what has arrived on them, and
// c.health.interfaces has the network interface of each line. c.cond is the state of the running rule: line or peer says which
// one it examines, and the rule may set its Cause.

const (
	lossyShare = 0.01 // of the messages that a line must miss to be lossy
	lossySkips = 5    // It must also skip so often, so that one outage, or one packet of a sparse channel, does not count.

	maxLag          = 30 * time.Second // until a message is durable; an open gap alone causes a lag of up to gap_timeout
	maxLineLag      = 10 * time.Second // of one line behind another
	closedQuiet     = 90 * time.Second // Outside the trading hours, heartbeats may be a minute apart.
	rememberProblem = 15 * time.Minute // how long a problem is reported if its end cannot be seen
)

// A rule finds one problem of a channel, or of each of its lines or peers.
type rule struct {
	kind   health.Kind
	reason string             // is set if the problem makes the channel StateDegraded
	ofLine bool               // the rule runs once for each line
	ofPeer bool               // the rule runs once for each peer
	find   func(check) string // returns a description, or "" without the problem; it may set the Cause of the condition

	quiet    time.Duration      // the pause before the problem is logged again
	diagnose func(check) string // adds details; it is slow, so it runs only for the log
}

// In rules, the one for gaps must come first, because noteGaps sets its condition. Rules with the same reason must be
// neighbours, because addReason sums them up.
var rules = []rule{
	{kind: health.Gap, reason: ReasonGap, find: check.gap, quiet: warnEvery},
	{kind: health.NotStoring, reason: ReasonStorage, find: check.storage},
	{kind: health.DiskSlow, reason: ReasonStorage, find: check.storage, quiet: warnEvery},
	{kind: health.NotSealing, reason: ReasonStorage, find: check.storage},
	{kind: health.InterfaceDown, reason: ReasonLineSilent, ofLine: true, find: atInterface(check.deadInterface), quiet: warnEvery},
	{kind: health.LineClosed, reason: ReasonLineSilent, ofLine: true, find: atInterface(check.closedLine), quiet: warnEvery},
	{kind: health.LineSilent, reason: ReasonLineSilent, ofLine: true, find: atInterface(check.silentLine), quiet: warnEvery, diagnose: check.diagnoseLine},
	{kind: health.NoPackets, reason: ReasonNoPackets, find: check.noPackets, quiet: warnEvery, diagnose: check.diagnoseLines},
	{kind: health.LineConflict, reason: ReasonLineConflict, ofLine: true, find: check.conflict, quiet: warnEvery},
	{kind: health.UnknownSender, reason: ReasonUnknownSender, ofLine: true, find: check.unknownSender, quiet: senderWarnEvery},
	{kind: health.Timestamps, reason: ReasonTimestamps, ofLine: true, find: atInterface(check.inexactTimes), quiet: warnEvery},
	{kind: health.SessionLimit, reason: ReasonSessionLimit, find: check.sessionLimit},
	{kind: health.Quota, reason: ReasonQuota, find: venueIn(receiver.VenueSpent)},
	{kind: health.RequestServer, reason: ReasonRequestServer, find: venueIn(receiver.VenueRefused, receiver.VenueFailing), quiet: warnEvery},
	{kind: health.RequestServer, find: check.silentServer, quiet: warnEvery},
	{kind: health.LineSilent, ofLine: true, find: atInterface(check.silentUnit), quiet: warnEvery},
	{kind: health.Unresolved, find: check.unresolved},
	{kind: health.Peer, ofPeer: true, find: check.peerFault},
	{kind: health.OtherFeed, ofPeer: true, find: check.peerFault},
	{kind: health.NotFetched, ofPeer: true, find: check.peerFault},
	{kind: health.NotFetched, find: check.serverFault},
	{kind: health.Acks, find: check.unsentAcks, quiet: warnEvery},
	{kind: health.QuotaLow, find: check.lowQuota},
	{kind: health.LineLossy, ofLine: true, find: atInterface(check.lossyLine), quiet: time.Minute},
	{kind: health.HostDrops, find: check.hostDrops},
}

// A check is the argument of a rule: the channel at one instant, and the condition that names the line or peer in question.
type check struct {
	*Channel
	cond *condition
	now  moldcast.Instant

	// These are computed once for all rules.
	storageStatus   Storage
	venues          []receiver.VenueStatus
	packetsExpected bool             // a silence is a problem now; see expectsPackets
	expectedSince   moldcast.Instant // when the trading hours began, or 0

	silentUnits []string // the units that should send, but are silent on all lines
}

// isRecent reports whether something has happened within d. The instant 0 means never.
func (c check) isRecent(at moldcast.Instant, d time.Duration) bool { return at > max(c.now.Add(-d), 0) }

func (c check) lineName() string {
	return fmt.Sprintf("line %s (%v)", c.cond.Line, c.inbox.Line(c.cond.line).Addr)
}

// atInterface wraps a rule for a line, and names its interface as the cause. So the problems of all channels on one interface
// are reported together.
func atInterface(find func(check) string) func(check) string {
	return func(c check) string {
		text := find(c)
		name := c.health.interfaces[c.cond.line].name
		if text == "" || name == "" {
			return text
		}
		c.cond.Cause = "interface " + name
		if strings.Contains(text, c.cond.Cause) {
			return text
		}
		return text + "; it uses " + c.cond.Cause
	}
}

func (c check) deadInterface() string {
	if err := c.health.interfaces[c.cond.line].fault; err != nil {
		return fmt.Sprintf("%v, so %s receives nothing", err, c.lineName())
	}
	return ""
}

func (c check) closedLine() string {
	if err := c.inbox.LineErr(c.cond.line); err != nil && c.deadInterface() == "" {
		return fmt.Sprintf("%s cannot be opened: %v", c.lineName(), err)
	}
	return ""
}

// blameInterfaces sets the cause of the silence of all lines, and returns the end of the sentence that describes it. An
// interface that is down is the cause only if no other one could deliver.
func (c check) blameInterfaces() string {
	all := slices.Clone(c.health.interfaces[:len(c.cfg.Lines)])
	slices.SortFunc(all, func(a, b lineInterface) int { return cmp.Compare(a.name, b.name) })
	var up []string
	for _, i := range all {
		if i.fault == nil {
			up = append(up, i.name)
		}
	}
	up = slices.Compact(up)
	switch {
	case len(up) == 0:
		c.cond.Cause = "interface " + all[0].name
		return fmt.Sprint(": ", all[0].fault)
	case up[0] == "": // A line has no known interface, as with unicast, so none can be blamed.
		return ""
	}
	c.cond.Cause = english.PluralWord(len(up), "interface", "") + " " + english.WordSeries(up, "and")
	return " of " + c.cond.Cause
}

func (c check) diagnoseLine() string { return c.diagnosisOf(c.cond.line) }

func (c check) diagnoseLines() string {
	var all []string
	for line := range c.cfg.Lines {
		if !c.isRecent(c.receiver.LastPacket(line), c.silenceLimit()) {
			all = append(all, c.diagnosisOf(line))
		}
	}
	return cmp.Or(strings.Join(all, "; "), "all lines deliver other units")
}

func (c check) diagnosisOf(line int) string {
	c.receiver.StepAside() // The diagnosis looks up the interfaces, which can take long.
	info := c.inbox.Line(line)
	return fmt.Sprintf("%v: %s", Line{Addr: info.Addr, Interface: info.Interface}, c.inbox.Diagnose(line))
}

// gap only describes the problem. noteGaps has already set the condition, after the last batch of packets.
func (c check) gap() string {
	if !c.cond.on {
		return ""
	}
	open := c.openGaps()
	return english.Plural(int(open.Messages), "message", "") + " still requested in " + english.Plural(open.Gaps, "gap", "")
}

func (c check) storage() string {
	if c.storageStatus.kind != c.cond.Kind {
		return ""
	}
	return c.storageStatus.Error + "; " + c.storageStatus.Advice
}

// lacksPackets reports whether all lines are silent although packets are expected. It is false for a raw feed, which has no
// heartbeats, and so is silent whenever it is idle.
func (c check) lacksPackets() bool {
	isRaw := c.feed.Counts == feed.CountsArrivals
	return c.packetsExpected && c.now.Sub(max(c.lastPacket(), c.expectedSince)) > c.silenceLimit() && !isRaw
}

func (c check) noPackets() string {
	switch {
	case c.hasWrongFeed():
		c.cond.Cause = ""
		return fmt.Sprintf("packets arrive, but none is %s; check --feed (%v)", c.feed.Name, c.receiver.Malformed())
	case c.lacksPackets():
		return "no packet on any line" + c.blameInterfaces()
	case len(c.silentUnits) > 0:
		c.cond.Cause = ""
		return fmt.Sprintf("no packet of the %s %s on any line", english.PluralWord(len(c.silentUnits), "unit", ""), brief.List(c.silentUnits, 8, ", "))
	}
	return ""
}

// silentLine compares a line with the others, so it finds a dead line even before the trading hours begin.
func (c check) silentLine() string {
	own := c.receiver.LastPacket(c.cond.line)
	if own != 0 && !c.isRecent(c.lastPacket(), c.silenceLimit()) {
		// All lines pause now. The very last packet may be a slower line's copy of one that this line had delivered earlier.
		own = own.Add(maxLineLag)
	}
	isBehind := c.lastPacket().Sub(max(own, c.readingSince())) > c.silenceLimit()
	sendsWhileClosed := c.calendar.Load().IsSet() && c.isRecent(c.lastPacket(), closedQuiet)
	isDue := (c.packetsExpected || sendsWhileClosed) && !c.cfg.Lines[c.cond.line].Standby
	cannotReceive := c.health.interfaces[c.cond.line].fault != nil || c.inbox.LineErr(c.cond.line) != nil
	hasOtherRule := c.lacksPackets() || c.isLineOfSilentUnits(c.cond.line) || cannotReceive
	if !isBehind || !isDue || hasOtherRule {
		return ""
	}
	return c.lineName() + " is silent, but another line delivers packets"
}

// silentUnit finds a unit that has stopped on a line, while the other units keep that line alive.
func (c check) silentUnit() string {
	line := c.cond.line
	isLive := c.isRecent(c.receiver.LastPacket(line), c.silenceLimit())
	if c.feed.Covers != feed.CoversUnit || !c.packetsExpected || !isLive {
		return ""
	}
	for t := range c.receiver.Arbiter.Takes {
		hasStopped := len(t.SendersOn(line)) > 0 && !t.FollowedOn(line)
		unit := recordingOf(t).Ref().Channel
		hasEnded := t.End != 0
		if hasStopped && t.IsCurrent() && !hasEnded && !slices.Contains(c.silentUnits, unit) {
			return fmt.Sprintf("%s no longer carries the unit %s", c.lineName(), unit)
		}
	}
	return ""
}

func (c check) lossyLine() string {
	older, latest := c.lineSamples.older[c.cond.line], c.lineSamples.latest[c.cond.line]
	share := latest.LossShare(older)
	if share < lossyShare || latest.Skips < older.Skips+lossySkips {
		return ""
	}
	return fmt.Sprintf("%s has lost %.1f%% of the recent messages", c.lineName(), 100*share)
}

func (c check) conflict() string {
	if !c.receiver.Arbiter.Contradicts(c.cond.line) {
		return ""
	}
	return c.lineName() + " carries other messages than another line"
}

func (c check) sessionLimit() string {
	if !c.isRecent(c.receiver.Arbiter.FullAt, warnEvery) {
		return ""
	}
	return "too many sessions are open, so another one is not recorded"
}

// venueIn finds a server of the venue that is in one of some states.
func venueIn(states ...receiver.VenueState) func(check) string {
	return func(c check) string {
		i := slices.IndexFunc(c.venues, func(v receiver.VenueStatus) bool { return slices.Contains(states, v.State) })
		if i < 0 {
			return ""
		}
		c.blameServer(c.venues[i].Addr)
		return "the server " + c.venues[i].Addr + " repairs no gaps: " + c.venues[i].Problem
	}
}

// silentServer finds a MoldUDP64 request server that has not answered. The problem lasts for rememberProblem, because only the
// next gap can show that the server has returned.
func (c check) silentServer() string {
	for i, server := range c.cfg.Receiver.Servers {
		if c.isRecent(c.receiver.Arbiter.SilentAt(c.now, i), rememberProblem) {
			c.blameServer(server.String())
			return fmt.Sprintf("the request server %v has not answered its last requests", server)
		}
	}
	return ""
}

func (c check) unresolved() string {
	for _, remote := range c.cfg.Remotes {
		if _, err := remote.AddrPort(); err != nil {
			return fmt.Sprintf("%v: %v", remote, err)
		}
	}
	return ""
}

func (c check) blameServer(addr string) { c.cond.Cause = "request server " + hostOf(addr) }

// peerFault and serverFault return what the automatic repair (heal.go) has last stored about a source.
func (c check) peerFault() string { return c.faultOf(sourceFault{c.cond.Kind, c.cond.peer}) }

func (c check) serverFault() string {
	for _, server := range c.cfg.Receiver.Servers {
		if text := c.faultOf(sourceFault{c.cond.Kind, server.String()}); text != "" {
			c.blameServer(server.String())
			return text
		}
	}
	return ""
}

func (c check) unsentAcks() string {
	if c.acks == nil {
		return ""
	}
	if f := c.acks.failure.Load(); f != nil && time.Since(f.at) < warnEvery {
		return fmt.Sprintf("an acknowledgement could not be sent to %v: %v", f.to, f.err)
	}
	return ""
}

// lowQuota finds a daily quota at a venue's server of which less than a quarter is left.
func (c check) lowQuota() string {
	for _, v := range c.venues {
		for _, q := range v.Quota {
			if strings.HasSuffix(q.Name, "_per_day") && 4*q.Left < q.Limit {
				return fmt.Sprintf("%d of %d %s are left at %s", q.Left, q.Limit, q.Name, v.Addr)
			}
		}
	}
	return ""
}

// hostDrops reports recent drops by the sockets, or by the write buffer of the archive.
func (c check) hostDrops() string {
	if c.clock.Wall().Time().Sub(max(c.drops.noticedAt, c.health.overflowedAt).Time()) > rememberProblem {
		return ""
	}
	return fmt.Sprintf("full buffers have dropped %d packets and %d messages since the start", c.drops.total, c.health.warned.QueueDropped)
}
