package judge

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file has rule 3: what follows if some time within the trading hours is not proved, because no packets account for it
// (proof.go). Usually the date is then unverified, and the report names the time and its cause, such as a capture that was
// down. The date stays intact if the venue had a reason to be silent, such as before message 1 or after an End of Session.
//
// The verdicts are, from the best to the worst: complete, intact, unverified and incomplete. The silence of a take is three
// heartbeat intervals, after which its next packet is overdue.
//
// A day is one channel on the judged date. This file only reads it: d.Hours are the trading hours, d.ordered the takes by their
// first packet, d.proved the times in which no message can have been sent unnoticed, and d.watched those in which a capture was
// running. Of a take, received is the period of its packets, and lowest the lowest number that a line has delivered or announced.

// limitOf returns the best verdict that a take (one run of the sender's numbers) can have, given the unproved time.
func (d *day) limitOf(t *take, unproved []Unproved) verdict.Verdict {
	switch {
	case !t.isPresent(): // The take has no part in the hours.
		return verdict.Complete
	case len(unproved) > 0:
		return verdict.Unverified
	case d.proved.Lacks(d.judgedHours()), d.Kind == DateWithHours && d.Now < d.Hours.To:
		return verdict.Intact // Some time is excused but not proved, or the hours are not over yet.
	}
	return verdict.Complete
}

// mayBeMisdated reports whether a replay of the date may leave out messages of the hours. For example, a capture is down
// from Monday noon to Tuesday, and a request server fills that hole. The estimated times then spread Monday's afternoon over the night.
func (t *take) mayBeMisdated() bool {
	return slices.ContainsFunc(t.Estimated, t.hours.seqs.Overlaps)
}

// judgedHours returns the hours up to now. An unbounded side of a period ends with the packets.
func (d *day) judgedHours() Times {
	var received Times
	for _, t := range only(d.ordered, (*take).isPresent) {
		received.Include(t.received)
	}
	judged := Times{From: cmp.Or(d.Hours.From, received.From, Forever), To: min(d.Hours.To, d.Now)}
	if d.Hours.To == Forever { // A user has named a period without an end.
		judged.To = received.To
	}
	return judged
}

// unprovedHours returns the times that make the date unverified.
func (d *day) unprovedHours() (all []Unproved) {
	judged := d.judgedHours()
	for _, gap := range d.proved.Missing(Times{To: Forever}) { // all gaps, with their whole length, also outside the hours
		part := Times{From: max(gap.From, judged.From), To: min(gap.To, judged.To)}
		if part.From < part.To {
			all = append(all, d.withCauses(d.unexcusedParts(gap, part))...)
		}
	}
	// An imported file may begin and end anywhere, and its units a little apart from each other. So only a long silence within
	// a file counts.
	if d.IsImported {
		return only(all, func(u Unproved) bool { return u.Cause == Silent && u.To-u.From > LongestPause })
	}
	return all
}

// unexcusedParts takes a gap in the proved time, and the part of that gap within the hours. It returns the pieces of the part
// that make the date unverified, and leaves out those that keep it intact.
func (d *day) unexcusedParts(gap, part Times) []Times {
	before, after := d.takesAround(gap)
	// The next take begins with message 1, and not much later than the hours end.
	beginsSession := after.Seqs.First == 1 && after.appearsBy(d.judgedHours().To)
	isPruned := slices.ContainsFunc(d.Takes, func(t Take) bool { return t.InHours && len(t.Pruned) > 0 })

	// That session is the first of the day if the proved time ends well before the open. If it ends just before, an earlier
	// take may have reached the hours, because the last packets before a stop may not be stored.
	beginsDay := beginsSession && gap.From <= max(d.Hours.From-before.silence(), 0)

	// If message 1 had to be requested after a long silence, the lines were cut, and they may have missed more.
	lineDeliveredFirst := after.lowest == 1
	isRestart := beginsSession && (lineDeliveredFirst || gap.To-gap.From <= after.silence())
	followsEnd := before.HasEnded && after.Seqs.First <= 1 // The number is 0 if no take follows.

	// A failover or a few lost packets may interrupt the repetitions of an end. So short a pause is no sign of cut lines.
	isBriefPause := gap.To-gap.From <= longestFailover && !d.watched.Lacks(gap)
	isInOpening := !d.unlinked.Lacks(part) // Only heartbeats with the number 1 had arrived (rule 7).
	switch {
	case isInOpening && d.hasTradedBefore(part.From):
		return d.outagesIn(part) // That is like an outage between two sessions.
	case isInOpening:
		return nil // That is like a late start, before the first session of the day.
	case followsEnd && isBriefPause:
		return nil
	case beginsDay, isPruned && gap.From <= d.Hours.From:
		return nil // The venue may have begun after the open, or retention has deleted the proof.
	case d.IsRunning && gap.To == Forever && d.Now-gap.From <= before.silence():
		return nil // The next packet is not overdue yet.
	case isRestart, followsEnd:
		return d.outagesIn(part) // The venue had a reason to be silent, so only the time without a receiving capture remains.
	}
	return []Times{part}
}

// takesAround returns the take that was current before a gap, and the first take that begins after it. Where there is none, it
// returns an empty take.
func (d *day) takesAround(gap Times) (before, after *take) {
	before = new(take)
	for _, t := range d.ordered {
		if t.received.From >= gap.To {
			return before, t
		}
		if len(before.Packets) == 0 || t.succeeds(before) {
			before = t
		}
	}
	return before, new(take)
}

// withCauses divides periods into the parts in which no capture was running (d.watched lacks them), and those in which one was
// running but stored nothing. The causes serve the report. They affect only the verdict of imported files.
func (d *day) withCauses(periods []Times) (all []Unproved) {
	down := Down
	if d.IsImported {
		down = NoFile
	}
	for _, period := range periods {
		outages := d.watched.Missing(period)
		for _, t := range outages {
			all = append(all, Unproved{t, down})
		}
		before, _ := d.takesAround(period)
		for _, t := range d.watched.Within(period) {
			// A stop always comes a little after the last packet, and that moment is not worth reporting.
			if len(outages) == 0 || t.To-t.From > before.silence() {
				all = append(all, Unproved{t, d.causeOfSilence(t.From)})
			}
		}
	}
	slices.SortFunc(all, func(a, b Unproved) int { return cmp.Compare(a.From, b.From) })
	return all
}

// causeOfSilence returns DiskFull if a packet was refused in the unproved time that begins at since, and else Silent.
func (d *day) causeOfSilence(since moldcast.Stamp) Cause {
	// No proved time lies between since and the refused packet.
	isDuring := func(r ledger.Observation) bool {
		return r.Time >= since && len(d.proved.Within(Times{From: since, To: r.Time})) == 0
	}
	if slices.ContainsFunc(d.Takes, func(t Take) bool { return slices.ContainsFunc(t.Refused, isDuring) }) {
		return DiskFull
	}
	return Silent
}
