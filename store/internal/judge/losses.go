package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file has rule 1: a known loss fails its date, at any time of day.
//
// A take (one run of the sender's numbers) may span several dates, and its holes and doubts have numbers but no times. So
// scopeOf first uses the times of the packets to find the numbers that concern the date. Scope.Judge then counts the losses
// among them. Only what the user chose not to record is excused, such as an orderly stop after the close:
//
//	time      midnight      open           close     stop             start
//	numbers   ...|...........|...............|.........|................|...
//	DateSeqs     [======================================================]   up to the first packet of a later date
//	HoursSeqs                [===============]
//	Skipped                                            [================]
//
// A hole is a range of missing messages. A doubt is a possible restart of the sender, or a loss of unknown size. The verdicts
// are, from the best to the worst: complete, intact, unverified and incomplete.
//
// A day has the facts of one date: its period (Date), its trading hours (Hours), those that would apply without a holiday
// (Usual), and when a capture was running (watched). A take has the times of some of its packets. Its method enclose uses them
// to find the numbers that may have been sent within a period, and t.hours is that result for the trading hours. This file
// changes neither the day nor its takes.

// A Scope says which numbers of a take concern a verdict, and what the packets prove about them.
type Scope struct {
	IsJudged     bool // false for a take of another date, whose heartbeats only reach into this one
	AlwaysCounts bool // the take has a part in the hours; any other one counts only if something is wrong with it

	Date      Times
	DateSeqs  moldcast.Range   // may have been sent on the date
	HoursSeqs moldcast.Range   // may have been sent within the hours; DateSeqs if the date has none
	Skipped   []moldcast.Range // the user chose not to record them; a lossless stop has an empty range
	Overdue   moldcast.Range   // a hole among them counts as lost even while the capture still requests it

	HasStart, HasEnd bool // a packet or a confirmed change of take closes that side of the hours
	IsOutside        bool // a user has named a period without a beginning or an end, and it has no packet
	IsUnconfirmed    bool // another take follows within the hours, and nothing links the two
	NeedsNoProof     bool // the date has no trading, or nobody expects the channel
	MissesBeginning  bool // the take began above message 1, although a capture was already running

	Limit verdict.Verdict // the best verdict that the unproved time allows (rule 3), or "" for any
}

// A Part is the result for one take. Its Contents have only what counts against the verdict.
type Part struct {
	Scope
	Contents
	Verdict verdict.Verdict
	Counts  bool            // for the verdict of the date
	Excused []moldcast.Hole // lie in Scope.Skipped
}

// Judge applies rule 1 to the contents of a take.
func (s Scope) Judge(c Contents) Part {
	p := Part{Scope: s, Contents: c}
	p.Holes, p.Excused = s.divideHoles(c.Holes)
	p.Doubts = only(c.Doubts, s.isDoubtedBy)
	p.Faults = only(c.Faults, s.isTouchedBy)
	e := verdict.Evidence{
		HasStart: s.HasStart && !s.MissesBeginning, HasEnd: s.HasEnd, Pending: c.IsUnsynced,
		Numbered: !c.IsRaw || !s.AlwaysCounts,                                           // Outside the hours, a feed without numbers does not lower the verdict.
		Pruned:   !s.NeedsNoProof && slices.ContainsFunc(c.Pruned, s.DateSeqs.Overlaps), // Pruning forgets holes too.
		Missing:  c.LostPackets, Damaged: c.IsUnreadable || len(p.Faults) > 0, Doubts: p.Doubts,
	}
	for i, h := range p.Holes {
		if mayStillArrive := h.Awaited && !h.Range.Overlaps(s.Overdue); mayStillArrive {
			e.Pending = true
		} else {
			p.Holes[i].Awaited = false
			e.Missing += h.Range.Len()
		}
	}
	p.Verdict = verdict.Worst(verdict.Of(e), cmp.Or(s.Limit, verdict.Complete))
	p.Counts = s.IsJudged && (s.AlwaysCounts || p.Verdict != verdict.Complete)
	return p
}

// divideHoles returns the parts of some holes that may lie on the date. A part is excused if the user chose not to record it.
// Damage is never excused.
func (s Scope) divideHoles(holes []moldcast.Hole) (lost, excused []moldcast.Hole) {
	skipped := moldcast.SetOf(s.Skipped)
	for _, h := range holes {
		for rest := h.Range.Intersect(s.DateSeqs); !rest.Empty(); rest.First = h.Range.Next {
			var isSkipped bool
			h.Range, isSkipped = skipped.Cut(rest)
			if isSkipped && h.Reason != moldcast.Damaged {
				excused = append(excused, h)
			} else {
				lost = append(lost, h)
			}
		}
	}
	return lost, excused
}

// isTouchedBy reports whether a fault (a damaged, replaced or missing file) concerns the date, by its numbers and by its
// times. The two messages that enclose the date count too, because the verdict rests on them.
func (s Scope) isTouchedBy(f verdict.Fault) bool {
	return f.Touches(s.DateSeqs.Widen()) && f.Since <= s.Date.To && s.Date.From < cmp.Or(f.Until, Forever)
}

// isDoubtedBy reports whether a doubt (a possible restart, or a loss of unknown size) concerns the date.
func (s Scope) isDoubtedBy(d moldcast.Doubt) bool {
	isAcross := func(skipped moldcast.Range) bool { return skipped.Widen().Includes(d.Range) }
	switch {
	case d.Reason == moldcast.Unexplained:
		return true // Files differ from the audit log, which may concern any message.
	case d.ConcernsStrays():
		return d.Time >= s.Date.From // That is the time of the last stray. The doubt does not say when the first one arrived.
	case d.MayBeConflict():
		return true // The wrong sender may also have supplied messages that the other one lost.
	case d.Reason == moldcast.Skipped && slices.ContainsFunc(s.Skipped, isAcross):
		return false // A restart of the sender during a chosen stop changes nothing of what was recorded.
	case d.Reason == moldcast.Undecided && d.Time > s.Date.To:
		return false // A kill has lost packets of a later date, while they waited to be assigned to this take or a new one.
	case d.Reason == moldcast.Replaced && d.Range.First == s.DateSeqs.Next:
		return true // A repair has supplied the message that closes the date unchecked, so it may be of another take.
	case d.IsDiscontinuity():
		// The restart may lie within the date, or between the date and a message that encloses it.
		return d.Range.Intersect(s.DateSeqs.Widen()).Len() > 1 || d.Range.Overlaps(s.DateSeqs)
	}
	// A loss of unknown size lies after the last packet that had arrived by then. It concerns the date if no later packet
	// closes the date, or if it begins within the numbers of the date.
	return s.DateSeqs.Next == ledger.MaxSeq || s.DateSeqs.Contains(d.Range.First)
}

// scopeOf places the numbers of a take by the times of its packets.
func (d *day) scopeOf(t *take) Scope {
	usual := t.enclose(d.Usual)
	// A take always counts if it has a part in the hours (isPresent), or if a confirmed change from or to it proves the
	// beginning or the end of a take that has (closesASide).
	s := Scope{
		AlwaysCounts: t.isPresent() || t.closesASide, NeedsNoProof: !d.hasHours(),
		Date: d.Date, DateSeqs: t.enclose(d.Date).seqs, Skipped: d.skippedByChoice(t, usual), HasStart: true, HasEnd: true,
	}
	s.MissesBeginning = d.missesBeginning(t)
	s.Overdue = d.overdueOf(t)
	s.IsJudged = s.AlwaysCounts || t.OnDate
	if s.NeedsNoProof || d.Kind == PeriodAlone {
		s.HoursSeqs = s.DateSeqs
	}
	switch {
	case t.isPresent():
		s.HoursSeqs = t.hours.seqs
		s.HasStart = t.hours.hasStart || t.hasPrevious
		s.HasEnd = t.hours.hasEnd || t.hasNext
		s.IsOutside, s.IsUnconfirmed = t.hours.isOutside, d.isUnconfirmed(t)
	case usual.hasMessage && t.Seqs.First > 1:
		s.HasStart = usual.hasStart // The venue has traded on a holiday, and we have joined late.
	}
	return s
}

// overdueOf returns the numbers whose holes count as lost although they are still requested. After the close, these are the
// numbers of the hours, and after the end of the date all of its numbers. A request may last for days, and the date must not
// pass its check meanwhile. Without hours, a take that has ended or fallen silent counts as closed.
func (d *day) overdueOf(t *take) moldcast.Range {
	seemsClosed := d.Kind == DateWithoutHours && d.Now-t.active.To > longestIdle
	switch {
	case seemsClosed, d.Now >= d.Date.To:
		return t.enclose(d.Date).seqs
	case d.Now >= d.Hours.To:
		return t.hours.seqs
	}
	return moldcast.Range{}
}

// missesBeginning reports whether a take has appeared above message 1 although a capture was already receiving. Nobody has
// chosen such a late join, so the date is at best intact. It is no worse than that, because some venues reset to a number
// above 1.
func (d *day) missesBeginning(t *take) bool {
	joined := t.received.From // the time of its first packet
	isLateJoin := t.Seqs.First > 1 && t.messages != Times{} && len(t.Pruned) == 0
	if !isLateJoin || d.IsImported || d.Kind == PeriodAlone || joined < d.Date.From {
		return false
	}
	// A capture must have been running for long enough to receive a heartbeat, or since the last message of an earlier take.
	since := joined - max(longestIdle, t.silence())
	for _, old := range d.ordered {
		if old.messages.To < joined {
			since = max(since, old.messages.To)
		}
	}
	return !d.watched.Lacks(Times{From: since, To: joined})
}

// skippedByChoice returns the numbers that the user chose not to record, by a late start or an orderly stop. None of them may
// lie within the usual hours, so a holiday excuses nothing.
func (d *day) skippedByChoice(t *take, usual enclosure) (all []moldcast.Range) {
	// A take that appears just after the close excuses the unproved time before it (unexcusedParts). So its losses must count.
	reachesHours := t.InHours || t.appearsBy(d.Usual.To) && d.Usual.From <= t.received.To
	for _, stop := range d.Stops() {
		skipped, between, isChosen := t.skippedBy(stop)
		isOutside := between.To <= d.Usual.From || d.Usual.To <= between.From
		switch {
		case !isChosen: // The numbers stay a loss.
		case !reachesHours, isOutside && !skipped.Overlaps(usual.seqs):
			all = append(all, skipped)
		default: // The stop reaches into the hours, which another site may have covered. Only the numbers outside them are chosen.
			inHours := moldcast.SetOf([]moldcast.Range{usual.seqs})
			all = append(all, inHours.Missing(skipped)...)
		}
	}
	return all
}

// Stops returns the periods in which we did not record, on the date or within an hour of it. The one before the first process
// begins at 0. Only a date with hours has stops.
func (f Facts) Stops() []uptime.Outage {
	const margin = moldcast.Stamp(time.Hour) // The packets next to a stop may be of another date.
	return only(append(uptime.Outages(f.Processes), f.BetweenFiles...), func(stop uptime.Outage) bool {
		isNear := stop.From-margin < f.Date.To && f.Date.From-margin < stop.To
		return f.Kind == DateWithHours && isNear && stop.To != Forever
	})
}

// skippedBy returns the numbers that the venue has sent during a stop, and the times of our packets around them. They
// are chosen only if our lines were delivering next to that stop. Otherwise a running capture may have lost them.
func (t *take) skippedBy(stop uptime.Outage) (skipped moldcast.Range, between Times, isChosen bool) {
	var before, after Packet
	skipped = ledger.Onward(1) // All numbers, which the packets before and after the stop then narrow.
	for _, p := range t.Packets {
		switch {
		case !p.isOurs(): // A fetched or copied packet says nothing about our lines.
		case p.Time <= stop.From:
			before = p
			skipped.First = max(skipped.First, p.Next)
		default:
			after = cmp.Or(after, p)
			skipped.Next = min(skipped.Next, p.First)
		}
	}
	// The silence is three heartbeat intervals. Outside the hours, heartbeats may be as far as longestIdle apart.
	isNear := func(p Packet, apart moldcast.Stamp) bool {
		return apart <= t.silence() || !p.hasMessages() && apart <= longestIdle
	}
	if isLateJoin := before.Time == 0; isLateJoin {
		skipped.Next = t.lowest // the lowest number that a line has delivered, at any site
		isChosen = after.Time-stop.To <= t.silence()
	} else {
		isChosen = stop.IsOrderly && isNear(before, stop.From-before.Time) && isNear(after, after.Time-stop.To)
	}
	// Only the last refused message is noted, and that one may have been stored later. So our first packet counts too.
	untilResumed := moldcast.Range{First: skipped.First, Next: max(skipped.Next, after.Next)}
	hadFullDisk := slices.ContainsFunc(t.Refused, func(r ledger.Observation) bool { return untilResumed.Overlaps(r.Seqs()) })
	hasResumed := after.Time != 0
	return skipped, Times{From: before.Time, To: after.Time}, isChosen && hasResumed && !hadFullDisk
}

// only returns a new list with the elements that keep accepts. It is never nil.
func only[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(append([]T{}, list...), func(e T) bool { return !keep(e) })
}
