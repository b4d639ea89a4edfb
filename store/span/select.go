package span

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// A Request says which recordings [Select] returns. Only Names and Now must be set.
type Request struct {
	// Names are those that store.Archive.Find accepts, or the following ones. Each of these may also follow "CHANNEL/",
	// which includes the units of that channel (the parts of a feed that have their own sequence numbers).
	//
	//	latest      the recording with the newest message, the latest of each other unit
	//	            of its channel, and the live recordings if it is live too
	//	2026-12-23  each recording with a part of that day or of its trading hours, also a pruned or
	//	            lost part, and those whose times a fault or a loss hides
	//	2026-12     those of each date in a range, which may also be FIRST..LAST; see store.MeansRange
	//	today       those of the date of Now, unless a session has that name
	//	yesterday   those of the last day before today on which a channel has traded, which may be
	//	            long ago. Without hours, an older session that ends before 06:00 counts for the day before.
	//
	// A session with such a name needs its take, as in "latest@1". CHANNEL alone selects its
	// only recording, unless a session has that name.
	Names []string

	// Now decides what "today" means. Each channel has its own days; see hours.History. Without hours, they are those of Now's zone.
	Now time.Time

	// Check says how far the recordings are compared with the audit log. With store.WholeLog, the selection considers all
	// recordings and does not depend on the index, as a verdict or a hold requires. With the other checks, its cost does not
	// grow with the archive.
	Check store.Check

	// WithCopies adds the line copies (raw recordings of a single line) that overlap the selected recordings. Otherwise a
	// line copy is selected only if its own channel is named.
	WithCopies bool

	// WithVoid adds the recordings of a date that usually do not count: those that have only heartbeats, that were deleted or replaced,
	// or that an unknown sender has begun. It includes the line copies of that date.
	WithVoid bool

	// WithEmptyDays accepts a date that has no recording yet.
	WithEmptyDays bool
}

// A Selection is what some names mean in an archive.
type Selection struct {
	Views []*store.View // each recording once, ready to be read
	Days  []Day         // one for each date that a name means; a range has no empty dates after today

	// Dates has the dates that have selected a recording, in order. A recording without an entry is selected whole.
	Dates map[store.Ref][]string

	Calendars store.Calendars

	// Considered has the selected recordings, and the others that were loaded to find them, such as those of the neighbouring days.
	Considered store.Recordings

	// All describes all recordings of the archive, if a name means a time and the check is store.WholeLog.
	All []store.Info

	// LaterTakes has the further takes of each session that was named without a take. Only its first one is selected.
	LaterTakes map[store.Ref][]store.Ref

	// Shadowed has the names that were read as a time, although a session has that name too.
	Shadowed []string
}

// Refs names the selected recordings, in the order of Views.
func (s Selection) Refs() []store.Ref { return store.RefsOf(s.Views) }

// RefsOn names the recordings that a date has selected.
func (s Selection) RefsOn(date string) []store.Ref {
	return slices.DeleteFunc(s.Refs(), func(ref store.Ref) bool { return !slices.Contains(s.Dates[ref], date) })
}

// DaysOf returns the selected days of a recording. One that is selected whole has a single zero Day.
func (s Selection) DaysOf(i store.Info) []hours.Day {
	dates := s.Dates[i.Ref()]
	days := make([]hours.Day, max(1, len(dates)))
	for n, date := range dates {
		days[n] = s.Calendars.Of(i.BaseChannel()).Day(date)
	}
	return days
}

// Instant returns what a typed time means in a selected recording, or on the first of its selected days. Unlike
// [Span.Instant], it reads no message.
func (s Selection) Instant(t Time, i store.Info) time.Time {
	whole := Frame{First: moldcast.TimeOrZero(i.FirstTime), Last: moldcast.TimeOrZero(i.LastTime)}
	now := s.Calendars.Now
	return Span{Day: s.DaysOf(i)[0], now: now}.Instant(t, cmp.Or(whole, Frame{now, now, now}))
}

// MayGrow reports whether a process still records something that the names mean. A day may also gain sessions and channels.
func (s Selection) MayGrow(a *store.Archive) bool {
	isGrowing := func(v *store.View) bool {
		i := v.Info()
		return i.State == store.Live || i.Awaited > 0 // Awaited counts the missing messages that a capture still requests.
	}
	isRunning := slices.ContainsFunc(s.Days, func(d Day) bool { return !d.IsOver })
	if len(s.Days) > 0 && !isRunning { // All named dates are over.
		return false
	}
	return slices.ContainsFunc(s.Views, isGrowing) || isRunning && a.HasCapture()
}

// Select resolves the names that a user types, such as "itch/yesterday", and loads their recordings.
//
// The recordings of a day are in the order of their channels and times. Errors wrap store.ErrNotFound or
// store.ErrAmbiguous. After ErrNotFound, the Selection still has the earlier names, and the day without recordings.
func Select(a *store.Archive, q Request) (Selection, error) {
	calendars, err := a.Calendars(q.Now, q.Check)
	if err != nil && slices.ContainsFunc(q.Names, store.MeansTime) { // Other names need no calendars.
		return Selection{}, err
	}
	s := &selector{Request: q, archive: a, calendars: calendars, selected: map[store.Ref]bool{}}
	s.result = Selection{Dates: map[store.Ref][]string{}, LaterTakes: map[store.Ref][]store.Ref{}, Calendars: calendars}
	for _, name := range q.Names {
		resolve := s.byName
		if store.MeansTime(name) {
			resolve = s.byTime
		}
		if err := resolve(name); err != nil {
			_ = s.loadSelected() // The first error counts.
			return s.result, err
		}
	}
	err = s.loadSelected()
	return s.result, err
}

// A selector has the state of one call of Select. It resolves one name after the other: byName handles the names of
// recordings and channels (select_name.go), and byTime handles "latest" and the dates (select_time.go). Both only collect
// refs, so that a recording which several names mean is selected once.
type selector struct {
	Request
	archive   *store.Archive
	calendars store.Calendars

	result   Selection
	refs     []store.Ref        // the selected recordings in order; they are loaded at the end
	selected map[store.Ref]bool // the elements of refs

	// These describe the last name that meant a time. loadNearDay needs them.
	times  map[store.Ref]store.Times // of the recordings that the name could mean
	period store.Times               // of its days
}

// loadSelected sets the Views of the result.
func (s *selector) loadSelected() error {
	// If All is set, a selection by time has already loaded its recordings with the check WholeLog. That check is too
	// expensive to repeat.
	isChecked := func(ref store.Ref) bool { return s.result.All != nil && s.result.Considered.View(ref) != nil }
	if unchecked := slices.DeleteFunc(slices.Clone(s.refs), isChecked); len(unchecked) > 0 {
		if _, err := s.load(store.Query{Refs: unchecked, Check: s.Check}); err != nil {
			return err
		}
	}
	for _, ref := range s.refs {
		s.result.Views = append(s.result.Views, s.result.Considered.View(ref))
	}
	return nil
}

// load runs a query, and adds its result to Selection.Considered.
func (s *selector) load(q store.Query) (store.Recordings, error) {
	found, err := s.archive.Load(q)
	s.result.Considered.Add(found.Views...)
	return found, err
}

// add selects a whole recording.
func (s *selector) add(ref store.Ref) {
	delete(s.result.Dates, ref)
	if !s.selected[ref] {
		s.selected[ref] = true
		s.refs = append(s.refs, ref)
	}
}

// addDate selects a date of a recording, unless all of it is selected.
func (s *selector) addDate(ref store.Ref, date string) {
	dates := s.result.Dates[ref]
	if isSelectedWhole := dates == nil && s.selected[ref]; isSelectedWhole {
		return
	}
	s.add(ref)
	s.result.Dates[ref] = slices.Compact(slices.Sorted(slices.Values(append(dates, date))))
}
