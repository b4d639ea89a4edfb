package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file passes holds on to recordings that did not exist when they were placed:
//
//   - The hold of a date covers each recording with a part of that date. It also covers the next one, if that may begin with
//     messages of the date.
//   - The hold of a redundant recording covers the recordings that replace it.
//
// A covered recording is "due" for a copy of that hold, because other code knows only the holds that a recording has. The
// writer places the copy before it seals the first segment, and retention searches again before it deletes.

// Due is the result of a search for the holds that recordings are due for.
type Due struct {
	Holds map[*View]Holds // those that cover a recording, and that it does not have yet

	// Unknown has the recordings that may be covered, with the reason why the search could not find that out. They get no
	// hold, which would outlast the fault, but nothing of them may be deleted.
	Unknown map[*View]error

	// IsOffline says that the search has stopped reading from the bucket.
	IsOffline bool
}

// Place gives the recordings their holds. A failure does not stop the others.
func (d Due) Place() (failure error) {
	for v, holds := range d.Holds {
		for _, h := range holds {
			if err := v.Archive().addHold(v.ref, h); !errors.Is(err, ErrOnHold) { // ErrOnHold means that somebody else was faster.
				failure = errors.Join(failure, err)
			}
		}
	}
	return failure
}

// A holdSearch is one call of DueHolds. It first collects all that may cover a recording, and then tests each one.
type holdSearch struct {
	Due
	dates      []DateHold
	calendars  Calendars
	successors []map[string]Info // for each element of dates, the result of DateHold.successors
	redundant  []Info            // the redundant recordings that are on hold
}

// concerns reports whether a recording is of the channel of the hold.
func (h DateHold) concerns(i Info) bool {
	return slices.Contains([]string{"", i.BaseChannel(), i.Channel}, h.Channel)
}

// covers reports whether a recording has a part of the date or of its trading hours, as package span selects it. Without
// hours, the date is a day in the zone of the user who has placed the hold.
func (h DateHold) covers(i Info, cs Calendars) bool {
	if !h.concerns(i) {
		return false
	}
	hours := cs.Of(i.BaseChannel())
	if !hours.On(h.Date).IsSet() {
		return i.Overlaps(h.entry.From.Time(), h.entry.Until.Time())
	}
	day := hours.Day(h.Date)
	opens, closes, _ := hours.On(h.Date).Period(h.Date) // It is empty without trading.
	return i.Overlaps(day.Begin, day.End) || i.Overlaps(opens, closes)
}

// successors returns the first recording of each channel after the date, unless a session has ended since the date began.
// Such a recording may continue a session of the date; see mayReachBack.
func (h DateHold) successors(infos []Info) map[string]Info {
	const longestSession = 7 * 24 * time.Hour
	begin, end := h.entry.From.Time(), h.entry.Until.Time()
	next := map[string]Info{}
	for _, i := range infos {
		isSoonAfter := i.Messages > 0 && i.Earliest != nil && i.Earliest.After(end) && i.Earliest.Sub(end) < longestSession
		first, isKnown := next[i.Channel]
		if isSoonAfter && h.concerns(i) && (!isKnown || i.Earliest.Before(*first.Earliest)) {
			next[i.Channel] = i
		}
	}
	for _, i := range infos {
		first, isKnown := next[i.Channel]
		hasEndedBetween := isKnown && i.HasEnd && i.Latest != nil && i.Latest.After(begin) && i.Latest.Before(*first.Earliest)
		if hasEndedBetween {
			delete(next, i.Channel)
		}
	}
	return next
}

// mayReachBack reports whether a recording may begin with messages that are older than their times. That is so if no site has
// received its first message on a line. For example, a capture is down from Monday noon, and joins the same session on
// Tuesday. A request server then supplies Monday's afternoon, which gets the time of that join.
func (s *holdSearch) mayReachBack(v *View) (bool, error) {
	held := moldcast.SetOf(v.Coverage())
	lowest := held.Bounds().First
	// A witness shows that another site has received the message live. firstFromLine caches the result of the read below.
	isWitnessed := slices.ContainsFunc(v.Witnessed().Packets, func(p Observation) bool { return p.Seqs().Contains(lowest) })
	if isWitnessed || v.firstFromLine.Load() == uint64(lowest) {
		return false, nil
	}
	for f := range v.Files() {
		if s.IsOffline && f.State == Moved && f.Bounds.Seqs().Contains(lowest) {
			return false, ErrUnavailable
		}
	}
	first, err := v.Cursor(lowest).Next()
	if errors.Is(err, ErrUnavailable) { // Each further read would wait for the same timeout.
		s.IsOffline = true
	}
	if err != nil {
		return false, err
	}
	if first.Flags&moldcast.Repaired != 0 {
		return true, nil
	}
	v.firstFromLine.Store(uint64(lowest))
	return false, nil
}

// mayReplace reports whether a recording may have messages of a redundant one.
func mayReplace(i, redundant Info) bool {
	if i.Channel != redundant.Channel || redundant.Earliest == nil {
		return false
	}
	margin := time.Nanosecond // Overlaps excludes the end of its period.
	if i.Session == redundant.Session {
		margin = time.Hour // Its times may come from the clock of another site.
	}
	return i.Overlaps(redundant.Earliest.Add(-margin), redundant.Latest.Add(margin))
}

// test adds a recording to the result if a hold that it lacks covers it, or may do so.
func (s *holdSearch) test(v *View, i Info) {
	add := func(h Hold) {
		if !i.Holds.Has(h) {
			s.Holds[v] = s.Holds[v].With(h)
		}
	}
	for n, h := range s.dates {
		next, hasNext := s.successors[n][i.Channel]
		switch isNext := hasNext && next.Ref() == v.ref; {
		case h.covers(i, s.calendars):
			add(h.Hold())
		case isNext && !i.Holds.Has(h.Hold()):
			if mayReachBack, err := s.mayReachBack(v); err != nil {
				s.Unknown[v] = fmt.Errorf("%v is kept, because it may begin with messages of %s, which is on hold, and its beginning cannot be read: %w", v.ref, h.Name(), err)
			} else if mayReachBack {
				add(h.Hold())
			}
		}
	}
	for _, r := range s.redundant {
		if r.Ref() == v.ref || !mayReplace(i, r) {
			continue
		}
		for _, h := range r.Holds {
			h.Of = h.Origin(r.Ref().String())
			add(h)
		}
	}
}

// heldRedundant describes the loaded recordings that are redundant and on hold.
func (a *Archive) heldRedundant() ([]Info, error) {
	views := slices.DeleteFunc(a.views.Views(), func(v *View) bool { return !v.Activity().Redundant })
	if len(views) == 0 {
		return nil, nil
	}
	for _, v := range views {
		_ = v.Refresh() // The audit log also has the hold of a recording whose manifest is damaged.
	}
	err := a.refreshHolds()
	return slices.DeleteFunc(infosOf(views), func(i Info) bool { return i.Hold == nil }), err
}

// DueHolds finds the holds that some loaded recordings are due for. It may have to read a recording's first message from the
// bucket, and so wait for one timeout. With skipsBucket it does not try that.
func (a *Archive) DueHolds(views []*View, skipsBucket bool) (Due, error) {
	s := holdSearch{Holds: map[*View]Holds{}, Unknown: map[*View]error{}, IsOffline: skipsBucket}
	decisions, err := a.Decisions()
	if err != nil {
		return s.Due, err
	}
	s.dates = dateHoldsIn(decisions)
	s.redundant, err = a.heldRedundant()
	if err != nil || len(s.dates)+len(s.redundant) == 0 {
		return s.Due, err
	}
	s.calendars = a.calendarsOf(a.opts.Clock(), decisions)
	infos := infosOf(a.views.Views())
	for _, h := range s.dates {
		s.successors = append(s.successors, h.successors(infos))
	}
	for _, v := range views {
		s.test(v, v.Info())
	}
	return s.Due, nil
}

// CheckHolds returns an error if any hold covers the recording, or may do so, even if it is not placed on it yet.
func (v *View) CheckHolds() error {
	const skipsBucket = false
	due, err := v.Archive().DueHolds([]*View{v}, skipsBucket)
	if holds := v.Protection().Holds.With(due.Holds[v]...); len(holds) > 0 {
		return fmt.Errorf("%v: %w for %s, so nothing is deleted; `moldtape release` ends a hold", v.ref, ErrOnHold, holds.Describe(v.name))
	}
	return cmp.Or(err, due.Unknown[v])
}

// PlaceDueHolds places the holds of DueHolds. It never waits for the bucket, because whoever deletes searches again.
func (a *Archive) PlaceDueHolds(views []*View) error {
	const skipsBucket = true
	due, err := a.DueHolds(views, skipsBucket)
	return errors.Join(err, due.Place())
}

// holdNewRecordings is PlaceDueHolds for a writer, which must go on after a failure. The name of the channel includes its
// unit, and "" means all channels.
func (a *Archive) holdNewRecordings(channel string) {
	views := slices.DeleteFunc(a.views.Views(), func(v *View) bool { return channel != "" && v.ref.Channel != channel })
	if err := a.PlaceDueHolds(views); err != nil {
		a.opts.Log.Error("a hold cannot be extended to a new recording; retention keeps that recording, and tries again", "err", err)
	}
}
