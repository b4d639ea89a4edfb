package verify

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file has the result of a verification for one channel on one date, as the user sees it. Package judge has already
// decided the verdict, and has divided the holes of each recording into those that count and those that are excused. The
// functions here only copy and count that into the types of a Report.
//
// A subject is the channel and date that is judged. A take is one of its recordings, and a part is the judge's result for one
// take. A hole is a range of missing messages, and is excused if the user chose not to record it.
//
// A factReader holds the loaded recordings (r.all, r.channels), and this file leaves its result in s.day of the subject. In a
// part, DateSeqs are the messages that may have been sent on the date, and HoursSeqs those within the trading hours. HasStart
// and HasEnd say that a packet, or a confirmed change of take, proves that side of the hours.

// Day is the result for one channel on one date. If a feed is divided into units, each counts as a channel.
type Day struct {
	Date    string `json:"date"`
	Channel string `json:"channel"`
	Base    string `json:"-"` // the channel without its unit

	// Hours are those of the channel, if they were applied. From and To are zero if whole
	// recordings were judged. If a day without trading has a verdict, they are those of the whole date.
	Hours string    `json:"hours,omitempty"`
	From  time.Time `json:"from,omitzero"`
	To    time.Time `json:"to,omitzero"`

	Correction    string `json:"correction,omitempty"` // the hours that a person has given this date, and the reason
	IgnoresConfig bool   `json:"-"`                    // the configuration has other hours than the stored ones

	Verdict store.Verdict `json:"verdict,omitempty"` // empty if there was nothing to judge
	Absence Absence       `json:"absence,omitempty"`

	Messages       uint64 `json:"messages"`
	Missing        uint64 `json:"missing"`
	MissingOutside uint64 `json:"missing_outside,omitempty"` // on that date, but outside the period

	// These count the messages outside the hours that the user chose not to record. They do not fail the date.
	BeforeJoin uint64 `json:"before_join,omitempty"`
	DuringStop uint64 `json:"during_stop,omitempty"`

	// MissedBeginning counts the first messages of sessions that a running capture has not received.
	MissedBeginning uint64 `json:"missed_beginning,omitempty"`

	// LostOutside is the part of MissingOutside that fails the date.
	LostOutside uint64 `json:"lost_outside,omitempty"`

	Outages store.Outages `json:"outages,omitempty"`
	Blind   store.Outages `json:"blind,omitempty"` // the times within the hours that no packets cover, each with its cause

	// Unlinked has the outages within the hours before which only heartbeats with the number 1 had arrived. A whole session may
	// have passed in each. It is listed only if the date passes, because Blind has the outages that fail it.
	Unlinked store.Outages `json:"unlinked,omitempty"`

	// UnusedLines have delivered nothing, so the channel may lack a unit. Listing the units in the configuration settles that.
	UnusedLines []string `json:"unused_lines,omitempty"`

	// MayBeMisdated says that fetched messages of the hours may have estimated times on another date, so that a replay of this date lacks them.
	MayBeMisdated bool `json:"may_be_misdated,omitempty"`

	// MayHaveLostHours says that the date has no hours, and that a damaged line of the audit log may have had them.
	MayHaveLostHours bool `json:"may_have_lost_hours,omitempty"`

	// IsStoredTwice says that two of the recordings have the same messages, so that a replay of this date repeats them.
	IsStoredTwice bool `json:"stored_twice,omitempty"`

	// ClockAhead is set if another clock is so many seconds ahead of ours, and the verdict would be better otherwise.
	ClockAhead float64 `json:"clock_ahead_seconds,omitempty"`

	// TrustedClocks names the sources whose times the verdict needs, although they could not be compared with ours.
	TrustedClocks []string `json:"trusted_clocks,omitempty"`

	Names      []string    `json:"recordings,omitempty"`
	Recordings []Recording `json:"-"` // Report.Recordings has them too
}

func (d *Day) compare(o *Day) int {
	return cmp.Or(cmp.Compare(d.Date, o.Date), cmp.Compare(d.Channel, o.Channel))
}

// An Absence says why a Day has no recording.
type Absence = judge.Absence

// The reasons. Package judge defines them.
const (
	Closed      = judge.Closed
	NotBegun    = judge.NotBegun
	NotRecorded = judge.NotRecorded
	Unknown     = judge.Unknown
)

// LongestChange is the longest pause across which a verdict links two takes.
const LongestChange = judge.LongestPause

// Period is the time that a verdict is about. A zero time means the beginning or the end
// of the recording.
type Period struct {
	From time.Time `json:"from,omitzero"`
	To   time.Time `json:"to,omitzero"`

	// Judge sets these. They say that a stored packet, or the bound of the session, closes that side.
	HasStart bool `json:"has_start"`
	HasEnd   bool `json:"has_end"`

	// IsOutside says that the open side of the period lies beyond all packets. Judge sets it.
	IsOutside bool `json:"is_outside,omitempty"`

	// IsRunning says that the period is not over yet, so it cannot be complete.
	IsRunning bool `json:"is_running,omitempty"`

	// IsUnconfirmed says that another recording follows within the period, and that messages
	// may be lost between the two. Judge sets it.
	IsUnconfirmed bool `json:"is_unconfirmed,omitempty"`
}

// overlaps reports whether a recording may have messages within the period.
func (p Period) overlaps(i store.Info) bool {
	forever := store.Forever.Time()
	return i.Overlaps(p.From, cmp.Or(p.To, forever))
}

// setResult fills s.day from the result of package judge. It also keeps the scope of each recording (which of its messages
// belong to the date), with which a cached verdict is checked later.
func (r *factReader) setResult(s *subject, facts judge.Facts, result judge.Result) {
	d := &s.day
	d.Verdict, d.Absence = result.Verdict, result.Absence
	d.UnusedLines = result.UnusedLines
	d.MayBeMisdated = result.MayBeMisdated
	d.ClockAhead = result.ClockAhead.Seconds()
	if facts.Kind == judge.DateWithHours && d.Verdict != "" {
		period := cmp.Or(facts.Hours, facts.Date) // A day without trading has no hours.
		d.From, d.To = period.From.Time(), period.To.Time()
	}
	for _, u := range result.Unproved {
		isLast := u.To == min(facts.Hours.To, facts.Now) // Nothing has ended it before the close, or until now.
		d.Blind = append(d.Blind, store.Outage{From: u.From.Time(), To: u.To.Time(), Cause: u.Cause, IsOpen: isLast})
	}
	if d.Verdict.Sound() {
		for _, t := range result.Unlinked {
			d.Unlinked = append(d.Unlinked, store.Outage{From: t.From.Time(), To: t.To.Time()})
		}
	}
	for i, part := range result.Parts {
		if part.IsJudged { // Otherwise the take is of another date, and only its heartbeats reach into this one.
			r.addPart(s, r.all.View(s.takes[i]), part)
		}
	}
	if len(d.Recordings) > 0 && !facts.IsImported {
		d.Outages = r.outagesOf(s, facts)
	}
}

// addPart adds the judged part of one recording to s.day. It counts each missing message by why it is missing, and by whether
// it lies within the hours.
func (r *factReader) addPart(s *subject, v *store.View, part judge.Part) {
	d, all := &s.day, ledger.Onward(1) // all sequence numbers
	s.scopes = append(s.scopes, takeScope{v.Ref(), part.Scope})
	recording := s.recordingOf(v, r.summaryOf(v), part)
	inside := countLost(part.Holes, part.HoursSeqs)
	outside := countLost(part.Holes, all) - inside
	d.Missing += inside
	d.LostOutside += outside
	d.MissingOutside += outside + countLost(part.Excused, all)
	// NeverRecorded counts the messages before the first recorded one. They are a loss if a capture was already running.
	// Otherwise they are excused, provided that the session began on this date, and the capture joined before the open.
	if part.MissesBeginning {
		d.MissedBeginning += recording.NeverRecorded
	} else if s.facts.Kind == judge.DateWithHours && part.HasStart && part.DateSeqs.First == 1 {
		d.BeforeJoin += recording.NeverRecorded
	}
	for _, h := range part.Excused {
		if isAtBeginning := h.Range.First == moldcast.Seq(recording.NeverRecorded+1); isAtBeginning {
			d.BeforeJoin += h.Range.Len()
		} else {
			d.DuringStop += h.Range.Len()
		}
	}
	if part.Counts { // The take has a part in the hours, or something is wrong with it.
		recording.Outages = v.Explain(recording.HoleList, recording.Doubts)
		d.Recordings = append(d.Recordings, recording)
		d.Names = append(d.Names, v.Ref().String())
		d.Messages += recording.Messages
	}
}

// countLost counts the messages of a range that are in holes, and that no writer requests any more.
func countLost(holes []moldcast.Hole, seqs moldcast.Range) (lost uint64) {
	for _, h := range holes {
		if !h.Awaited {
			lost += h.Range.Intersect(seqs).Len()
		}
	}
	return lost
}

// recordingOf describes the judged part of a recording.
func (s *subject) recordingOf(v *store.View, whole store.Summary, part judge.Part) Recording {
	if !s.hasHours() {
		// The part may be worse: once the date is over, even a gap that is still requested counts as lost.
		whole.Verdict = verdict.Worst(whole.Verdict, part.Verdict)
		return Recording{view: v, Summary: withHoles(whole, part.Holes)}
	}
	r := Recording{view: v, Summary: narrow(v, whole, part), Blind: s.day.Blind}
	r.Period = &Period{
		From: s.day.From, To: s.day.To, HasStart: part.HasStart, HasEnd: part.HasEnd, IsOutside: part.IsOutside, IsUnconfirmed: part.IsUnconfirmed,
		IsRunning: s.facts.Kind == judge.DateWithHours && s.facts.Now < s.facts.Hours.To,
	}
	return r
}

// narrow limits the summary of a whole recording to its judged part: the messages of the hours, and the holes, doubts and
// faults that count against them.
func narrow(v *store.View, s store.Summary, part judge.Part) store.Summary {
	s.Verdict = part.Verdict
	s.Doubts, s.Faults = part.Doubts, part.Faults
	if !part.IsUnreadable && len(part.Faults) == 0 {
		s.Fault = ""
	}
	s.FirstSeq = max(s.FirstSeq, part.HoursSeqs.First)
	s.HeadSeq = max(s.FirstSeq, min(s.HeadSeq, part.HoursSeqs.Next))
	s.Messages = moldcast.CountIn(v.Coverage(), moldcast.Range{First: s.FirstSeq, Next: s.HeadSeq})
	s.PrunedMessages = moldcast.CountIn(part.Pruned, part.DateSeqs)
	return withHoles(s, part.Holes)
}

// withHoles returns s with these holes in place of its own.
func withHoles(s store.Summary, holes []moldcast.Hole) store.Summary {
	s.HoleList = append([]moldcast.Hole{}, holes...)
	s.CountHoles(slices.Values(s.HoleList))
	s.DropAwaited()
	return s
}

// outagesOf returns when our own capture was down within the period, also if nothing was lost then.
func (r *factReader) outagesOf(s *subject, facts judge.Facts) store.Outages {
	outages := store.OutagesOf(r.views(s.takes)...)
	if facts.Kind == judge.DateWithHours && facts.Hours != (store.Times{}) {
		// An outage may also end on a later day, or lie before the first capture or after the last.
		outages = store.DowntimeOf(r.channels[s.day.Channel]...)
		// The first element is the time before the first capture, and the last one is the time after the last capture.
		outages[0].From = s.day.From
		outages[len(outages)-1].To = min(facts.Hours.To, facts.Now).Time()
		if facts.IsRunning {
			outages = outages[:len(outages)-1]
		}
	}
	return slices.DeleteFunc(outages.Between(stampOf(s.day.From), stampOf(s.day.To)), store.Outage.IsBrief)
}

// MayLack reports whether a failed day may lack messages of a period that no hole shows: the channel has no recording, or
// no packet covers a part of that period. A side of 0 is open.
func (d *Day) MayLack(from, to moldcast.Stamp) bool {
	overlaps := func(o store.Outage) bool {
		return moldcast.StampOf(o.To) > from && (to == 0 || moldcast.StampOf(o.From) < to)
	}
	return d.Verdict.IsWorseThan(store.Intact) && (d.Absence != "" || slices.ContainsFunc(d.Blind, overlaps))
}
