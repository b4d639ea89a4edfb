package verify

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// A channel that has recorded nothing on a trading day must fail that day, although no recording shows a fault. So a
// verification must know which channels were expected. This file decides that for one date; see judge.Facts.IsExpected.
//
// Some feeds divide a channel into units, each with its own recordings. A new channel or unit must not fail the days before it
// existed, and a retired one must not fail all later days. hours.History.Add has already decided from which date on a new
// configuration applies.
//
// A plant is the whole installation, with the stored trading hours of all its channels. A subject is the channel and date that
// are being judged: s.facts.Date is the period of the whole date, and s.facts.Hours that of its trading hours, which is zero on
// a day without trading. reaches reports whether a recording overlaps a period; a period without From has no beginning.

// expected returns the names that must have a recording on the date of s: that of the channel, or those of its units. infos are
// all recordings of the channel in the order of time. The result is empty if the channel was neither configured nor recorded by
// then.
func (p *plant) expected(s *subject, infos []store.Info) (names []string) {
	h, date := p.Of(s.day.Base), s.day.Date // h has the changes of the channel's hours. Base is its name without a unit.
	// A recording within untilClose shows that its channel or unit exists.
	untilClose := store.Times{To: cmp.Or(s.facts.Hours.To, s.facts.Date.To)}
	isConfigured := date >= p.expectedFrom(s.day.Base)
	if !s.hasHours() { // The archive stores no configuration without hours, so only earlier recordings show that the channel exists.
		untilClose.From = stampOf(h.RemovedAt(date))    // Those from before its removal do not.
		isNew := len(infos) == 0 && len(h.Changes) == 0 // Only the present configuration can know the channel.
		isConfigured = isConfigured && isNew
	}
	wasRecorded := slices.ContainsFunc(infos, func(i store.Info) bool { return reaches(i, untilClose) })
	if !isConfigured && !wasRecorded {
		return nil
	}
	// The channel is expected. Its units are those of its calendar or of its last trading day. The loop adds further ones.
	names = p.ExpectedUnits(s.day.Base, date, infos)
	if s.hasHours() || len(names) > 0 {
		untilClose.From = s.facts.Date.From // A new unit is expected from its first packet on.
	}
	isOld := map[string]bool{} // the units with a recording before the date
	for _, info := range infos {
		hasReturned := isOld[info.Channel] && reaches(info, s.facts.Date) // So the venue has not retired it.
		// If the configuration lists the units (hasUnitsKey), a recording adds none to them.
		isExpected := !s.hasUnitsKey && (hasReturned || reaches(info, untilClose))
		if isExpected && !slices.Contains(names, info.Channel) {
			names = append(names, info.Channel)
		}
		isOld[info.Channel] = isOld[info.Channel] || reaches(info, store.Times{To: s.facts.Date.From})
	}
	if len(names) == 0 {
		return []string{s.day.Base}
	}
	return names
}

// expectedFrom returns the first date on which a channel without recordings needs one. The result "" precedes all dates.
func (p *plant) expectedFrom(base string) string {
	h := p.Of(base)
	switch first := slices.IndexFunc(h.Changes, hours.Change.IsSet); {
	case first >= 0: // It is expected from its first stored hours on.
		return h.Changes[first].First
	case len(p.Stored) > 0:
		// The archive has stored the hours of other channels only, so this one is new. A check of yesterday must still report it
		// as missing.
		yesterday := hours.AddDays(p.Today(), -1)
		return cmp.Or(h.TradingDayBefore(p.Today()), yesterday)
	}
	return ""
}
