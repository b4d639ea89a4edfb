// Package judge decides whether a channel, or one unit of a feed, was recorded completely on one date.
//
// Sequence numbers show what is missing within a take, which is one run of a sender's numbers. They cannot show that a
// whole take is missing, or the beginning or the end of one. So a date is complete only if timed packets also account
// for all of its trading hours. Such time is called proved.
//
// The package is pure: package verify reads the [Facts], and every command shows the [Result]. These are all the rules:
//
//  1. A known loss, damage or open doubt fails its date, at any time of day. What the user
//     chose not to record outside the hours is no loss. See losses.go.
//  2. The hours must be covered by proved time: that between two packets of one take, and
//     that of a confirmed change of take. See proof.go and changes.go.
//  3. Other time within the hours makes the date unverified. It leaves the date intact before
//     message 1, after an End of Session, and beyond imported files. See unproved.go.
//  4. Without hours, an outage between two sessions or a silent channel gives at best intact.
//     If damage may have cost the hours, the date is at best unverified.
//  5. What the configuration names is expected. The file expected.go of package verify finds these names.
//  6. Another clock must prove the hours both with and without its offset from ours. See clocks.go.
//     Times prove nothing about an outage if a clock has stepped. See steps.go.
//  7. The number 1 proves nothing across an outage, because a whole session may pass in it. See opening.go.
//
// This file has the rules 4 and 5. The folder testdata has examples of each rule.
//
// The verdicts are, from the best to the worst: complete, intact (nothing is known to be wrong, but that is no proof),
// unverified and incomplete.
package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// These are the tolerances of the rules. The only others are Silence, Significant and uptime.Brief.
const (
	// LongestPause exceeds the heartbeat interval of each feed. A packet that is further
	// from all others may have a wrong time, and confirms no change of take.
	LongestPause = moldcast.Stamp(time.Minute)

	// longestFailover is the longest pause after an end that does not count as a cut of the lines.
	longestFailover = moldcast.Stamp(15 * time.Second)

	// longestIdle exceeds the time between two heartbeats outside the hours, which may be a whole minute.
	longestIdle = moldcast.Stamp(90 * time.Second)
)

// Silence returns the time without a packet after which the lines may be cut. That is three heartbeat intervals.
func Silence(heartbeat time.Duration) moldcast.Stamp {
	return moldcast.Stamp(3 * cmp.Or(heartbeat, time.Second))
}

// Day returns the verdict of a date. If two sets of hours may have applied, the worse result counts. It does not change the
// facts.
func Day(f Facts) Result {
	result := byAllClocks(f)
	if f.OtherHours == (Times{}) {
		return result
	}
	f.Hours = f.OtherHours
	if other := byAllClocks(f); other.Verdict.IsWorseThan(result.Verdict) {
		return other
	}
	return result
}

// byGivenTimes applies the rules 1 to 5. It trusts each time; byAllClocks calls it once for each way in which the clocks may
// be wrong.
func byGivenTimes(f Facts) Result {
	if f.Kind == DateWithoutHours {
		return withoutHours(f)
	}

	// Rule 5: the hours need no proof if the channel is neither expected nor recorded within them. For example, it was added
	// after the close, or the venue has retired the unit.
	isDue := f.IsExpected || f.reachesHours()
	if !isDue {
		f.Hours, f.Usual = Times{}, Times{} // Usual has the hours that the date would have if it were no holiday.
	}
	d := prove(f) // d is the facts with what their packets prove: the takes, and the proved time.

	r := Result{Hours: f.Hours}
	switch {
	case f.Kind == PeriodAlone, slices.ContainsFunc(d.takes, (*take).isRecorded): // A period that a user names is always judged.
		r.Unproved = append(d.unprovedHours(), f.hidden...) // f.hidden has the outages that a step of a clock hides.
		r.Unlinked = d.unlinkedHours()
		r.checkLines(f)
	case !d.hasHours(): // From here on, nothing was recorded, and r.Absence says why.
		r.Absence = Closed
	case f.Now < f.Hours.From:
		r.Absence, r.Verdict = NotBegun, verdict.Intact
	default:
		r.Absence, r.Verdict = NotRecorded, verdict.Incomplete
	}
	for _, t := range d.takes {
		// The scope says which numbers of the take belong to the date and its hours. Its Limit is the best verdict that the
		// unproved time still allows.
		scope := d.scopeOf(t)
		scope.Limit = d.limitOf(t, r.Unproved)
		r.MayBeMisdated = r.MayBeMisdated || t.mayBeMisdated()
		// The take cannot be complete if estimated times may have put messages on another date, or two takes have the
		// same messages.
		if t.mayBeMisdated() || t.IsStoredTwice {
			scope.Limit = verdict.Worst(scope.Limit, verdict.Intact)
		}
		r.add(scope.Judge(t.Contents))
	}
	if r.Absence == Closed && r.Verdict != "" { // No holiday excuses what a recording shows.
		r.Absence = ""
	}
	return r
}

// withoutHours is rule 4. Each session must be whole, but without trading hours nothing says how many there were. So an outage
// between two sessions may hide a third one.
func withoutHours(f Facts) (r Result) {
	d := prove(f)
	var sessions Times // from the end of the first opening to the last packet that is no End of Session
	for _, t := range d.takes {
		all := ledger.Onward(1)
		whole := Scope{ // Every message of the take counts, whatever its time is.
			IsJudged: true, AlwaysCounts: true, HasStart: t.Seqs.First == 1, HasEnd: t.HasEnded,
			HoursSeqs: all, DateSeqs: all, Date: Times{To: Forever}, Overdue: d.overdueOf(t),
		}
		r.add(whole.Judge(t.Contents))
		sessions.Add(t.opening.To, t.active.To)
	}
	for _, gap := range d.proved.Missing(sessions) {
		r.Unproved = append(r.Unproved, d.withCauses(d.outagesIn(gap))...)
	}
	r.Unproved = append(r.Unproved, f.hidden...)
	isSilent := f.IsExpected && !f.reachesHours()
	if isSilent && len(f.Takes) == 0 {
		r.Absence = Unknown
	}
	if hasTakes := r.Verdict != ""; hasTakes {
		r.checkLines(f)
	}
	if len(r.Unproved) > 0 || isSilent {
		r.limitTo(verdict.Intact)
	}
	if f.MayHaveLostHours && r.Verdict != "" { // The date may fail by those hours, and damage must not improve a verdict.
		r.limitTo(verdict.Unverified)
	}
	return r
}

// checkLines is rule 5 for a feed whose units the configuration does not name. A line that has never delivered a packet may
// carry a unit that is missing altogether.
func (r *Result) checkLines(f Facts) {
	// Two lines are usually A and B, which carry the same units. A unit that had a recording on an earlier date and has none
	// now speaks against that.
	areCopies := len(f.Lines) <= 2 && !f.HasVanishedUnit
	for _, line := range f.Lines {
		if !areCopies && !line.IsStandby && !line.HasDelivered {
			r.UnusedLines = append(r.UnusedLines, line.Name)
			r.limitTo(verdict.Intact)
		}
	}
}

// reachesHours reports whether a take has messages within the hours. If those were fetched after a late join, their own times
// lie after that join, and only the packets of another site around the hours show it.
func (f Facts) reachesHours() bool {
	return slices.ContainsFunc(f.Takes, func(t Take) bool { return t.InHours || summarize(t, f.Hours).enclosesHours() })
}

// add appends the result of one take, which may make the verdict of the date worse.
func (r *Result) add(p Part) {
	r.Parts = append(r.Parts, p)
	if p.Counts {
		r.limitTo(p.Verdict)
	}
}

// limitTo makes the verdict no better than best.
func (r *Result) limitTo(best verdict.Verdict) {
	r.Verdict = verdict.Worst(cmp.Or(r.Verdict, best), best)
}
