package store

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/index"
)

// A Query says which recordings [Archive.Load] returns, and how far it checks them. The zero Query selects all
// recordings and checks most. Set either Refs, or Channel and the period, or OnlyUnsealed, or NeedsView.
type Query struct {
	// Refs selects recordings by name. An empty list selects all.
	Refs []Ref

	// Channel selects the recordings of one channel, with its units (such as "cboe.3") and the copies of its lines.
	Channel string

	// From and To select the recordings that have any part in this period, including both ends. A side of 0 is
	// open. Use moldcast.StampOf to convert a time.Time. A recording is selected whole, so it may also have
	// messages of other times, as a session of a week does. A live recording has no end yet.
	From, To moldcast.Stamp

	// WithNeighbours adds the recordings of the channel that may have lost a part of the period, although none of
	// their packets lies in it: those within a day of it, the last one before it, the newest one, and those
	// without times. The result may then have further recordings of the channel.
	WithNeighbours bool

	// OnlyUnsealed selects the recordings that have a part in a journal. It implies the check OwnLines.
	OnlyUnsealed bool

	// NeedsView is for a job that concerns all recordings but has work in only a few, such as retention.
	// Of a directory with more than 200 recordings, Load then reads only those for which NeedsView returns true,
	// and those with a writer, a fault or a hold. The others are in Recordings.Cached. After the first such
	// query of a process, the I/O does not depend on their number. NeedsView must not call the Archive.
	NeedsView func(*CachedInfo) bool

	// Check is the least that Load checks. For a channel or a period, FilesOnly has the effect and the cost of OwnLines.
	Check Check
}

// NeedsNoView is the Query.NeedsView of a job for which the Info of each recording is enough.
func NeedsNoView(*CachedInfo) bool { return false }

func (q Query) hasChannelOrPeriod() bool {
	return q.Channel != "" || q.From != 0 || q.To != 0 || q.WithNeighbours
}

func (q Query) period() Times { return Times{From: q.From, To: cmp.Or(q.To, Forever)} }

// selects applies the channel and the period.
func (q Query) selects(i Info) bool {
	if q.WithNeighbours {
		return i.Ref().MayBeIn(q.Channel) // The unit of a deleted recording is unknown, so its name must do.
	}
	if q.Channel != "" && !i.In(q.Channel) {
		return false
	}
	var times Times
	for _, t := range []*time.Time{i.FirstTime, i.LastTime, i.Earliest, i.Latest} {
		if t != nil {
			times.Add(moldcast.StampOf(*t))
		}
	}
	faultHidesTimes := times.To == 0 && !i.Verdict.Sound()
	if i.State == Live || faultHidesTimes {
		times.To = Forever // Its end is unknown, so it may reach into any later period.
	}
	return times.From <= q.period().To && q.From <= times.To
}

// maySelect is selects for a recording that is not loaded, of which the audit log has the times t.
func (q Query) maySelect(r Ref, t Times) bool {
	isInPeriod := t.From <= q.period().To && q.From <= t.To
	return r.MayBeIn(q.Channel) && (isInPeriod || q.WithNeighbours)
}

// Recordings is the result of [Archive.Load].
type Recordings struct {
	// Views are ready to be read and judged. They are in the order of channel, session and take.
	Views []*View

	// Cached describes the recordings that Query.NeedsView has declined, in any order.
	Cached []*CachedInfo

	// Shared has the faults that belong to no single recording. Only the check WholeLog finds them.
	Shared Shared
}

// View returns the element of Views for a recording, or nil.
func (all Recordings) View(r Ref) *View {
	if i, found := slices.BinarySearchFunc(all.Views, r, func(v *View, r Ref) int { return v.ref.Compare(r) }); found {
		return all.Views[i]
	}
	return nil
}

// Add adds Views that were loaded later. Each one replaces an earlier View of its recording.
func (all *Recordings) Add(views ...*View) {
	joined := slices.Concat(views, all.Views)
	slices.SortStableFunc(joined, compareViews)
	all.Views = slices.CompactFunc(joined, func(x, y *View) bool { return x.ref == y.ref })
}

// Infos describes the recordings of Views and Cached, by channel, session and take. The result is never nil.
func (all Recordings) Infos() []Info {
	infos := slices.Grow(infosOf(all.Views), len(all.Cached))
	refs := RefsOf(all.Views)
	for _, x := range all.Cached {
		refs = append(refs, x.Ref())
		i := x.Info
		// The encoding of the cache turns an empty list into nil, which differs in JSON.
		i.Doubts = append([]moldcast.Doubt{}, i.Doubts...)
		i.Faults = []Fault{}
		infos = append(infos, i)
	}
	sort.Sort(byRefs{refs, infos})
	return infos
}

// byRefs sorts descriptions without parsing their names for each comparison.
type byRefs struct {
	refs  []Ref
	infos []Info
}

func (s byRefs) Len() int { return len(s.refs) }

func (s byRefs) Less(i, j int) bool { return s.refs[i].Compare(s.refs[j]) < 0 }

func (s byRefs) Swap(i, j int) {
	s.refs[i], s.refs[j] = s.refs[j], s.refs[i]
	s.infos[i], s.infos[j] = s.infos[j], s.infos[i]
}

// Load returns the recordings that a query selects, as they are now. No other call has to precede it. For example:
//
//	all, err := a.Load(store.Query{Channel: "itch", From: moldcast.StampOf(begin), To: moldcast.StampOf(end)})
//	for _, v := range all.Views {
//		fmt.Println(v.Ref(), v.Info().Verdict)
//	}
//
// Load reads no messages. A recording that is damaged, or whose files were deleted, is returned too; its
// Info.Fault says what is wrong. For a name in Query.Refs, the error wraps ErrNotFound if the archive lacks it,
// and a manifest that cannot be read is an error too. After an error, the result has what is known nevertheless.
//
// The zero Query with the check FilesOnly is cheap enough for twenty calls a second. It may take 10 seconds to
// notice a recording that was copied into the directory or deleted by hand.
func (a *Archive) Load(q Query) (Recordings, error) {
	switch {
	case len(q.Refs) > 0:
		return a.loadRefs(q.Refs, q.Check)
	case q.OnlyUnsealed:
		// loadIndexed always adds the recordings in journals, so the search need find nothing.
		err := a.loadIndexed(func(*index.Index) []Ref { return nil })
		hasPartInJournal := func(v *View) bool { return len(v.fileSet().runs) > 0 }
		return Recordings{Views: a.loadedWhere(hasPartInJournal)}, err
	case q.hasChannelOrPeriod():
		shared, err := a.loadPeriod(q)
		return Recordings{Views: a.loadedWhere(func(v *View) bool { return q.selects(v.Info()) }), Shared: shared}, err
	case q.NeedsView != nil && a.isLarge():
		shared, err := a.local.loadNeeded(new(lastRefresh), q.NeedsView, q.Check) // A new lastRefresh forces a listing.
		views := a.views.Views()
		return Recordings{Views: views, Cached: a.local.cache.infosExcept(views, q.NeedsView), Shared: shared}, err
	}
	shared, err := a.backend.Load(nil, q.Check) // Without Views, it loads all recordings.
	return Recordings{Views: a.views.Views(), Shared: shared}, err
}

// LoadOne is Load for one recording. If its manifest cannot be read, the View is returned with the error.
func (a *Archive) LoadOne(r Ref, check Check) (*View, error) {
	all, err := a.loadRefs([]Ref{r}, check)
	return all.View(r), err
}

func (a *Archive) loadRefs(refs []Ref, check Check) (all Recordings, err error) {
	refs = sortedRefs(slices.Clone(refs))
	for _, r := range refs {
		if _, err := a.Find(r.String()); err != nil {
			return all, err
		}
	}
	viewsOfRefs := func() (views []*View) {
		for _, r := range refs {
			views = append(views, a.views.view(r))
		}
		return views
	}
	all.Shared, err = a.backend.Load(viewsOfRefs(), check)
	all.Views = viewsOfRefs() // A bucket replaces a View when another node uploads the same session.
	return all, err
}

// loadedWhere returns the recordings in memory that a query selects. The others are there because of earlier queries.
func (a *Archive) loadedWhere(isSelected func(*View) bool) []*View {
	return slices.DeleteFunc(a.views.Views(), func(v *View) bool { return !isSelected(v) })
}

// loadPeriod loads at least the recordings that a query selects by channel and period.
func (a *Archive) loadPeriod(q Query) (Shared, error) {
	switch {
	case q.Check == WholeLog: // A verdict must not depend on the times in the index, which are never compared with the files.
		all, err := a.Load(Query{NeedsView: func(x *CachedInfo) bool { return q.selects(x.Info) }})
		return all.Shared, err
	case a.distant != nil:
		return Shared{}, a.distant.LoadWhere(q.maySelect)
	case q.WithNeighbours:
		return Shared{}, a.loadWithNeighbours(q.Channel, q.period())
	}
	return Shared{}, a.loadIndexed(func(x *index.Index) []Ref { return x.During(q.Channel, q.period()) })
}

// loadWithNeighbours adds a margin to a period, because the index has the times of packets, and not those of losses.
func (a *Archive) loadWithNeighbours(channel string, period Times) error {
	if err := a.loadNewest(channel); err != nil {
		return err
	}
	const day = moldcast.Stamp(24 * time.Hour)
	withMargin := Times{From: period.From - day, To: min(period.To, Forever-day) + day}
	return a.loadIndexed(func(x *index.Index) []Ref {
		undated := x.During(channel, Times{})
		return slices.Concat(x.During(channel, withMargin), x.Newest(channel, period.From), undated)
	})
}

// loadNewest loads at least the newest recording of a channel, and of each of its units.
func (a *Archive) loadNewest(channel string) error {
	err := a.loadIndexed(func(x *index.Index) []Ref { return x.Newest(channel, Forever) })
	// A recording from an unknown sender, or a damaged one without messages, does not count as the newest one. The index
	// cannot know that, so the true newest one may be any other, and all of the channel are loaded.
	doesNotCount := func(i Info) bool { return i.UnknownSender || i.Fault != "" && i.Messages == 0 }
	if slices.ContainsFunc(infosOf(a.views.Views()), doesNotCount) {
		return a.loadIndexed(func(x *index.Index) []Ref { return x.During(channel, Times{To: Forever}) })
	}
	return err
}

// loadIndexed loads what a search finds in the index. Without an index, as in a bucket, it loads all recordings.
func (a *Archive) loadIndexed(find func(*index.Index) []Ref) error {
	if a.local != nil {
		if x, err := a.local.index(); err == nil { // After an error, the load of all recordings below reports its cause.
			return a.local.loadWithJournals(find(x))
		}
	}
	_, err := a.backend.Load(nil, WholeLog)
	return err
}

func (a *Archive) isLarge() bool { return a.local != nil && a.local.isLarge() }

// Near selects the recordings on which a verdict about a period may depend, given the times of all recordings. Those are the
// ones that reach into the period or have no times. Each channel adds its neighbours before and after the period, and its
// first recording, which shows that the channel existed. The selected recordings have the value true.
func Near(times map[Ref]Times, period Times) map[Ref]bool {
	refs := slices.SortedFunc(maps.Keys(times), func(a, b Ref) int { return cmp.Compare(times[a].From, times[b].From) })
	near := map[Ref]bool{}
	previous := map[string]Ref{}         // the last recording of each channel so far
	first := map[string]moldcast.Stamp{} // the earliest time of each channel
	for _, r := range refs {
		// The recordings come in the order of their beginnings. A zero From means that one has no times, or that r is the
		// first.
		before := times[previous[r.Channel]]
		first[r.Channel] = moldcast.MinNonZero(first[r.Channel], times[r].From)
		near[r] = before.From <= period.To // This includes the first recording after the period.
		if max(before.To, times[r].From) < period.From {
			// r is closer to the period, so the previous one is needed only if it is undated or the first of its channel.
			near[previous[r.Channel]] = before.From <= first[r.Channel]
		}
		previous[r.Channel] = r
	}
	return near
}
