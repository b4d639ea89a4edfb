package span

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file is the part of Select for the names that mean a time, such as "latest" or "itch/yesterday". The directories of
// an archive are named by sessions and not by dates, so byTime loads the recordings that could be meant (the candidates),
// and chooses among them by their times. select_day.go has the rules for a date.
//
// A selector is one call of Select. It collects the selected recordings (add, addDay) and the rest of s.result. s.Check says
// how much of the audit log is compared with the files: all of it (WholeLog), or only the lines about the loaded recordings
// (OwnLines).

// byTime selects the recordings that "[CHANNEL/]WORD" means. The word is "latest", "today", "yesterday", a date or a range.
func (s *selector) byTime(name string) error {
	_, findErr := s.archive.Find(name) // Loading the candidates reports any other error.
	// A session may have the same name as the time.
	isShadowed := findErr == nil || errors.Is(findErr, store.ErrAmbiguous)
	channel, word := store.SplitName(name)
	// A printed name must work as input. A session that is called "latest" or "2026-12-23" is always printed with its take, so there
	// the time can win. One that is called "today" or "2026-12" is printed without its take (@1), so it must win over the date.
	isPrintedWithTake := word == "latest" || word == "yesterday" || word == store.DateIn(name)
	if isShadowed && !isPrintedWithTake {
		return s.byName(name)
	}
	words, err := store.DatesIn(name, s.Now)
	switch {
	case err != nil:
		return err
	case word == "today":
		words = []string{s.calendars.Today()}
	case words == nil:
		words = []string{word}
	}
	candidates, err := s.loadCandidates(channel, words)
	if err != nil {
		return err
	}
	var selected []*candidate
	if word == "latest" {
		// Only the primary recordings compete: not the void ones (such as deleted ones), and not the raw copies of single lines.
		selected = s.addCopies(latestOf(primaryOf(candidates, channel)), s.withoutVoid(candidates))
		for _, info := range selected {
			s.add(info.Ref())
		}
	} else {
		selected = s.addDays(Day{Channel: channel, IsOfRange: store.MeansRange(name), candidates: candidates, archive: s.archive}, words)
	}
	if err := s.loadNearDay(); err != nil {
		return err
	}
	if isShadowed {
		s.result.Shadowed = append(s.result.Shadowed, name)
	}
	switch {
	case len(selected) > 0:
		return nil
	case isShadowed:
		return fmt.Errorf("%w: %s means a time; for the session of that name, write %[2]s@1", store.ErrNotFound, name)
	case s.WithEmptyDays && word != "latest" && s.dateJustAdded() != "":
		return nil
	case word == "yesterday" && len(s.calendars.Stored) == 0: // No channel has stored trading hours.
		return fmt.Errorf("%w, and none began before today", s.archive.NotFound(name))
	case word == "yesterday":
		name += ", which is " + s.dateJustAdded()
	}
	return s.archive.NotFound(name)
}

// dateJustAdded returns the date that addDay has just selected. It is empty if no day is known for "yesterday".
func (s *selector) dateJustAdded() string { return s.result.Days[len(s.result.Days)-1].Date }

// latestOf returns what "latest" means: the recording with the newest message, and the newest one of each other unit of its
// channel (a part of the feed with its own numbers). If it is live, the live recordings of the other channels are added. All
// of these run at the same time, so chance alone would decide which one has the newest message.
func latestOf(candidates []*candidate) []*candidate {
	newestOf := func(candidates []*candidate) *candidate {
		return slices.MaxFunc(candidates, func(a, b *candidate) int { return a.LastTime.Compare(*b.LastTime) })
	}
	if len(candidates) == 0 {
		return nil
	}
	newest := newestOf(candidates)
	return filter(candidates, func(c *candidate) bool {
		if c.State == store.Live && newest.State == store.Live && c.Channel != newest.Channel {
			return true
		}
		// Channel includes the unit, as in "cboe.3", and BaseChannel does not.
		isOfUnit := func(o *candidate) bool { return o.Channel == c.Channel }
		return c.BaseChannel() == newest.BaseChannel() && c.Ref() == newestOf(filter(candidates, isOfUnit)).Ref()
	})
}

// loadCandidates returns at least the recordings of a channel that decide what a word or some ascending dates mean. The check
// WholeLog describes the whole archive, and the other checks load only the recordings near the time.
func (s *selector) loadCandidates(channel string, words []string) ([]*candidate, error) {
	word := words[0]
	var all []store.Info
	var err error
	switch {
	case s.Check == store.WholeLog:
		var found store.Recordings
		found, err = s.load(store.Query{NeedsView: store.NeedsNoView}) // It describes all recordings, from a cache where it can.
		all = found.Infos()
		s.result.All = all
	case word == "latest":
		// The period lies at the end of time. Only live recordings reach into it, but its neighbours include the newest
		// recording.
		all, err = s.loadAround(channel, store.Forever, store.Forever)
	case word == "yesterday":
		all, err = s.loadSinceLastTradingDay(channel)
	default:
		begin, _ := s.boundsOf(word)
		_, end := s.boundsOf(words[len(words)-1])
		all, err = s.loadAround(channel, begin, end)
	}
	return s.candidatesOf(all, channel, word), err
}

// loadSinceLastTradingDay describes the recordings from the last trading day until yesterday. It loads twice, because only
// the recordings near yesterday show which day that is. On a Monday, it is usually the Friday.
func (s *selector) loadSinceLastTradingDay(channel string) ([]store.Info, error) {
	yesterday := s.yesterday()
	begin, end := s.boundsOf(yesterday)
	newest, err := s.loadAround(channel, begin, end)
	if err != nil {
		return nil, err
	}
	date := s.lastTradingDay(channel, primaryOf(s.candidatesOf(newest, channel, "yesterday"), channel))
	begin, _ = s.boundsOf(cmp.Or(date, yesterday))
	return s.loadAround(channel, begin, end)
}

// loadAround describes at least the recordings of a channel that may have a part in a period, or may have lost one. So it
// also has the neighbours of the period, such as the last recording before it.
func (s *selector) loadAround(channel string, from, to moldcast.Stamp) ([]store.Info, error) {
	found, err := s.load(store.Query{Channel: channel, From: from, To: to, WithNeighbours: true, Check: store.OwnLines})
	return found.Infos(), err
}

// loadNearDay loads the selected recordings, and the others on which a verdict on their day may depend. Only the check
// WholeLog needs this step, because it has selected by cached descriptions, without loading the recordings.
func (s *selector) loadNearDay() error {
	if s.Check != store.WholeLog {
		return nil
	}
	// candidatesOf has left the times of the recordings in s.times, and addDays the bounds of the days in s.period.
	near := store.Near(s.times, s.period)
	maps.Copy(near, s.selected)
	_, err := s.load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return near[x.Ref()] }})
	return err
}
