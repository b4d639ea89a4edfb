package store

import (
	"errors"
	"path"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A legal hold forbids deleting a recording. This file extends holds to recordings that did not exist when they were placed:
//
//   - The hold of a date covers each recording with a part of that date. It also covers the next one, if that may begin with
//     messages of the date.
//   - The hold of a redundant recording covers the recordings that replace it. A recording is redundant if it mixes or repeats
//     takes (the numberings between two restarts of a sender), and other recordings now have all its messages.
//
// A covered recording is "due" for an ordinary hold, which is the only kind that other code knows. The writer
// places that hold before it seals the first segment, and retention searches again before it deletes.
//
// Releasing a recording ends its cover only by holds with the same reason, so one legal case cannot release what another
// needs.

// A DateHold is a legal hold of a whole date. It also protects the recordings that the date gains later, such as by an
// import.
type DateHold struct {
	Channel string // empty for all channels
	Date    string // such as 2026-12-23
	Reason  string

	entry    AuditEntry
	position int // the index of entry in the result of Decisions
}

// Name returns DATE or CHANNEL/DATE, which selects the hold for a release.
func (h DateHold) Name() string { return path.Join(h.Channel, h.Date) }

// holdLog is what the audit log says about holds. Archive.Decisions lists the log's entries about holds, releases, trading
// hours and limits in their order. A position is an index in that list, so it shows whether a release came after a hold.
type holdLog struct {
	dates     []DateHold      // the dates that are on hold now
	placed    map[string]int  // the position of the last hold of each recording
	released  map[heldFor]int // the position of the last release of each recording, for each reason
	calendars Calendars
}

// A holdSearch is one search for the recordings that are due for a hold. It first collects all that may cover a recording,
// and then tests each one with dueHold. For example:
//
//	Monday     a user holds the date Monday, for the reason "case 17"
//	Tuesday    an import creates a recording with messages of Monday
//	           before its first seal, a search finds it due, and places a hold for "case 17"
//	Friday     a user releases that recording; the release is later than the hold of the date, so it is not due again
type holdSearch struct {
	holdLog
	successors []map[string]Info // for each element of dates, the result of DateHold.successors
	redundant  []Info            // the redundant recordings that are on hold

	// isUrgent is set for a writer, which must not wait for the bucket. Retention searches again without it.
	isUrgent bool
}

// heldFor names a recording together with the reason of one of its holds.
type heldFor struct{ recording, reason string }

func (a *Archive) readHoldLog() (holdLog, error) {
	entries, err := a.Decisions()
	l := holdLog{placed: map[string]int{}, released: map[heldFor]int{}}
	for position, e := range entries {
		switch e.Event {
		case history.AuditHold:
			l.placed[e.Session] = position
		case history.AuditRelease:
			// The Session of an entry names the recording. A release ends its last hold, so the reason of that hold counts.
			l.released[heldFor{e.Session, entries[l.placed[e.Session]].Reason}] = position
		case history.AuditHoldDate:
			l.dates = append(l.dates, DateHold{e.Channel, e.FirstDate, e.Reason, e, position})
		case history.AuditReleaseDate:
			l.dates = slices.DeleteFunc(l.dates, func(h DateHold) bool { return h.endsWith(e) })
		}
	}
	if len(l.dates) > 0 {
		l.calendars = a.calendarsOf(a.opts.Clock(), entries)
	}
	return l, err
}

// endsWith reports whether an entry releases the hold. A bucket joins the audit logs of several nodes, and a node can end only
// its own hold. But a release that was made on the bucket itself ends those of all nodes.
func (h DateHold) endsWith(release AuditEntry) bool {
	isOfSameNode := release.Log == h.entry.Log
	wasMadeOnBucket := release.File != "" // logDateHold sets File only there.
	mayEnd := isOfSameNode || wasMadeOnBucket
	return mayEnd && release.Channel == h.Channel && release.FirstDate == h.Date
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
// Tuesday. A request server then supplies Monday's afternoon, which gets the time of that join. The result is also true if
// the first message cannot be read, because protection fails closed.
func (s holdSearch) mayReachBack(v *View) bool {
	held := moldcast.SetOf(v.Coverage())
	lowest := held.Bounds().First
	// A witness shows that another site has received the message live. firstFromLine caches the result of the read below.
	isWitnessed := slices.ContainsFunc(v.Witnessed().Packets, func(p Observation) bool { return p.Seqs().Contains(lowest) })
	if isWitnessed || v.firstFromLine.Load() == uint64(lowest) {
		return false
	}
	for f := range v.Files() {
		// The message is only in the bucket, and a writer must not wait for that read.
		if s.isUrgent && f.State == Moved && f.Bounds.Seqs().Contains(lowest) {
			return false
		}
	}
	first, err := v.Cursor(lowest).Next()
	if err != nil || first.Flags&moldcast.Repaired != 0 {
		return true
	}
	v.firstFromLine.Store(uint64(lowest))
	return false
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

// dueHold returns the hold that covers a recording, or nil.
func (s holdSearch) dueHold(v *View) *Hold {
	i := v.Info()
	for n, h := range s.dates {
		isReleased := s.released[heldFor{v.name, h.Reason}] > h.position
		next, hasNext := s.successors[n][i.Channel]
		isNext := hasNext && next.Ref() == v.ref
		if !isReleased && (h.covers(i, s.calendars) || isNext && s.mayReachBack(v)) {
			return &Hold{Reason: h.Reason, By: h.entry.By, Time: h.entry.Time}
		}
	}
	for _, r := range s.redundant {
		isReleased := s.released[heldFor{v.name, r.Hold.Reason}] > s.placed[r.Ref().String()]
		if !isReleased && mayReplace(i, r) {
			return r.Hold
		}
	}
	return nil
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

// DueHolds finds out which of some loaded recordings are covered by the hold of a date, or by that of a redundant recording
// which they replace, and have no hold of their own yet. It returns the hold that each of them is due for.
func (a *Archive) DueHolds(views []*View) (map[*View]*Hold, error) {
	return holdSearch{}.find(a, views)
}

// find implements DueHolds.
func (s holdSearch) find(a *Archive, views []*View) (_ map[*View]*Hold, err error) {
	s.holdLog, err = a.readHoldLog()
	if err != nil {
		return nil, err
	}
	s.redundant, err = a.heldRedundant()
	if err != nil || len(s.dates)+len(s.redundant) == 0 {
		return nil, err
	}
	infos := infosOf(a.views.Views())
	for _, h := range s.dates {
		s.successors = append(s.successors, h.successors(infos))
	}
	due := map[*View]*Hold{}
	for _, v := range views {
		if v.Protection().Hold != nil {
			continue
		}
		if hold := s.dueHold(v); hold != nil {
			due[v] = hold
		}
	}
	return due, nil
}

// PlaceDueHolds places the holds of DueHolds. A failure does not stop the others.
func (a *Archive) PlaceDueHolds(views []*View) error { return holdSearch{}.place(a, views) }

func (s holdSearch) place(a *Archive, views []*View) error {
	due, failure := s.find(a, views)
	for v, hold := range due {
		e := AuditEntry{Event: history.AuditHold, Session: v.name, Reason: hold.Reason, By: hold.By}
		if err := a.changeHold(v.ref, e); !errors.Is(err, ErrOnHold) { // ErrOnHold means that somebody else was faster.
			failure = errors.Join(failure, err)
		}
	}
	return failure
}

// holdNewRecordings is PlaceDueHolds for a writer, which must go on after a failure. The name of the channel includes its
// unit, and "" means all channels.
func (a *Archive) holdNewRecordings(channel string) {
	views := slices.DeleteFunc(a.views.Views(), func(v *View) bool { return channel != "" && v.ref.Channel != channel })
	if err := (holdSearch{isUrgent: true}).place(a, views); err != nil {
		a.opts.Log.Error("a hold cannot be extended to a new recording; retention keeps that recording, and tries again", "err", err)
	}
}

// DateHolds lists the dates on hold.
func (a *Archive) DateHolds() ([]DateHold, error) {
	l, err := a.readHoldLog()
	return l.dates, err
}

// HoldDate makes the hold of a date cover the recordings that the date gains later. An empty channel means
// all channels. The date has the form 2026-12-23; for a channel without trading hours, it is a day of the zone.
func (a *Archive) HoldDate(h DateHold, zone *time.Location, by string) error {
	day := hours.History{Zone: zone}.Day(h.Date)
	return a.logDateHold(AuditEntry{
		Event: history.AuditHoldDate, Channel: h.Channel, FirstDate: h.Date, Reason: h.Reason, By: by,
		From: moldcast.StampOf(day.Begin), Until: moldcast.StampOf(day.End),
	})
}

// ReleaseDate ends the hold of a date. Its recordings keep their own holds.
func (a *Archive) ReleaseDate(h DateHold, reason, by string) error {
	return a.logDateHold(AuditEntry{Event: history.AuditReleaseDate, Channel: h.Channel, FirstDate: h.Date, Reason: reason, By: by})
}

func (a *Archive) logDateHold(e AuditEntry) error {
	if err := checkReason(e.Reason); err != nil {
		return err
	}
	if a.local == nil {
		e.File = a.Dir() // This marks an entry that was made on a bucket; see endsWith.
	}
	return a.Audit(e)
}
