package when

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/store"
)

// Select resolves the names that Archive.Find accepts, and the following ones. Each of
// them may also follow "CHANNEL/", which includes the units of that channel.
//
//	latest      the recording with the newest message, the latest of each other unit
//	            of its channel, and the live recordings if it is live too
//	2026-12-23  the recordings that began on that day, or else those that span it
//	yesterday   the recordings of the last day before today on which one began
//
// CHANNEL alone selects its only recording, unless a session has that name.
// These names never select the recording of a stranger.
// They select a line copy only if its own channel is named. A session with such a
// name needs its take, as in "latest@1", because any sender can choose that name.
// Days are those of the time zone of now. Each recording is returned once.
// Errors wrap store.ErrNotFound or store.ErrAmbiguous.
func Select(a *store.Archive, now time.Time, names ...string) ([]store.Ref, error) {
	return selector{archive: a, now: now}.all(names)
}

// SelectWholeDays is Select, but a day selects every recording that has a part of it, also
// a pruned or lost one. The rest would otherwise pass for the whole day. It adds the
// recordings whose times a fault or a loss hides.
func SelectWholeDays(a *store.Archive, now time.Time, names ...string) ([]store.Ref, error) {
	return selector{archive: a, now: now, wholeDays: true}.all(names)
}

// SelectWithCopies is SelectWholeDays, but a day or "latest" also selects the line copies that
// were recorded at the same time.
func SelectWithCopies(a *store.Archive, now time.Time, names ...string) ([]store.Ref, error) {
	return selector{archive: a, now: now, wholeDays: true, copies: true}.all(names)
}

// SelectDays is SelectWithCopies, but a day also selects the recordings with only heartbeats,
// those of strangers, and each of its line copies.
func SelectDays(a *store.Archive, now time.Time, names ...string) ([]store.Ref, error) {
	return selector{archive: a, now: now, wholeDays: true, copies: true, everything: true}.all(names)
}

// MeansTime reports whether a name selects recordings by their time, as "itch/latest" does.
func MeansTime(name string) bool {
	_, word := splitName(name)
	return word == "latest" || MeansDay(name)
}

// MeansDay reports whether a name is a date or "yesterday", with or without a channel.
func MeansDay(name string) bool {
	_, word := splitName(name)
	return word == "yesterday" || DateIn(word) != ""
}

// DayOf returns the date that a date or "yesterday" means for SelectWholeDays, or "".
func DayOf(a *store.Archive, now time.Time, name string) (string, error) {
	channel, word := splitName(name)
	if word != "yesterday" {
		return DateIn(word), nil
	}
	s := selector{archive: a, now: now, wholeDays: true}
	infos, err := s.ofChannel(name)
	return s.dayOf(candidates(s.timed(infos, word), channel), word), err
}

// Spanning returns the recordings that a name selects by a day after their first one, with that date.
func Spanning(a *store.Archive, now time.Time, names ...string) (map[store.Ref]string, error) {
	dates := map[store.Ref]string{}
	s := selector{archive: a, now: now, wholeDays: true}
	for _, name := range names {
		if !MeansDay(name) {
			continue
		}
		day, err := DayOf(a, now, name)
		if err != nil {
			return nil, err
		}
		infos, err := s.ofChannel(name)
		if err != nil {
			return nil, err
		}
		_, spanning := s.onDay(s.timed(infos, day), day)
		for _, info := range spanning {
			dates[info.Ref()] = day
		}
	}
	return dates, nil
}

// IsWithinOneDay reports whether a recording is known to begin and end on one day.
func IsWithinOneDay(i store.Info, zone *time.Location) bool {
	return i.Earliest != nil && dayIn(zone, i.Earliest) == dayIn(zone, i.Latest)
}

// SelectOne is Select for a name that must mean one recording.
func SelectOne(a *store.Archive, now time.Time, name string) (store.Ref, error) {
	refs, err := Select(a, now, name)
	if err != nil {
		return store.Ref{}, err
	}
	if len(refs) > 1 {
		return store.Ref{}, store.Ambiguous(name, refs)
	}
	return refs[0], nil
}

// Find is Archive.Find. But if an unknown sender has begun the first take and there are
// others, the name needs its take. Anybody can send tomorrow's session name today.
func Find(a *store.Archive, name string) (store.Ref, error) {
	ref, err := a.Find(name)
	if err != nil || strings.Contains(name, "@") {
		return ref, err
	}
	takes, err := a.Takes(ref.Channel, ref.Session)
	if err != nil || len(takes) < 2 {
		return ref, err
	}
	v, _ := a.View(ref) // The caller reports a recording that cannot be read.
	if v == nil || !v.Activity().Sender.IsValid() {
		return ref, nil
	}
	return ref, fmt.Errorf("%w: the first take of %s is from %v, which was no known sender; write %[2]s@1 for it, or name another take, such as %[4]v",
		store.ErrAmbiguous, name, v.Activity().Sender, takes[len(takes)-1])
}

// DateIn returns the date in a name such as "itch/2026-12-23", or "".
func DateIn(name string) string {
	word := name[strings.LastIndexByte(name, '/')+1:]
	if _, err := time.Parse(time.DateOnly, word); err != nil {
		return ""
	}
	return word
}

type selector struct {
	archive    *store.Archive
	now        time.Time
	copies     bool
	wholeDays  bool
	everything bool // see SelectDays
}

func (s selector) needsWholeDay(word string) bool { return s.wholeDays && word != "latest" }

// splitName returns the channel of a name, or "", and the rest.
func splitName(name string) (channel, word string) {
	channel, word, hasChannel := strings.Cut(name, "/")
	if !hasChannel {
		return "", name
	}
	return channel, word
}

func dayIn(zone *time.Location, t *time.Time) string { return t.In(zone).Format(time.DateOnly) }

func (s selector) all(names []string) (refs []store.Ref, err error) {
	for _, name := range names {
		selected, err := s.named(name)
		if err != nil {
			return nil, err
		}
		for _, ref := range selected {
			if !slices.Contains(refs, ref) {
				refs = append(refs, ref)
			}
		}
	}
	return refs, nil
}

func (s selector) named(name string) (refs []store.Ref, err error) {
	ref, findErr := Find(s.archive, name)
	if !MeansTime(name) {
		if errors.Is(findErr, store.ErrNotFound) {
			return s.onlyOne(strings.TrimSuffix(name, "/"), findErr)
		}
		return []store.Ref{ref}, findErr
	}
	infos, err := s.ofChannel(name)
	if err != nil {
		return nil, err
	}
	channel, word := splitName(name)
	hasStrangers := slices.ContainsFunc(infos, isOfStranger)
	if !s.everything {
		infos = slices.DeleteFunc(infos, isOfStranger)
	}
	for _, info := range s.among(infos, channel, word) {
		refs = append(refs, info.Ref())
	}
	switch {
	case len(refs) > 0:
		return refs, nil
	case findErr == nil || errors.Is(findErr, store.ErrAmbiguous):
		return nil, fmt.Errorf("%w: %s means a time; for the session of that name, write %[2]s@1", store.ErrNotFound, name)
	case hasStrangers:
		return nil, fmt.Errorf("%w; the recording of a stranger needs its own name", findErr)
	case word == "yesterday":
		return nil, fmt.Errorf("%w, and none began before today", findErr)
	}
	return nil, findErr
}

// onlyOne returns the recording of a channel that has just one, or notFound if it has none.
func (s selector) onlyOne(channel string, notFound error) (refs []store.Ref, err error) {
	if !store.ValidChannel(channel) {
		return nil, notFound
	}
	infos, err := s.archive.Sessions()
	if err != nil {
		return nil, err
	}
	for _, info := range infos {
		isUnnamedCopy := info.LineCopy && info.Channel != channel
		if info.In(channel) && !isUnnamedCopy && !info.Stranger {
			refs = append(refs, info.Ref())
		}
	}
	switch len(refs) {
	case 0:
		return nil, notFound
	case 1:
		return refs, nil
	}
	return nil, store.Ambiguous(channel, refs)
}

// ofChannel returns the recordings of the channel in a name, or all if it has none.
func (s selector) ofChannel(name string) ([]store.Info, error) {
	channel, word := splitName(name)
	hasChannel := word != name
	infos, err := s.archive.Sessions()
	return slices.DeleteFunc(infos, func(i store.Info) bool { return hasChannel && !i.In(channel) }), err
}

// timed returns the recordings that have times. FirstTime and LastTime are those that count for the word.
func (s selector) timed(all []store.Info, word string) []store.Info {
	timed := slices.Clone(all)
	if s.needsWholeDay(word) {
		for i, info := range timed {
			timed[i].FirstTime, timed[i].LastTime = info.Earliest, info.Latest
		}
	}
	return slices.DeleteFunc(timed, func(i store.Info) bool { return i.FirstTime == nil })
}

// among returns the recordings that "latest", "yesterday" or a date selects.
func (s selector) among(all []store.Info, channel, word string) (selected []store.Info) {
	timed := s.timed(all, word)
	usual := candidates(timed, channel)
	day := s.dayOf(usual, word)
	switch {
	case word == "latest":
		selected = selectLatest(usual)
	case s.everything:
		began, spanning := s.onDay(timed, day)
		selected = append(spanning, began...)
	default:
		began, spanning := s.onDay(usual, day)
		selected = began
		if s.wholeDays || len(began) == 0 {
			selected = append(spanning, began...)
		}
	}
	hasCopies := s.everything && word != "latest"
	for _, info := range timed {
		if s.copies && !hasCopies && slices.ContainsFunc(selected, func(o store.Info) bool { return isCopyOf(info, o) }) {
			selected = append(selected, info)
		}
	}
	if !s.needsWholeDay(word) {
		return selected
	}
	last := day
	if word == "yesterday" { // The true one may have lost all its messages.
		last = s.now.AddDate(0, 0, -1).Format(time.DateOnly)
	}
	return withUndated(append(selected, s.whollyLost(timed, day, last)...), all)
}

// whollyLost returns the recordings of some days that have no message, but a loss or a fault.
func (s selector) whollyLost(timed []store.Info, first, last string) (lost []store.Info) {
	zone := s.now.Location()
	for _, info := range timed {
		isWithin := dayIn(zone, info.FirstTime) <= last && first <= dayIn(zone, info.LastTime)
		hasLoss := !info.Verdict.Sound() || len(info.Doubts) > 0 // An accepted one counts too.
		if isWithin && isIdle(info) && hasLoss {
			lost = append(lost, info)
		}
	}
	return lost
}

func isOfStranger(i store.Info) bool { return i.Stranger }

func isIdle(i store.Info) bool { return i.HeadSeq <= i.FirstSeq && i.Unsequenced+i.PrunedMessages == 0 }

// withUndated adds the recordings whose times a fault or a loss hides, unless the day has no others.
func withUndated(selected, all []store.Info) []store.Info {
	for _, info := range all {
		if len(selected) > 0 && info.Earliest == nil && !info.Verdict.Sound() {
			selected = append(selected, info)
		}
	}
	return selected
}

// isCopyOf reports whether i is a line copy of the time of a repaired recording.
func isCopyOf(i, o store.Info) bool {
	overlaps := !i.FirstTime.After(*o.LastTime) && !o.FirstTime.After(*i.LastTime)
	return i.LineCopy && !o.LineCopy && o.In(i.BaseChannel()) && overlaps
}

// candidates returns the recordings that a time may select. Unit 2 precedes unit 10.
func candidates(all []store.Info, channel string) []store.Info {
	infos := slices.DeleteFunc(slices.Clone(all), func(i store.Info) bool { return i.LineCopy && i.Channel != channel })
	infos = slices.DeleteFunc(infos, isOfStranger)
	// The heartbeats of a night must not hide the recording of the day before.
	if slices.ContainsFunc(infos, func(i store.Info) bool { return !isIdle(i) }) {
		infos = slices.DeleteFunc(infos, isIdle)
	}
	slices.SortStableFunc(infos, func(a, b store.Info) int {
		return cmp.Or(cmp.Compare(a.BaseChannel(), b.BaseChannel()), cmp.Compare(a.Unit, b.Unit))
	})
	return infos
}

func selectLatest(infos []store.Info) (selected []store.Info) {
	latest := map[string]store.Info{} // of each channel; "" stands for all
	for _, info := range infos {
		for _, channel := range []string{"", info.Channel} {
			if other, ok := latest[channel]; !ok || info.LastTime.After(*other.LastTime) {
				latest[channel] = info
			}
		}
	}
	newest := latest[""]
	for _, info := range infos {
		// Among units and live channels, the newest one would be a matter of chance.
		ofUnit := info.BaseChannel() == newest.BaseChannel() && info.Ref() == latest[info.Channel].Ref()
		if ofUnit || info.State == store.Live && newest.State == store.Live && info.Channel != newest.Channel {
			selected = append(selected, info)
		}
	}
	return selected
}

// dayOf returns the date that a date or "yesterday" means, or "" if there is none.
func (s selector) dayOf(infos []store.Info, word string) (day string) {
	if word != "yesterday" {
		return word
	}
	zone := s.now.Location()
	for _, info := range infos {
		if first := dayIn(zone, info.FirstTime); first < dayIn(zone, &s.now) {
			day = max(day, first)
		}
	}
	return day
}

// onDay returns the recordings that began on a day, and the earlier ones that reach it.
func (s selector) onDay(infos []store.Info, day string) (began, spanning []store.Info) {
	zone := s.now.Location()
	for _, info := range infos {
		if first := dayIn(zone, info.FirstTime); first == day {
			began = append(began, info)
		} else if first < day && day <= dayIn(zone, info.LastTime) {
			spanning = append(spanning, info)
		}
	}
	return began, spanning
}
