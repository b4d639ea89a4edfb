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

// limitOf returns the best verdict that a take (one run of the sender's numbers) can have, given the unproved time.
func (d *day) limitOf(t *take, unproved []Unproved) verdict.Verdict {
	switch {
	case !t.isPresent():
		return verdict.Complete
	case len(unproved) > 0:
		return verdict.Unverified
	case d.proved.Lacks(d.judgedHours()), d.Kind == DateWithHours && d.Now < d.Hours.To:
		return verdict.Intact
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
	if d.Hours.To == Forever {
		judged.To = received.To
	}
	return judged
}

// unprovedHours returns the times that make the date unverified.
func (d *day) unprovedHours() (all []Unproved) {
	judged := d.judgedHours()
	for _, gap := range d.proved.Missing(Times{To: Forever}) {
		part := Times{From: max(gap.From, judged.From), To: min(gap.To, judged.To)}
		if part.From < part.To {
			all = append(all, d.withCauses(d.unexcusedParts(gap, part))...)
		}
	}
	if d.IsImported { // A file may begin and end anywhere, and its units a little apart from each other.
		return only(all, func(u Unproved) bool { return u.Cause == Silent && u.To-u.From > LongestPause })
	}
	return all
}

// unexcusedParts takes a gap in the proved time, and the part of that gap within the hours. It returns the pieces of the part
// that make the date unverified, and leaves out those that keep it intact.
func (d *day) unexcusedParts(gap, part Times) []Times {
	before, after := d.takesAround(gap)
	beginsSession := after.Seqs.First == 1 && after.received.From <= d.judgedHours().To+after.silence()
	isPruned := slices.ContainsFunc(d.Takes, func(t Take) bool { return t.InHours && len(t.Pruned) > 0 })

	// The last packets before a stop may not be stored. So an earlier take may have reached the hours, unless it was overdue at the open.
	beginsDay := beginsSession && gap.From <= max(d.Hours.From-before.silence(), 0)

	// After a long silence, a fetched message 1 shows that the lines were cut. They may have missed more.
	isRestart := beginsSession && (after.lowest == 1 || gap.To-gap.From <= after.silence())
	followsEnd := before.HasEnded && after.Seqs.First <= 1
	switch {
	case beginsDay, isPruned && gap.From <= d.Hours.From:
		return nil // The venue may have begun after the open, or retention has deleted the proof.
	case d.IsRunning && gap.To == Forever && d.Now-gap.From <= before.silence():
		return nil // The next packet is not overdue yet.
	case isRestart, followsEnd:
		return d.outagesIn(part) // The venue had a reason to be silent, if somebody was there to see that.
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

// withCauses divides periods by their causes. This changes no verdict of a capture.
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
	isDuring := func(r ledger.Observation) bool {
		return r.Time >= since && len(d.proved.Within(Times{From: since, To: r.Time})) == 0
	}
	if slices.ContainsFunc(d.Takes, func(t Take) bool { return slices.ContainsFunc(t.Refused, isDuring) }) {
		return DiskFull
	}
	return Silent
}
