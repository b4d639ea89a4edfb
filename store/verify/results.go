package verify

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Verifying a day reads all its messages, so the console cannot do that to show a week. This file keeps the last verdict on
// each channel and date in a cache, from which Grid reads. No verification depends on that cache.
//
// A cached verdict must not outlive its facts: a repair, a prune or new hours can change it. So each result has a basis, which
// is a hash of all that the verdict rests on. The basis can be computed again without reading a message, and the result is
// valid while it is the same.
//
// A subject is one channel on one date, and a plan has all subjects of a verification. Of a subject, this file reads the facts
// that the calendar gives (s.facts), and what the verification has left there: the verdict (s.day), and the messages of each
// recording that were judged (s.scopes).

const (
	// resultLayout is a part of each basis, so a new value invalidates all cached results. It must change with the type result,
	// and with each rule that can make a verdict worse.
	resultLayout = 11

	maxResultDates = 100 // the dates that the cache keeps
)

// A result is the last verdict on one channel and date.
type result struct {
	Time    time.Time
	Verdict store.Verdict
	Fault   string // of the archive as a whole
	Scopes  []takeScope
	Basis   [sha256.Size]byte // the result is valid while this is unchanged; see subject.review
	Day     Day               // with its reasons, and without its recordings
}

// A takeScope says which messages of a recording belong to the day. Finding that out needs the packets' times, so it is cached
// with the result.
type takeScope struct {
	Ref   store.Ref
	Scope judge.Scope
}

type resultKey struct{ Date, Channel string }

func (s *subject) key() resultKey { return resultKey{s.day.Date, s.day.Channel} }

// results is the content of the cache.
type results struct {
	Dates []string // the one that was verified last comes first
	Days  map[resultKey]result
}

func readResults(a *store.Archive) results {
	all := results{Days: map[resultKey]result{}}
	_ = cache.ReadVerdicts(a, &all) // Without the file, no day counts as verified.
	return all
}

// put stores a result, and drops the date that was verified longest ago from Dates if there are too many.
func (all *results) put(key resultKey, r result) {
	others := slices.DeleteFunc(all.Dates, func(date string) bool { return date == key.Date })
	all.Dates = slices.Insert(others[:min(len(others), maxResultDates-1)], 0, key.Date)
	all.Days[key] = r
}

// storeResults ignores errors, because a bucket has no cache, and not each user may write one.
func (p *plan) storeResults(r Report) {
	_ = cache.UpdateVerdicts(p.archive, func() any {
		all := readResults(p.archive)
		for _, s := range p.subjects {
			all.put(s.key(), s.result(p.selection.Considered, r.shared))
		}
		maps.DeleteFunc(all.Days, func(key resultKey, _ result) bool { return !slices.Contains(all.Dates, key.Date) })
		return all
	})
}

// result returns the cache entry for a judged subject, which is one channel on one date. A fault of the whole archive (shared)
// fails each channel, because it fails the report too.
func (s *subject) result(all store.Recordings, shared []store.Fault) result {
	r := result{Time: s.facts.Now.Time(), Verdict: s.day.Verdict, Scopes: s.scopes, Day: s.day}
	r.Day.Recordings = nil
	if len(shared) > 0 {
		r.Verdict = verdict.Of(verdict.Evidence{Damaged: true})
		r.Fault = shared[0].String()
	}
	_, r.Basis = s.review(all, r)
	return r
}

// review judges the recordings of an earlier result again with their cached scopes, without reading a message. It also returns
// the basis: a hash of all that their verdict rests on. The other days of a long session do not change that hash.
func (s *subject) review(all store.Recordings, last result) (recordings []Recording, basis [sha256.Size]byte) {
	f := s.facts
	// facts is the text that is hashed. It begins with the calendar, and with whether the open and the close have passed.
	facts := fmt.Appendln(nil, resultLayout, f.Hours, f.Usual, f.Now < f.Hours.From, f.Now < f.Hours.To, f.IsExpected, s.hasUnitsKey, s.onDate)
	facts = fmt.Appendln(facts, f.MayHaveLostHours)
	for _, t := range last.Scopes {
		v := all.View(t.Ref)
		if v == nil { // It was removed or unloaded, so the earlier result no longer counts.
			facts = fmt.Appendln(facts, t.Ref)
			continue
		}
		whole := v.Summary()
		part := t.Scope.Judge(contentsOf(v, whole))
		r := s.recordingOf(v, whole, part)
		if part.Counts { // The recording has a part in the hours, or something is wrong with it.
			recordings = append(recordings, r)
		}
		if !s.hasHours() { // A whole recording may grow, as long as its verdict stays.
			r.Messages = 0
		}
		if !s.hasHours() && r.Awaited > 0 { // A silence turns that gap into a loss, so the result lasts only for a minute.
			facts = fmt.Appendln(facts, f.Now.Time().Truncate(time.Minute).Unix())
		}
		// Restarts and clock offsets of other sites decide what their copied times prove.
		restarts := slices.DeleteFunc(v.Witnessed().Restarts, func(r store.Restart) bool { return !r.Touches(f.Date) })
		facts = fmt.Appendln(facts, r.Verdict, r.IsVoid(), judge.Significant(storedOffsets(v)), restarts)
		// With a fault, processes may disagree on the counts: a running one counts the messages of a deleted file until it reads them.
		if r.Fault == "" {
			facts = fmt.Appendln(facts, r.Messages, r.Missing-r.Awaited, r.PrunedMessages)
		}
		if last.Verdict != store.Complete { // Further evidence can improve only a verdict that is not the best one.
			facts = fmt.Appendln(facts, len(s.allUnits), s.evidenceOf(v))
		}
	}
	return recordings, sha256.Sum256(facts)
}

// evidenceOf describes what can prove the hours without adding a message to them, such as the heartbeats of a peer.
func (s *subject) evidenceOf(v *store.View) string {
	witnessed, packets := v.Witnessed(), v.PacketTimes()
	var watched, repeated store.TimeSet
	watched.Add(witnessed.Watched...)
	repeated.Add(slices.Concat(witnessed.Repeated, witnessed.Awaited)...)
	date, hours := s.facts.Date, s.facts.Hours
	onDate := slices.DeleteFunc(witnessed.Packets, func(p store.Observation) bool { return p.Time < date.From || p.Time > date.To })
	_, hasEnded := v.Ended()
	return fmt.Sprint(len(onDate), watched.Within(date), repeated.Within(date), max(packets.From, hours.From), min(packets.To, hours.To), hasEnded)
}
