package store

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
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A Scope says what a command needs besides the recordings that a name means. Each scope includes those before it.
//
// A day always means every recording with a part of it or of its trading hours, also a pruned or lost part, and
// those whose times a fault or a loss hides.
type Scope int

const (
	// Indexed finds the recordings with the index, so its cost does not grow with the archive.
	Indexed Scope = iota

	// WholeDay compares all recordings with the audit log, because a verdict or a hold must not depend on the index; see Survey.
	WholeDay

	// WithCopies adds the line copies of the same time, also for "latest".
	WithCopies

	// Everything adds the recordings with only heartbeats, the deleted ones, and those of strangers.
	Everything

	// WithEmptyDays also accepts a date that has no recording yet.
	WithEmptyDays
)

// A Selection is what some names mean in an archive.
type Selection struct {
	Refs []Ref // each one once
	Days []Day // one for each name that is a date or "yesterday"

	// Dates has the dates that have selected a recording, in order. One without an entry is selected whole.
	// Package span finds the messages of these dates.
	Dates map[Ref][]string

	Calendars Calendars
	All       []Info // all recordings, if a name means a time and the scope is not Indexed

	// Shadowed has the names that mean a time, although a session has that name too.
	Shadowed []string
}

// DaysOf returns the selected days of a recording. One that is selected whole has a single zero Day.
func (s Selection) DaysOf(i Info) []hours.Day {
	dates := s.Dates[i.Ref()]
	days := make([]hours.Day, max(1, len(dates)))
	for n, date := range dates {
		days[n] = s.Calendars.Of(i.BaseChannel()).Day(date)
	}
	return days
}

// MayGrow reports whether a process still records something that the names mean. A day may also gain sessions and channels.
func (s Selection) MayGrow(a *Archive) bool {
	isGrowing := func(ref Ref) bool {
		v := a.Loaded(ref)
		_ = v.Refresh() // The reading reports the error.
		i := v.Info()
		return i.State == Live || i.Awaited > 0
	}
	isRunning := slices.ContainsFunc(s.Days, func(d Day) bool { return !d.IsOver })
	if len(s.Days) > 0 && !isRunning {
		return false
	}
	return slices.ContainsFunc(s.Refs, isGrowing) || isRunning && a.HasCapture()
}

// HasCapture reports whether a process has called Archive.LockChannel.
func (a *Archive) HasCapture() bool {
	d, err := a.Disk()
	if err != nil {
		return false
	}
	channels, _ := d.List(disk.RecordingsDir) // The selection has reported the error.
	return slices.ContainsFunc(channels, func(channel string) bool { return a.IsCaptured(channel) })
}

// IsCaptured reports whether a process has called Archive.LockChannel for a channel. The archive must be a directory.
func (a *Archive) IsCaptured(channel string) bool {
	return a.local.disk.Claimed(disk.RecordingsDir + "/" + channel)
}

// A Day is the day that a name has selected.
type Day struct {
	Date    string // YYYY-MM-DD
	Channel string // empty for all channels

	HasRecordings bool
	IsOver        bool // in all channels

	period  Times // in any channel
	infos   []dated
	archive *Archive
}

// MayLack reports whether the awaited segments may belong to the day.
func (day Day) MayLack(a Awaited) bool {
	return a.Ref.MayBeIn(day.Channel) && max(a.Times.From, day.period.From) <= min(a.Times.To, day.period.To)
}

// Select resolves the names that Archive.Find accepts, and the following ones. Each of
// them may also follow "CHANNEL/", which includes the units of that channel.
//
//	latest      the recording with the newest message, the latest of each other unit
//	            of its channel, and the live recordings if it is live too
//	2026-12-23  the recordings of that day; see Scope
//	today       those of the date of now, unless a session has that name
//	yesterday   those of the last day before today on which a channel has traded
//
// A session with such a name needs its take, as in "latest@1". CHANNEL alone selects its
// only recording, unless a session has that name. Below the scope WithCopies, a line copy
// is selected only if its own channel is named.
//
// Each channel has its own days; see hours.History. Without hours, they are those of the zone of now.
// The recordings of a day are in the order of their channels and times. Errors wrap ErrNotFound or ErrAmbiguous.
// After ErrNotFound, Selection.Days still has a day without recordings.
func Select(a *Archive, now time.Time, scope Scope, names ...string) (Selection, error) {
	calendars, err := a.Calendars(now, scope)
	if err != nil && slices.ContainsFunc(names, MeansTime) {
		return Selection{}, err
	}
	s := &selector{archive: a, scope: scope, calendars: calendars, result: Selection{Dates: map[Ref][]string{}, Calendars: calendars}}
	s.selected = map[Ref]bool{}
	for _, name := range names {
		resolve := s.byName
		if MeansTime(name) {
			resolve = s.byTime
		}
		if err := resolve(name); err != nil {
			return s.result, err
		}
	}
	return s.result, nil
}

// MeansTime reports whether a name selects recordings by their time, as "itch/latest" does.
func MeansTime(name string) bool {
	_, word := SplitName(name)
	return word == "latest" || MeansDate(name)
}

// MeansDate reports whether a name selects a date, as "itch/yesterday" does.
func MeansDate(name string) bool {
	_, word := SplitName(name)
	return word == "yesterday" || word == "today" || DateIn(name) != ""
}

// DateIn returns the date in a name such as "itch/2026-12-23", or "".
func DateIn(name string) string {
	_, word := SplitName(name)
	if _, err := time.Parse(time.DateOnly, word); err != nil {
		return ""
	}
	return word
}

// SplitName returns the channel of a name, or "", and the rest.
func SplitName(name string) (channel, word string) {
	if i := strings.IndexByte(name, '/'); i > 0 {
		return name[:i], name[i+1:]
	}
	return "", name
}

// A selector is one call of Select.
type selector struct {
	archive  *Archive
	scope    Scope
	result   Selection
	selected map[Ref]bool // the elements of result.Refs

	calendars Calendars
	times     map[Ref]Times // of the recordings that the last name could mean
	period    Times         // of the last day
}

// add selects a whole recording.
func (s *selector) add(ref Ref) {
	delete(s.result.Dates, ref)
	if !s.selected[ref] {
		s.selected[ref] = true
		s.result.Refs = append(s.result.Refs, ref)
	}
}

// addDate selects a date of a recording, unless all of it is selected.
func (s *selector) addDate(ref Ref, date string) {
	dates := s.result.Dates[ref]
	if dates == nil && s.selected[ref] {
		return
	}
	s.add(ref)
	s.result.Dates[ref] = slices.Compact(slices.Sorted(slices.Values(append(dates, date))))
}

func (s *selector) byName(name string) error {
	ref, err := s.archive.Find(name)
	if errors.Is(err, ErrNotFound) {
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
func (s *selector) checkFirstTake(name string, ref Ref) error {
	v, err := s.archive.View(ref)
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
		ErrAmbiguous, name, problem, takes[len(takes)-1])
}

// byChannel selects the recording of a channel that has just one. It returns notFound if it has none.
func (s *selector) byChannel(channel string, notFound error) error {
	infos, err := s.archive.During(channel, 0, Forever)
	if err != nil {
		return err
	}
	var refs []Ref
	for _, info := range infos {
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
	return Ambiguous(channel, refs)
}

// isAside reports whether a recording is void, or a line copy whose channel is not named.
func isAside(i Info, channel string) bool { return i.IsVoid() || i.LineCopy && i.Channel != channel }

func (s *selector) byTime(name string) error {
	shadowed, _ := s.archive.matching(name) // The next step reports an error.
	channel, word := SplitName(name)
	if word == "today" {
		if len(shadowed) > 0 { // The format gives such a session a name without a take.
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
		selected = s.addCopies(latestOf(mainOf(infos, channel)), s.inScope(infos))
		for _, info := range selected {
			s.add(info.Ref())
		}
	} else {
		selected = s.addDay(Day{Date: word, Channel: channel, infos: infos, archive: s.archive})
	}
	if err := s.loadNeeded(); err != nil {
		return err
	}
	if len(shadowed) > 0 {
		s.result.Shadowed = append(s.result.Shadowed, name)
	}
	switch {
	case len(selected) > 0:
		return nil
	case len(shadowed) > 0:
		return fmt.Errorf("%w: %s means a time; for the session of that name, write %[2]s@1", ErrNotFound, name)
	case s.scope == WithEmptyDays && word != "latest" && s.lastDate() != "":
		return nil
	case word == "yesterday" && len(s.calendars.Stored) == 0:
		return fmt.Errorf("%w, and none began before today", s.archive.notFound(name))
	case word == "yesterday":
		name += ", which is " + s.lastDate()
	}
	return s.archive.notFound(name)
}

// lastDate returns the date that addDay has just selected. It is empty if no day is known for "yesterday".
func (s *selector) lastDate() string { return s.result.Days[len(s.result.Days)-1].Date }

// loadNeeded loads the recordings that were selected by their outlines, and those near their day.
func (s *selector) loadNeeded() error {
	if s.scope == Indexed {
		return nil
	}
	near := Near(s.times, s.period)
	maps.Copy(near, s.selected)
	_, err := Survey(s.archive, func(x *CachedInfo) bool { return near[x.Ref()] })
	return err
}

// A dated is a recording with its first and its last day. Both are empty if it has no times.
type dated struct {
	Info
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
	var all []Info
	var err error
	switch {
	case s.scope > Indexed:
		var o Overview
		o, err = Survey(s.archive, NoOutline)
		all = o.Infos()
		s.result.All = all
	case word == "latest":
		all, err = s.archive.newest(channel, Forever)
	case word == "yesterday":
		all, err = s.aroundYesterday(channel)
	default:
		begin, end := s.boundsOf(word)
		all, err = Around(s.archive, channel, begin, end)
	}
	return s.dated(all, channel, word), err
}

// aroundYesterday describes the recordings from the last trading day on.
func (s *selector) aroundYesterday(channel string) ([]Info, error) {
	yesterday := s.yesterday()
	begin, end := s.boundsOf(yesterday)
	newest, err := Around(s.archive, channel, begin, end)
	if err != nil {
		return nil, err
	}
	date := s.lastTradingDay(channel, mainOf(s.dated(newest, channel, "yesterday"), channel))
	begin, _ = s.boundsOf(cmp.Or(date, yesterday))
	return Around(s.archive, channel, begin, end)
}

func (s *selector) yesterday() string { return hours.AddDays(s.calendars.Today(), -1) }

// boundsOf returns the first and the last moment of a date in any channel.
func (s *selector) boundsOf(date string) (begin, end moldcast.Stamp) {
	const unlisted = ""
	epoch := time.Unix(0, 0)
	begin = Forever
	for _, channel := range append(s.calendars.Channels(""), unlisted) {
		day := s.calendars.Of(channel).Day(date)
		begin = min(begin, moldcast.Stamp(day.Begin.Sub(epoch)))
		end = max(end, moldcast.Stamp(day.End.Add(-1).Sub(epoch)))
	}
	return begin, end
}

// dated returns the recordings of a channel, or all for "". Their FirstTime and LastTime
// are those that count for the word.
func (s *selector) dated(all []Info, channel, word string) []dated {
	infos := make([]dated, len(all))
	s.times = map[Ref]Times{}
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
			s.times[d.Ref()] = Times{From: moldcast.StampOf(*d.FirstTime), To: moldcast.StampOf(*d.LastTime)}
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
		if d.State == Live && newest.State == Live && d.Channel != newest.Channel {
			return true
		}
		isOfUnit := func(o dated) bool { return o.Channel == d.Channel }
		return d.BaseChannel() == newest.BaseChannel() && d.Ref() == newestOf(only(infos, isOfUnit)).Ref()
	})
}

// addCopies adds the line copies that were recorded beside the selected recordings, if the scope has them.
func (s *selector) addCopies(selected, infos []dated) []dated {
	if s.scope < WithCopies {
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
	infos := s.inScope(day.infos)
	var selected []dated
	if s.scope >= Everything {
		selected = reaching(infos, day.Date)
	} else {
		selected = s.addCopies(reaching(main, day.Date), infos)
	}
	selected = addLosses(selected, infos, day.Date, lossUntil)
	s.period.From, s.period.To = s.boundsOf(day.Date)
	day.period = s.period
	day.IsOver = s.calendars.Now.After(s.period.To.Time())
	day.HasRecordings = len(selected) > 0
	s.result.Days = append(s.result.Days, day)
	for _, d := range selected {
		s.addDate(d.Ref(), day.Date)
	}
	return selected
}

// inScope leaves out the void recordings, unless the scope has them.
func (s *selector) inScope(infos []dated) []dated {
	return only(infos, func(d dated) bool { return s.scope >= Everything || !d.IsVoid() })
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

// An Absence is what a day may lack, although none of its recordings shows a loss.
// An archive cannot tell a holiday from a capture that was down, and not each hole has a time.
type Absence struct {
	Date      string
	Channels  []string // have an earlier recording, but none on the day
	Losses    []Ref    // are the last of their channel before the day, and end with a hole
	Strangers []string // the recordings of strangers on the day
	Deleted   []string // the recordings of the day that a user has deleted
	Redundant []string // see moldcast.Provenance
}

// Absence describes a day of the scope WholeDay or a wider one.
func (day Day) Absence() Absence {
	absent := Absence{Date: day.Date}
	hasDay := map[string]bool{}
	before := map[string]dated{}
	for _, d := range only(day.infos, dated.hasTimes) {
		other, hasOther := before[d.Channel]
		switch {
		case d.Deleted && d.reaches(day.Date, day.Date):
			absent.Deleted = append(absent.Deleted, d.Ref().String())
		case d.Redundant && d.reaches(day.Date, day.Date):
			absent.Redundant = append(absent.Redundant, d.Ref().String())
		case d.UnknownSender && d.reaches(day.Date, day.Date):
			absent.Strangers = append(absent.Strangers, d.Ref().String())
		case isAside(d.Info, "") || d.first > day.Date:
		case d.last >= day.Date && !day.isSkippedBy(d):
			hasDay[d.Channel] = true
		case !hasOther || d.LastTime.After(*other.LastTime):
			before[d.Channel] = d
		}
	}
	for _, channel := range slices.Sorted(maps.Keys(before)) {
		if !hasDay[channel] {
			absent.Channels = append(absent.Channels, channel)
		}
		last := before[channel]
		v := day.archive.Loaded(last.Ref())
		_ = v.Refresh() // The selection has already reported an unreadable recording.
		holes := v.Holes()
		if len(holes) > 0 && holes[len(holes)-1].Range.Next > last.HeadSeq {
			absent.Losses = append(absent.Losses, last.Ref())
		}
	}
	return absent
}

// isSkippedBy reports whether a recording is known to have messages only before and after the day.
// One wrong arrival time would otherwise let it stand for all days up to that time.
func (day Day) isSkippedBy(d dated) bool {
	if d.first == day.Date || d.last == day.Date || d.PrunedMessages > 0 {
		return false
	}
	v := day.archive.Loaded(d.Ref())
	seqs, err := SeqsOfDay(v, d.history.Day(day.Date))
	return err == nil && moldcast.CountIn(v.Coverage(), seqs) == 0
}
