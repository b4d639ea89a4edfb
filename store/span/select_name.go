package span

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// This file is the part of Select for the names that do not mean a time. They select one whole recording: "itch/DAY1" is the
// session DAY1 of the channel itch, and "itch/DAY1@2" is its second take, which began when the sender restarted its numbers.
// A selector is one call of Select. Its method add appends a recording to those that the call returns.

// nearRange matches a name that was meant as a month or a range of dates.
var nearRange = regexp.MustCompile(`(^|/)\d{4}-\d\d?$|\d\.\.|\.\.\d`)

// byName selects the recording with a name, such as "itch/DAY1@2". If there is none, the name may be that of a channel.
func (s *selector) byName(name string) error {
	ref, err := s.archive.Find(name)
	if errors.Is(err, store.ErrNotFound) {
		if misspelling := hours.Misspelling(name); misspelling != nil {
			err = fmt.Errorf("%w: %w", store.ErrNotFound, misspelling)
		} else if nearRange.MatchString(name) {
			err = fmt.Errorf("%w: %s; want a month such as 2026-12, or a range such as 2026-12-01..2026-12-23", store.ErrNotFound, name)
		}
		return s.byChannel(strings.TrimSuffix(name, "/"), err)
	}
	if err != nil {
		return err
	}
	s.add(ref)
	if strings.Contains(name, "@") { // The user has chosen the take.
		return nil
	}
	if err := s.checkDate(name, ref); err != nil {
		return err
	}
	return s.checkFirstTake(name, ref)
}

// checkDate refuses a bare name that can also be read as a date, if that date has more than the recording of that name: another
// recording, or another channel that was expected to trade.
func (s *selector) checkDate(name string, ref store.Ref) error {
	date := store.DateSpelledBy(name)
	if date == "" {
		return nil
	}
	day, err := Select(s.archive, Request{Names: []string{date}, Now: s.Now, Check: store.OwnLines})
	if errors.Is(err, store.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	isOtherTrading := func(channel string) bool {
		_, _, trades := day.Calendars.Of(channel).On(date).Period(date)
		return trades && !ref.MayBeIn(channel)
	}
	if slices.Equal(day.Refs(), []store.Ref{ref}) && !slices.ContainsFunc(day.Calendars.Channels(""), isOtherTrading) {
		return nil
	}
	return fmt.Errorf("%w: %s is a session, and may also mean a date; write %s for the date, or %v for the session", store.ErrAmbiguous, name, date, ref)
}

// checkFirstTake refuses a name without a take if the first of several takes is deleted, or if an unknown sender has begun
// it. Such a name means the first take, but the user probably wants another one.
func (s *selector) checkFirstTake(name string, ref store.Ref) error {
	takes, err := s.archive.Takes(ref.Channel, ref.Session)
	if err != nil || len(takes) < 2 {
		return err
	}
	s.result.LaterTakes[ref] = takes[1:]
	v, err := s.archive.LoadOne(ref, store.FilesOnly) // FilesOnly saves reading the audit log.
	if err != nil {
		return nil // The caller reports a recording that cannot be read.
	}
	problem := "is deleted"
	if x := v.Activity(); x.Sender.IsValid() { // Sender is set only if an unknown address has begun the recording.
		problem = fmt.Sprintf("is from %v, which was no known sender", x.Sender)
	} else if !x.Deleted {
		return nil
	}
	return fmt.Errorf("%w: the first take of %s %s; write %[2]s@1 for it, or name another take, such as %[4]v",
		store.ErrAmbiguous, name, problem, takes[len(takes)-1])
}

// byChannel selects the recording of a channel that has just one. It returns the error notFound if the channel has none.
func (s *selector) byChannel(channel string, notFound error) error {
	found, err := s.load(store.Query{Channel: channel, Check: store.OwnLines}) // It reads only the audit lines of these recordings.
	if err != nil {
		return err
	}
	var refs []store.Ref
	for _, info := range found.Infos() {
		// Secondary recordings, such as deleted ones and raw copies of one line, do not make the name ambiguous.
		if info.In(channel) && !isSecondary(info, channel) {
			refs = append(refs, info.Ref())
		}
	}
	switch len(refs) {
	case 0:
		return notFound
	case 1:
		s.add(refs[0])
		return nil
	}
	return store.Ambiguous(channel, refs)
}
