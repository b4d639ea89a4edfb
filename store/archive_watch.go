package store

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// A Watch is for a job that concerns all recordings, but has work in only a few. Of a large
// directory, it loads those that need attention. An Outline stands for each other one.
type Watch struct{ refreshed lastRefresh }

// Load loads the recordings that need attention or are wanted, and updates all that are loaded. After the first call
// in a process, its I/O does not depend on the number of the others. isWanted must not load anything.
func (w *Watch) Load(a *Archive, depth Depth, isWanted func(*CachedInfo) bool) error {
	d := a.local
	if d == nil || !d.isLarge() {
		return a.load(nil, depth)
	}
	var wanted []*View
	err := d.refresh(&w.refreshed, func() (_ []Ref, err error) {
		wanted, err = d.wanted(isWanted)
		if err != nil {
			return nil, err
		}
		others, err := d.withoutDirectory()
		return append(others, d.existing(RefsOf(append(a.Views(), wanted...)))...), err
	})
	if err != nil {
		return err
	}
	_, err = d.deepen(sortedViews(append(a.Views(), wanted...)), depth)
	return err
}

func (d *directory) isLarge() (isLarge bool) {
	// The load reports an error.
	_ = d.audit.with(d.disk, func(log *inventory.Log, _ []Break) { isLarge = len(log.Recordings) > fewRecordings })
	return isLarge
}

func (d *directory) wanted(isWanted func(*CachedInfo) bool) (views []*View, err error) {
	all := &d.archive.outlines
	all.mu.Lock()
	defer all.mu.Unlock()
	err = all.update(d)
	for r, x := range all.byRef {
		if x.needsView(isWanted) {
			v := d.archive.view(r)
			v.isUsed.Store(true)
			views = append(views, v)
		}
	}
	return views, err
}

func (x *CachedInfo) needsView(isWanted func(*CachedInfo) bool) bool {
	return !x.IsPlain || isWanted(x)
}

// An Overview has each recording of an archive once.
type Overview struct {
	Views    []*View
	Outlines []*CachedInfo // of the others, in any order
}

// Survey is TakeInventory for the recordings that a Watch loads.
func Survey(a *Archive, isWanted func(*CachedInfo) bool) (Overview, error) {
	err := new(Watch).Load(a, Audited, isWanted)
	a.outlines.mu.Lock()
	defer a.outlines.mu.Unlock()
	views, others := a.Views(), maps.Clone(a.outlines.byRef)
	for _, v := range views {
		delete(others, v.ref)
	}
	isDeleted := func(x *CachedInfo) bool { return x.needsView(isWanted) } // It would be loaded otherwise.
	return Overview{views, slices.DeleteFunc(slices.Collect(maps.Values(others)), isDeleted)}, err
}

// NoOutline is the argument of Survey for a job that needs no segments.
func NoOutline(*CachedInfo) bool { return false }

// Infos describes the recordings by channel, session and take.
func (o Overview) Infos() []Info {
	infos := slices.Grow(infosOf(o.Views), len(o.Outlines))
	refs := RefsOf(o.Views)
	for _, x := range o.Outlines {
		refs = append(refs, x.Ref())
		i := x.Info
		// The file of the outlines turns an empty list into nil, which differs in JSON.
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

func (s byRefs) Len() int           { return len(s.refs) }
func (s byRefs) Less(i, j int) bool { return s.refs[i].Compare(s.refs[j]) < 0 }
func (s byRefs) Swap(i, j int) {
	s.refs[i], s.refs[j] = s.refs[j], s.refs[i]
	s.infos[i], s.infos[j] = s.infos[j], s.infos[i]
}

// UnloadIdle forgets the recordings of a large directory that nobody has refreshed or wanted since its last
// call, except for the newest ones. So the work of a node does not grow with the days that it has run.
func UnloadIdle(a *Archive) {
	if len(a.Views()) <= fewRecordings {
		return
	}
	if _, err := a.loadFound(func(x *index.Index) []Ref { return x.Newest("", Forever) }); err != nil {
		return // The jobs report it.
	}
	for _, v := range a.Views() {
		if !v.isUsed.Swap(false) && v.Info().Fault == "" { // A reader keeps its findings only in memory.
			a.dropView(v)
			a.mu.Lock()
			delete(a.followed, v.ref.Session)
			a.mu.Unlock()
		}
	}
}

// Near returns the recordings on which a verdict about a period may depend. Those reach into it, or have no times.
// Each channel adds the neighbours of the period, and its first recording, which shows that it existed.
func Near(times map[Ref]Times, period Times) map[Ref]bool {
	refs := slices.SortedFunc(maps.Keys(times), func(a, b Ref) int { return cmp.Compare(times[a].From, times[b].From) })
	near := map[Ref]bool{}
	previous := map[string]Ref{}         // in each channel
	first := map[string]moldcast.Stamp{} // likewise
	for _, r := range refs {
		before := times[previous[r.Channel]]
		first[r.Channel] = moldcast.MinNonZero(first[r.Channel], times[r].From)
		near[r] = before.From <= period.To
		if max(before.To, times[r].From) < period.From {
			near[previous[r.Channel]] = before.From <= first[r.Channel]
		}
		previous[r.Channel] = r
	}
	return near
}
