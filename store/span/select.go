package span

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// A Request says which recordings [Select] returns. Apart from Names and Now, the zero value of each field is the usual one.
type Request struct {
	// Names are those that store.Archive.Find accepts, or the following ones. Each of
	// these may also follow "CHANNEL/", which includes the units of that channel.
	//
	//	latest      the recording with the newest message, the latest of each other unit
	//	            of its channel, and the live recordings if it is live too
	//	2026-12-23  each recording with a part of that day or of its trading hours, also a pruned or
	//	            lost part, and those whose times a fault or a loss hides
	//	today       those of the date of Now, unless a session has that name
	//	yesterday   those of the last day before today on which a channel has traded
	//
	// A session with such a name needs its take, as in "latest@1". CHANNEL alone selects its
	// only recording, unless a session has that name.
	Names []string

	// Now decides what "today" means. Each channel has its own days; see hours.History. Without hours, they are those of Now's zone.
	Now time.Time

	// Check is that of store.Query. With store.WholeLog, the selection does not depend on the index either,
	// as a verdict or a hold requires. With the other checks, its cost does not grow with the archive.
	Check store.Check

	// WithCopies adds the line copies of the same time. Otherwise a line copy is selected only if its own channel is named.
	WithCopies bool

	// WithVoid adds the recordings of a date that have only heartbeats, that were deleted or replaced,
	// or that an unknown sender has begun. It includes the line copies of that date.
	WithVoid bool

	// WithEmptyDays accepts a date that has no recording yet.
	WithEmptyDays bool
}

// A Selection is what some names mean in an archive.
type Selection struct {
	Views []*store.View // each recording once, ready to be read
	Days  []Day         // one for each name that is a date or "yesterday"

	// Dates has the dates that have selected a recording, in order. A recording without an entry is selected whole.
	Dates map[store.Ref][]string

	Calendars store.Calendars

	// Considered has the selected recordings, and the others that were loaded to find them, such as those of the neighbouring days.
	Considered store.Recordings

	// All describes all recordings of the archive, if a name means a time and the check is store.WholeLog.
	All []store.Info

	// Shadowed has the names that mean a time, although a session has that name too.
	Shadowed []string
}

// Refs names the selected recordings, in the order of Views.
func (s Selection) Refs() []store.Ref { return store.RefsOf(s.Views) }

// DaysOf returns the selected days of a recording. One that is selected whole has a single zero Day.
func (s Selection) DaysOf(i store.Info) []hours.Day {
	dates := s.Dates[i.Ref()]
	days := make([]hours.Day, max(1, len(dates)))
	for n, date := range dates {
		days[n] = s.Calendars.Of(i.BaseChannel()).Day(date)
	}
	return days
}

// MayGrow reports whether a process still records something that the names mean. A day may also gain sessions and channels.
func (s Selection) MayGrow(a *store.Archive) bool {
	isGrowing := func(v *store.View) bool {
		i := v.Info()
		return i.State == store.Live || i.Awaited > 0
	}
	isRunning := slices.ContainsFunc(s.Days, func(d Day) bool { return !d.IsOver })
	if len(s.Days) > 0 && !isRunning {
		return false
	}
	return slices.ContainsFunc(s.Views, isGrowing) || isRunning && a.HasCapture()
}

// A Day is the day that a name has selected.
type Day struct {
	Date    string // YYYY-MM-DD
	Channel string // empty for all channels

	IsChannelUnknown bool // the named channel has neither hours nor a recording on any date
	HasRecordings    bool
	IsOver           bool // in all channels

	period  store.Times // in any channel
	infos   []dated
	archive *store.Archive
}

// MayLack reports whether the awaited segments may belong to the day.
func (day Day) MayLack(a store.Awaited) bool {
	return a.Ref.MayBeIn(day.Channel) && max(a.Times.From, day.period.From) <= min(a.Times.To, day.period.To)
}

// Select resolves the names that a user types, such as "itch/yesterday", and loads their recordings.
//
// The recordings of a day are in the order of their channels and times. Errors wrap store.ErrNotFound or
// store.ErrAmbiguous. After ErrNotFound, Selection.Days still has the day without recordings.
func Select(a *store.Archive, q Request) (Selection, error) {
	calendars, err := a.Calendars(q.Now, q.Check)
	if err != nil && slices.ContainsFunc(q.Names, store.MeansTime) {
		return Selection{}, err
	}
	s := &selector{Request: q, archive: a, calendars: calendars, selected: map[store.Ref]bool{}}
	s.result = Selection{Dates: map[store.Ref][]string{}, Calendars: calendars}
	for _, name := range q.Names {
		resolve := s.byName
		if store.MeansTime(name) {
			resolve = s.byTime
		}
		if err := resolve(name); err != nil {
			return s.result, err
		}
	}
	err = s.loadSelected()
	return s.result, err
}

// loadSelected sets the Views of the result.
func (s *selector) loadSelected() error {
	// The selection by time has applied the check WholeLog already, and verify would pay for a second one.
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

// around describes at least the recordings of a channel that may have a part in a period, or may have lost one.
func (s *selector) around(channel string, from, to moldcast.Stamp) ([]store.Info, error) {
	found, err := s.load(store.Query{Channel: channel, From: from, To: to, WithNeighbours: true, Check: store.OwnLines})
	return found.Infos(), err
}

// A selector is one call of Select.
type selector struct {
	Request
	archive   *store.Archive
	calendars store.Calendars

	result   Selection
	refs     []store.Ref        // the selected recordings in order; they are loaded at the end
	selected map[store.Ref]bool // the elements of refs

	// These describe the last name that meant a time.
	times  map[store.Ref]store.Times // of the recordings that the name could mean
	period store.Times               // of its day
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
	if dates == nil && s.selected[ref] {
		return
	}
	s.add(ref)
	s.result.Dates[ref] = slices.Compact(slices.Sorted(slices.Values(append(dates, date))))
}

func (s *selector) byName(name string) error {
	ref, err := s.archive.Find(name)
	if errors.Is(err, store.ErrNotFound) {
		return s.byChannel(strings.TrimSuffix(name, "/"), err)
	}
	if err != nil {
		return err
	}
	s.add(ref)
	if strings.Contains(name, "@") {
		return nil
	}
	return s.checkFirstTake(name, ref)
}

// checkFirstTake refuses a name without a take if the first of several takes is deleted, or if
// an unknown sender has begun it. The user probably means another one.
func (s *selector) checkFirstTake(name string, ref store.Ref) error {
	v, err := s.archive.LoadOne(ref, store.FilesOnly)
	if err != nil {
		return nil // The caller reports a recording that cannot be read.
	}
	problem := "is deleted"
	if x := v.Activity(); x.Sender.IsValid() {
		problem = fmt.Sprintf("is from %v, which was no known sender", x.Sender)
	} else if !x.Deleted {
		return nil
	}
	takes, err := s.archive.Takes(ref.Channel, ref.Session)
	if err != nil || len(takes) < 2 {
		return err
	}
	return fmt.Errorf("%w: the first take of %s %s; write %[2]s@1 for it, or name another take, such as %[4]v",
		store.ErrAmbiguous, name, problem, takes[len(takes)-1])
}

// byChannel selects the recording of a channel that has just one. It returns notFound if it has none.
func (s *selector) byChannel(channel string, notFound error) error {
	found, err := s.load(store.Query{Channel: channel, Check: store.OwnLines})
	if err != nil {
		return err
	}
	var refs []store.Ref
	for _, info := range found.Infos() {
		if info.In(channel) && !isAside(info, channel) {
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

// isAside reports whether a recording is void, or a line copy whose channel is not named.
func isAside(i store.Info, channel string) bool {
	return i.IsVoid() || i.LineCopy && i.Channel != channel
}

func (s *selector) byTime(name string) error {
	_, findErr := s.archive.Find(name) // The next step reports any other error.
	isShadowed := findErr == nil || errors.Is(findErr, store.ErrAmbiguous)
	channel, word := store.SplitName(name)
	if word == "today" {
		if isShadowed { // The format gives such a session a name without a take.
			return s.byName(name)
		}
		word = s.calendars.Today()
	}
	infos, err := s.ofChannel(channel, word)
	if err != nil {
		return err
	}
	var selected []dated
	if word == "latest" {
		selected = s.addCopies(latestOf(mainOf(infos, channel)), s.withoutVoid(infos))
		for _, info := range selected {
			s.add(info.Ref())
		}
	} else {
		selected = s.addDay(Day{Date: word, Channel: channel, infos: infos, archive: s.archive})
	}
	if err := s.loadNeeded(); err != nil {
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
	case s.WithEmptyDays && word != "latest" && s.lastDate() != "":
		return nil
	case word == "yesterday" && len(s.calendars.Stored) == 0:
		return fmt.Errorf("%w, and none began before today", s.archive.NotFound(name))
	case word == "yesterday":
		name += ", which is " + s.lastDate()
	}
	return s.archive.NotFound(name)
}

// lastDate returns the date that addDay has just selected. It is empty if no day is known for "yesterday".
func (s *selector) lastDate() string { return s.result.Days[len(s.result.Days)-1].Date }

// loadNeeded loads the recordings that were selected by their cached infos, and those near their day.
func (s *selector) loadNeeded() error {
	if s.Check != store.WholeLog {
		return nil
	}
	near := store.Near(s.times, s.period)
	maps.Copy(near, s.selected)
	_, err := s.load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return near[x.Ref()] }})
	return err
}

// A dated is a recording with its first and its last day. Both are empty if it has no times.
type dated struct {
	store.Info
	first, last string
	history     hours.History // of its channel
}

func (d dated) hasTimes() bool { return d.first != "" }

// reaches reports whether the recording has a part in the days from first to last.
func (d dated) reaches(first, last string) bool {
	return d.hasTimes() && d.first <= last && first <= d.last
}

// only returns a new list with the recordings that keep accepts.
func only(infos []dated, keep func(dated) bool) []dated {
	return slices.DeleteFunc(slices.Clone(infos), func(d dated) bool { return !keep(d) })
}

// ofChannel returns at least the recordings of a channel that decide what a word means.
func (s *selector) ofChannel(channel, word string) ([]dated, error) {
	var all []store.Info
	var err error
	switch {
	case s.Check == store.WholeLog:
		var found store.Recordings
		found, err = s.load(store.Query{NeedsView: store.NeedsNoView})
		all = found.Infos()
		s.result.All = all
	case word == "latest":
		all, err = s.around(channel, store.Forever, store.Forever)
	case word == "yesterday":
		all, err = s.aroundYesterday(channel)
	default:
		begin, end := s.boundsOf(word)
		all, err = s.around(channel, begin, end)
	}
	return s.dated(all, channel, word), err
}

// aroundYesterday describes the recordings from the last trading day on.
func (s *selector) aroundYesterday(channel string) ([]store.Info, error) {
	yesterday := s.yesterday()
	begin, end := s.boundsOf(yesterday)
	newest, err := s.around(channel, begin, end)
	if err != nil {
		return nil, err
	}
	date := s.lastTradingDay(channel, mainOf(s.dated(newest, channel, "yesterday"), channel))
	begin, _ = s.boundsOf(cmp.Or(date, yesterday))
	return s.around(channel, begin, end)
}

func (s *selector) yesterday() string { return hours.AddDays(s.calendars.Today(), -1) }

// boundsOf returns the first and the last moment of a date in any channel.
func (s *selector) boundsOf(date string) (begin, end moldcast.Stamp) {
	const unlisted = ""
	epoch := time.Unix(0, 0)
	begin = store.Forever
	for _, channel := range append(s.calendars.Channels(""), unlisted) {
		day := s.calendars.Of(channel).Day(date)
		begin = min(begin, moldcast.Stamp(day.Begin.Sub(epoch)))
		end = max(end, moldcast.Stamp(day.End.Add(-1).Sub(epoch)))
	}
	return begin, end
}

// dated returns the recordings of a channel, or all for "". Their FirstTime and LastTime
// are those that count for the word.
func (s *selector) dated(all []store.Info, channel, word string) []dated {
	infos := make([]dated, len(all))
	s.times = map[store.Ref]store.Times{}
	for i, info := range all {
		d := dated{Info: info, history: s.calendars.Of(info.BaseChannel())}
		if word != "latest" {
			d.FirstTime, d.LastTime = d.Earliest, d.Latest
		}
		if d.FirstTime != nil {
			d.first = d.history.DayAt(*d.FirstTime).Date
			d.last = max(d.first, d.history.DayAt(*d.LastTime).Date)
		}
		if d.FirstTime != nil && !d.IsVoid() { // A void recording must not displace a neighbour.
			s.times[d.Ref()] = store.Times{From: moldcast.StampOf(*d.FirstTime), To: moldcast.StampOf(*d.LastTime)}
		}
		infos[i] = d
	}
	return only(infos, func(d dated) bool { return channel == "" || d.In(channel) })
}

// mainOf returns the recordings that decide what "latest" and "yesterday" mean. Unit 2 precedes unit 10.
func mainOf(infos []dated, channel string) []dated {
	main := only(infos, func(d dated) bool { return d.hasTimes() && !isAside(d.Info, channel) })
	// The heartbeats of a night must not hide the recording of the day before.
	if busy := slices.DeleteFunc(slices.Clone(main), dated.IsIdle); len(busy) > 0 {
		main = busy
	}
	slices.SortStableFunc(main, func(a, b dated) int {
		byTime := a.FirstTime.Compare(*b.FirstTime)
		return cmp.Or(cmp.Compare(a.BaseChannel(), b.BaseChannel()), cmp.Compare(a.Unit, b.Unit), byTime)
	})
	return main
}

// latestOf returns what "latest" means. Among units and live channels, the newest one alone
// would be a matter of chance.
func latestOf(infos []dated) []dated {
	newestOf := func(infos []dated) dated {
		return slices.MaxFunc(infos, func(a, b dated) int { return a.LastTime.Compare(*b.LastTime) })
	}
	if len(infos) == 0 {
		return nil
	}
	newest := newestOf(infos)
	return only(infos, func(d dated) bool {
		if d.State == store.Live && newest.State == store.Live && d.Channel != newest.Channel {
			return true
		}
		isOfUnit := func(o dated) bool { return o.Channel == d.Channel }
		return d.BaseChannel() == newest.BaseChannel() && d.Ref() == newestOf(only(infos, isOfUnit)).Ref()
	})
}

// addCopies adds the line copies that were recorded beside the selected recordings, if the request has WithCopies.
func (s *selector) addCopies(selected, infos []dated) []dated {
	if !s.WithCopies {
		return selected
	}
	copies := only(infos, func(d dated) bool { return d.LineCopy && d.hasTimes() })
	return append(selected, only(copies, func(c dated) bool { return slices.ContainsFunc(selected, c.isCopyOf) })...)
}

func (d dated) isCopyOf(o dated) bool {
	overlaps := !d.FirstTime.After(*o.LastTime) && !o.FirstTime.After(*d.LastTime)
	return overlaps && !o.LineCopy && o.In(d.BaseChannel())
}

// addDay replaces "yesterday" by its date. It selects and returns the recordings of the day.
func (s *selector) addDay(day Day) []dated {
	main := mainOf(day.infos, day.Channel)
	lossUntil := day.Date
	if day.Date == "yesterday" {
		lossUntil = s.yesterday() // The true one may have lost all its messages.
		day.Date = s.lastTradingDay(day.Channel, main)
	}
	infos := s.withoutVoid(day.infos)
	var selected []dated
	if s.WithVoid {
		selected = reaching(infos, day.Date)
	} else {
		selected = s.addCopies(reaching(main, day.Date), infos)
	}
	selected = addLosses(selected, infos, day.Date, lossUntil)
	s.period.From, s.period.To = s.boundsOf(day.Date)
	day.period = s.period
	day.IsOver = s.calendars.Now.After(s.period.To.Time())
	day.IsChannelUnknown = day.Channel != "" && len(day.infos) == 0 && len(s.calendars.Channels(day.Channel)) == 0
	day.HasRecordings = len(selected) > 0
	s.result.Days = append(s.result.Days, day)
	for _, d := range selected {
		s.addDate(d.Ref(), day.Date)
	}
	return selected
}

// withoutVoid leaves out the void recordings, unless the request has WithVoid.
func (s *selector) withoutVoid(infos []dated) []dated {
	return only(infos, func(d dated) bool { return s.WithVoid || !d.IsVoid() })
}

// reaching returns the recordings that have a part of a day, or of its trading hours. New hours may begin before their first day.
func reaching(infos []dated, date string) []dated {
	return only(infos, func(d dated) bool {
		from, to, _ := d.history.On(date).Period(date) // Without hours, nothing matches.
		return d.reaches(date, date) || d.Overlaps(from, to)
	})
}

// lastTradingDay returns the date that "yesterday" means, or "". A channel without hours has traded when it has sent messages.
func (s *selector) lastTradingDay(channel string, main []dated) (date string) {
	const evening = 6 * time.Hour // In another zone, the end of a Friday must not count as a Saturday.
	today, yesterday := s.calendars.Today(), s.yesterday()
	for _, name := range s.calendars.Channels(channel) {
		date = max(date, s.calendars.Of(name).TradingDayBefore(today))
	}
	for _, d := range main {
		switch {
		case d.history.On(yesterday).IsSet():
			date = max(date, d.history.TradingDayBefore(today))
		case d.reaches(yesterday, yesterday):
			date = yesterday
		case d.last < yesterday:
			date = max(date, d.first, d.history.DayAt(d.LastTime.Add(-evening)).Date)
		}
	}
	return date
}

// addLosses adds the recordings that may have lost a part of some days, although no message shows that.
func addLosses(selected, infos []dated, first, last string) []dated {
	selected = append(selected, only(infos, func(d dated) bool {
		hasLoss := !d.Verdict.Sound() || len(d.Doubts) > 0 // An accepted one counts too.
		return hasLoss && d.IsIdle() && d.reaches(first, last)
	})...)
	if len(selected) == 0 {
		return nil // A recording without times does not make a day.
	}
	return append(selected, only(infos, func(d dated) bool { return !d.hasTimes() && !d.Verdict.Sound() })...)
}
