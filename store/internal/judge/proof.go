package judge

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
)

// This file finds the proved time of a date: the time in which no message can have been sent unnoticed. Rule 2 of the package
// demands that it covers the trading hours. The input is the Facts of one channel, with a sample of the packets of each take.
//
// A take is one run of a sender's numbers. Two of its packets prove the time between them even across an outage, because their
// numbers show all that was sent. A take that is over shows less, because another one may have run beside it. So an outage
// between two repetitions of its end stays unproved:
//
//	take S    1 2 3 [ outage ] 7 8 end end [ outage ] end end
//	take T                                                    1 2 3
//	proved    ============================            =============
//
// The time between two takes is proved only by a confirmed change, in which message 1 of the next take promptly follows the last
// heartbeat of the old one. addChanges and linkTakes (changes.go) find those, and fill the fields of a take that concern its
// neighbours. A Times is a period, and a TimeSet a union of periods.

// A day is Facts with what their packets prove.
type day struct {
	Facts
	takes     []*take        // in the order of Facts.Takes
	ordered   []*take        // the takes with packets, by the time of their first packet
	proved    ledger.TimeSet // no message can have been sent unnoticed
	watched   ledger.TimeSet // a capture was running, here or at a site from which a repair has copied
	receiving ledger.TimeSet // watched, without the times in which the lines are known to be cut
	unlinked  ledger.TimeSet // the outages in the openings of all takes; see opening.go
}

func (d *day) hasHours() bool { return d.Hours != Times{} }

// A take is a Take with a summary of its packets.
type take struct {
	Take
	hours enclosure // how its packets lie around the trading hours, and which numbers may have been sent within them

	// Each of these has the earliest and the latest time of some of its packets.
	received  Times // all packets
	active    Times // all but the Ends of Session
	messages  Times // the packets with messages
	confirmed Times // the heartbeats and ends that follow all messages, and so confirm the last number
	opening   Times // the heartbeats with the number 1, and the packet that follows them

	lowest moldcast.Seq   // the lowest number that a line has delivered or announced, at any site
	began  moldcast.Stamp // the time of message 1, or 0; after a clock was set back, later packets have lower times

	successors []*take // a confirmed change (last heartbeat, then promptly message 1) leads to each of them

	hasPrevious, hasNext bool // a confirmed change links it to another take
	closesASide          bool // that link is the only proof that the other take begins or ends there, within the hours
	isReplaced           bool // its heartbeats have continued beside a later take
}

// isPresent reports whether the take has a part in the trading hours.
func (t *take) isPresent() bool { return t.InHours || t.hours.hasPacket || t.enclosesHours() }

// enclosesHours reports whether messages of the take were sent between a packet before the open and one after the close.
// No packet need lie within the hours for that.
func (t *take) enclosesHours() bool {
	return t.hours.hasStart && t.hours.hasEnd && t.hours.seqs.Overlaps(t.Seqs)
}

// isRecorded reports whether the take shows that the date was recorded at all. It is stricter than isPresent, because an old
// session may still repeat its end within the hours, or its heartbeats around them.
func (t *take) isRecorded() bool {
	return t.hours.isActive || t.isPresent() && !t.hours.seqs.Intersect(t.Seqs).Empty()
}

// silence returns three heartbeat intervals. After so long without a packet, the lines may be cut.
func (t *take) silence() moldcast.Stamp { return Silence(t.Heartbeat) }

// appearsBy reports whether the first packet of the take has arrived before a time, or at most its silence later.
func (t *take) appearsBy(at moldcast.Stamp) bool { return t.received.From <= at+t.silence() }

// prove finds the proved time.
func prove(f Facts) *day {
	d := proveTakes(f)

	// The pause between two takes is exact only if one clock has timed both sides. So each clock is also tried alone.
	d.addChanges(d) // The argument supplies the times, here those of all clocks.
	for _, clock := range f.clocks() {
		d.addChanges(d.withOnlyClock(clock))
	}
	d.linkTakes()
	return d
}

// withOnlyClock returns what each take proves by itself if only the times of one clock count.
func (d *day) withOnlyClock(clock Clock) *day {
	return proveTakes(d.timedBy(func(c Clock) bool { return c == clock }))
}

// proveTakes finds the time that each take proves by itself.
func proveTakes(f Facts) *day {
	d := &day{Facts: f}
	for _, t := range f.Takes {
		d.takes = append(d.takes, summarize(t, f.Hours))
	}
	d.ordered = only(d.takes, func(t *take) bool { return len(t.Packets) > 0 })
	slices.SortStableFunc(d.ordered, func(a, b *take) int { return cmp.Compare(a.received.From, b.received.From) })
	watched := f.watchedTimes()
	d.watched.Add(watched...)
	d.receiving.Add(watched...)
	if !slices.ContainsFunc(d.takes, (*take).isRecorded) {
		for _, t := range d.ordered {
			t.InHours = t.InHours || t.mayHaveFetchedHours()
		}
	}
	for _, t := range d.ordered {
		d.addProvedTime(t)
	}
	return d
}

// mayHaveFetchedHours reports whether the messages that were fetched after a late join may be those of the hours. Their
// estimated times are those of the join, which may follow the close.
func (t *take) mayHaveFetchedHours() bool {
	beforeJoin := moldcast.Range{First: t.Seqs.First, Next: min(t.lowest, t.Seqs.Next)}
	return t.OnDate && beforeJoin.Overlaps(t.hours.seqs)
}

// watchedTimes returns when any capture was running.
func (f Facts) watchedTimes() []Times {
	running := uptime.Running(f.Processes)
	times := running.Within(Times{To: Forever})
	outages := uptime.Outages(f.Processes)
	// The last outage lasts from the latest sign of life for ever. It is none if the capture is still running, because a
	// capture stores a sign of life only once a minute. Without any process, it begins at 0.
	if last := outages[len(outages)-1]; f.IsRunning && last.From > 0 {
		times = append(times, last.Times)
	}
	for _, w := range f.Watched {
		times = append(times, w.Times)
	}
	return times
}

// summarize sorts the packets of a take by time, drops those that prove nothing, and sums up the others.
func summarize(facts Take, hours Times) *take {
	t := &take{Take: facts, lowest: ledger.MaxSeq}
	t.Packets = slices.SortedStableFunc(slices.Values(t.Packets), func(a, b Packet) int { return cmp.Compare(a.Time, b.Time) })
	// Only packets within the numbers of the take prove anything. Another site may have seen earlier ones, and have pruned
	// the messages between. A bucket may have received the evidence of another site before the messages.
	t.Packets = only(t.Packets, func(p Packet) bool { return t.Seqs.First <= p.Next && p.Next <= t.Seqs.Next })
	// Drop each heartbeat that announces less than any site has received before it. It was sent before those messages, whatever
	// its time says: it comes from a sender that the feed has left, from a slow line, or from a site whose clock is ahead.
	var reached moldcast.Seq
	t.Packets = slices.DeleteFunc(t.Packets, func(p Packet) bool {
		if p.hasMessages() {
			reached = max(reached, p.Next)
			return false
		}
		return p.Next < reached
	})
	for _, p := range t.Packets {
		t.received.Add(p.Time)
		if !p.IsEnd {
			t.active.Add(p.Time)
		}
		if p.hasMessages() {
			t.messages.Add(p.Time)
		}
		if p.First == t.Seqs.Next {
			t.confirmed.Add(p.Time)
		}
		if p.First == 1 {
			t.began = cmp.Or(t.began, p.Time)
		}
		if !p.IsFetched { // The answer to a request has not come from a line.
			t.lowest = min(t.lowest, p.First)
		}
	}
	t.opening = openingOf(t.Packets)
	t.hours = t.enclose(hours)
	return t
}

// addProvedTime adds the time that one take proves: all of it while the take was active, except the outages in its opening.
// After that, it proves only the time in which a capture was receiving.
func (d *day) addProvedTime(t *take) {
	active, until := t.active, t.received.To+1 // A period excludes its end, so +1 includes the last packet.
	for _, next := range d.ordered {
		// If the heartbeats of t go on beside the next take, they did not show that no other take was running.
		isReplaced := next.succeeds(t) && t.outlasts(next)
		if isReplaced && !d.wasAloneAfterClose(t, next) {
			t.isReplaced = true
			active.To = t.messages.To
			until = min(until, next.received.From)
		}
	}
	unlinked := d.outagesInOpening(t)
	d.unlinked.Add(unlinked...)
	d.proved.Add(ledger.TimeSetOf(unlinked).Missing(Times{From: active.From, To: active.To + 1})...)

	// A take that is over shows only that the lines were working. Where its repeated ends pause, the lines count as cut.
	over := Times{From: max(active.To, t.received.From), To: until}
	if d.IsImported { // An import does not store the repetitions of an end.
		d.proved.Add(over)
		return
	}
	var repeated ledger.TimeSet // when the lines kept delivering the last heartbeat or the end
	for _, r := range t.Repeated {
		repeated.Add(r.Times)
	}
	// The repetitions may pause while another take runs, such as at a step of the clock. That hides nothing. The pause may
	// begin up to uptime.Brief (a time too short to hide a session) before the first message of that take.
	for _, other := range d.ordered {
		repeated.Add(Times{From: other.messages.From - uptime.Brief, To: other.messages.To})
	}
	d.receiving.Remove(repeated.Missing(Times{From: over.From, To: t.received.To})...)
	var outages ledger.TimeSet
	outages.Add(d.outagesIn(over)...)
	d.proved.Add(outages.Missing(over)...)
}

// succeeds reports whether t comes after the old take: it has announced message 1 after the old take's messages, or it has
// later messages and the old take has not followed it.
func (t *take) succeeds(old *take) bool {
	return t.beginsAfter(old) || t.messages.To > old.messages.To && !t.givesWayTo(old)
}

// givesWayTo reports whether t has ended before the next take, or has stopped at a confirmed change to it.
// Otherwise a take that has only heartbeats may be that of a standby, beside which the messages of t are lost.
func (t *take) givesWayTo(next *take) bool {
	_, isConfirmed := changeBetween(t, next)
	return next.beginsAfter(t) && (t.HasEnded || isConfirmed && !t.outlasts(next))
}

// beginsAfter reports whether t has announced or sent message 1 after the messages of another take.
func (t *take) beginsAfter(old *take) bool {
	return t != old && t.lowest == 1 && old.Seqs.Next > 1 && t.received.From > old.messages.To
}

// outlasts reports whether t was still received well after another take had begun. It compares
// within one site if it can, because the lines of another site may lag.
func (t *take) outlasts(next *take) bool {
	return slices.ContainsFunc(t.Packets, func(p Packet) bool {
		first := slices.IndexFunc(next.Packets, func(o Packet) bool { return o.Clock == p.Clock })
		nextBegan := next.Packets[max(first, 0)].Time // If the clock of p has timed none, the first packet of all counts.
		return nextBegan+t.silence() < p.Time
	})
}

// wasAloneAfterClose reports whether t was received after the close, and the next take has begun well after that.
// The hours were proved by then, and a session of the evening does not take that back.
func (d *day) wasAloneAfterClose(t, next *take) bool {
	isBetween := func(p Packet) bool { return d.Hours.To <= p.Time && p.Time+t.silence() < next.received.From }
	beginsSession := next.lowest == 1
	return d.hasHours() && beginsSession && slices.ContainsFunc(t.Packets, isBetween)
}

// outagesIn returns the parts of a period in which nobody was receiving. It leaves out brief outages.
func (d *day) outagesIn(period Times) []Times {
	var outages ledger.TimeSet
	for _, o := range d.receiving.Missing(Times{To: Forever}) {
		if o.To-o.From >= uptime.Brief {
			outages.Add(o)
		}
	}
	return outages.Within(period)
}
