package verify

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// This file keeps the last verdict on each day in a cache. Only a Grid reads it, so no verification depends on it.

const (
	// resultLayout must change with result, and with each rule that can make a verdict worse.
	resultLayout = 2

	maxResultDates = 100
)

// A result is the last verdict on one channel and date.
type result struct {
	Time    time.Time
	Verdict store.Verdict
	Fault   string // of the archive as a whole
	Parts   []judgedPart
	Basis   [sha256.Size]byte // the result is valid while this is unchanged; see planner.review
}

// A judgedPart is what a verification has learned about a recording by reading its messages.
type judgedPart struct {
	Ref    store.Ref
	Period *Period // nil if the whole recording was judged
	Seqs   moldcast.Range
	Blind  store.Outages
}

type resultKey struct{ Date, Channel string }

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

func (all *results) put(key resultKey, r result) {
	others := slices.DeleteFunc(all.Dates, func(date string) bool { return date == key.Date })
	all.Dates = slices.Insert(others[:min(len(others), maxResultDates-1)], 0, key.Date)
	all.Days[key] = r
}

// storeResults ignores errors, because a bucket has no cache, and not each user may write one.
func (p *planner) storeResults(r Report) {
	_ = cache.UpdateVerdicts(p.archive, func() any {
		all := readResults(p.archive)
		for _, day := range r.Days {
			all.put(resultKey{day.Date, day.Channel}, p.resultOf(day, r.shared))
		}
		maps.DeleteFunc(all.Days, func(key resultKey, _ result) bool { return !slices.Contains(all.Dates, key.Date) })
		return all
	})
}

// resultOf lets a fault of the whole archive fail each channel, because it fails the report.
func (p *planner) resultOf(day *Day, shared []store.Fault) result {
	r := result{Time: p.Now.UTC(), Verdict: day.Verdict, Parts: day.parts}
	if len(shared) > 0 {
		r.Verdict = verdict.Of(verdict.Evidence{Damaged: true})
		r.Fault = shared[0].String()
	}
	_, r.Basis = p.review(day, r.Parts)
	return r
}

// review judges the parts of a day again, without reading a message. It also returns a hash of all that their
// verdict rests on. The other days of a long session do not change that hash.
func (p *planner) review(day *Day, parts []judgedPart) (recordings []Recording, basis [sha256.Size]byte) {
	from, to, _ := p.Of(p.bases[day.Channel]).On(day.Date).Period(day.Date)
	facts := fmt.Appendln(nil, resultLayout, from.Unix(), to.Unix(), p.Now.Before(from), p.Now.Before(to), p.namesOn(day))
	for _, part := range parts {
		v := p.archive.Loaded(part.Ref)
		r := Recording{Summary: v.Summary(), Blind: part.Blind}
		var messages uint64 // A whole recording may grow, as long as its verdict stays.
		if part.Period != nil {
			r.narrow(&enclosure{Period: *part.Period, view: v, seqs: part.Seqs, from: stampOf(part.Period.From), to: stampOf(part.Period.To)})
			messages = r.Messages
		}
		facts = fmt.Appendln(facts, r.Verdict, r.IsVoid())
		if r.Fault == "" { // A running process counts the messages of a deleted file until it reads them.
			facts = fmt.Appendln(facts, messages, r.Missing-r.Awaited, r.PrunedMessages)
		}
		recordings = append(recordings, r)
	}
	return recordings, sha256.Sum256(facts)
}

// namesOn returns the recordings that reach into the time in which a channel may have traded on a day.
func (p *planner) namesOn(day *Day) (names []string) {
	h := p.Of(p.bases[day.Channel])
	t := p.trialBy(h.Possible(day.Date), day)
	if day.Hours == "" {
		whole := h.Day(day.Date)
		t = p.withRecordings(&trial{period: Period{From: whole.Begin, To: whole.End}, day: day})
	}
	// A fault may hide the times of a recording. Such a one is always loaded.
	damaged := slices.DeleteFunc(t.suspects, func(ref store.Ref) bool { return p.archive.Loaded(ref).Info().Fault == "" })
	for _, ref := range append(t.refs, damaged...) {
		names = append(names, ref.String())
	}
	return names
}
