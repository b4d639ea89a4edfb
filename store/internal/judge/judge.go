// Package judge gives one channel or unit its verdict on one date. It is pure: package verify
// reads the [Facts], and every command shows the [Result]. These are all the rules:
//
//  1. A known loss, damage or open doubt fails its date, at any time of day. What the user
//     chose not to record outside the hours is no loss. See losses.go.
//  2. The hours must be covered by proved time: that between two packets of one take, and
//     that of a confirmed change of take. See proof.go.
//  3. Other time within the hours makes the date unverified. It leaves the date intact before
//     message 1, after an End of Session, and beyond imported files. See unproved.go.
//  4. Without hours, an outage between two sessions or a silent channel gives at best intact.
//  5. What the configuration names is expected.
//  6. Another clock must prove the hours both with and without its offset from ours.
//
// This file has the rules 4 to 6. The folder testdata has examples of each rule.
package judge

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Day returns the verdict. It does not change the facts.
func Day(f Facts) Result {
	result := byGivenTimes(f)

	// Rule 6. Nothing shows which of two clocks is right, so the worse result counts.
	for _, offset := range f.Offsets {
		if corrected := byGivenTimes(f.correctedBy(offset)); corrected.Verdict.IsWorseThan(result.Verdict) {
			result = corrected
			result.Offset = offset
			for i := range result.Unproved {
				result.Unproved[i].Cause = ClockOffset
			}
		}
	}
	for _, clock := range []Clock{PeerClock, VenueClock} {
		isCompared := slices.ContainsFunc(f.Offsets, func(o Offset) bool { return o.Clock == clock })
		if !isCompared && byGivenTimes(f.without(clock)).Verdict.IsWorseThan(result.Verdict) {
			result.Trusted = append(result.Trusted, clock)
		}
	}
	return result
}

// byGivenTimes applies the rules 1 to 5. It takes each time as right.
func byGivenTimes(f Facts) Result {
	if f.Subject == DateWithoutHours {
		return withoutHours(f)
	}

	// Rule 5. Nobody misses a channel that is added after the close, or a unit that the venue has retired.
	isDue := f.IsExpected || f.reachesHours()
	if !isDue {
		f.Hours, f.Usual = Times{}, Times{}
	}
	d := prove(f)

	var r Result
	switch {
	case f.Subject == PeriodAlone, slices.ContainsFunc(d.takes, (*take).isRecorded):
		r.Unproved = d.unprovedHours()
		r.NeedsUnits = f.HasUnusedLine
	case !d.hasHours():
		r.Absence = Closed
	case f.Now < f.Hours.From:
		r.Absence, r.Verdict = NotBegun, verdict.Intact
	default:
		r.Absence, r.Verdict = NotRecorded, verdict.Incomplete
	}
	for _, t := range d.takes {
		scope := d.scopeOf(t)
		scope.Limit = d.limitOf(t, r.Unproved)
		r.add(scope.Judge(t.Contents))
	}
	if r.NeedsUnits {
		r.limitTo(verdict.Intact)
	}
	if r.Absence == Closed && r.Verdict != "" { // No holiday excuses what a recording shows.
		r.Absence = ""
	}
	return r
}

// withoutHours is rule 4. Each session must be whole, but nothing says how many there were.
func withoutHours(f Facts) (r Result) {
	d := prove(f)
	var sessions Times
	for _, t := range d.takes {
		all := ledger.Onward(1)
		whole := Scope{
			IsJudged: true, InHours: true, HasStart: t.Seqs.First == 1, HasEnd: t.HasEnded,
			Seqs: all, DateSeqs: all, Date: Times{To: Forever},
		}
		r.add(whole.Judge(t.Contents))
		sessions.Add(t.seen.From, t.active.To)
	}
	for _, gap := range d.proved.Missing(sessions) {
		r.Unproved = append(r.Unproved, d.withCauses(d.outagesIn(gap))...)
	}
	isSilent := f.IsExpected && !f.reachesHours()
	if isSilent && len(f.Takes) == 0 {
		r.Absence = Unknown
	}
	r.NeedsUnits = f.HasUnusedLine && r.Verdict != ""
	if len(r.Unproved) > 0 || isSilent || r.NeedsUnits {
		r.limitTo(verdict.Intact)
	}
	return r
}

func (f Facts) reachesHours() bool {
	return slices.ContainsFunc(f.Takes, func(t Take) bool { return t.InHours })
}

func (r *Result) add(p Part) {
	r.Parts = append(r.Parts, p)
	if p.Counts {
		r.limitTo(p.Verdict)
	}
}

func (r *Result) limitTo(best verdict.Verdict) {
	r.Verdict = verdict.Worst(cmp.Or(r.Verdict, best), best)
}

// correctedBy returns the facts with the times of another clock converted to ours.
func (f Facts) correctedBy(o Offset) Facts {
	ahead := moldcast.Stamp(o.Ahead)
	// These periods do not say whose they are. They may have both times, because the facts are also judged unchanged.
	withBothTimes := func(periods []Times) (both []Times) {
		for _, t := range periods {
			both = append(both, t, Times{From: t.From - ahead, To: min(t.To, Forever+min(ahead, 0)) - ahead})
		}
		return both
	}
	f.Watched = withBothTimes(f.Watched)
	if o.Clock == OurClock {
		f.Stops = slices.Clone(f.Stops)
		for i, stop := range f.Stops {
			f.Stops[i].Times = Times{From: stop.From - ahead, To: stop.To - ahead}
		}
	}
	return f.withEachTake(func(t *Take) {
		t.Repeated = withBothTimes(t.Repeated)
		for i, p := range t.Packets {
			if p.Clock == o.Clock {
				t.Packets[i].Time -= ahead
			}
		}
	})
}

// without returns the facts without the packets of one clock.
func (f Facts) without(clock Clock) Facts {
	return f.withEachTake(func(t *Take) {
		t.Packets = slices.DeleteFunc(t.Packets, func(p Packet) bool { return p.Clock == clock })
	})
}

// withEachTake passes a copy of each take and of its packets to change.
func (f Facts) withEachTake(change func(*Take)) Facts {
	f.Takes = slices.Clone(f.Takes)
	for i := range f.Takes {
		f.Takes[i].Packets = slices.Clone(f.Takes[i].Packets)
		change(&f.Takes[i])
	}
	return f
}
