package store

import (
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file loads only the recordings that a question needs. A directory finds them with
// its index. A bucket has no index, and loads all.

// A catalogue has the index of a directory.
type catalogue struct {
	current   atomic.Pointer[index.Index] // nil until it is needed
	refreshed lastRefresh                 // by Follow
}

// index returns the index after an update.
func (c *catalogue) index(d disk.Dir) (x *index.Index, err error) {
	if known := c.current.Load(); known != nil {
		x, err = known.Update(d)
	} else {
		x, err = index.Open(d)
	}
	if err != nil {
		return nil, err
	}
	c.current.Store(x)
	return x, nil
}

// A search returns the recordings that may answer a question.
type search func(*index.Index) []Ref

// loadFound loads what a search finds as Prepare does, with the recordings in journals. Without
// an index, it loads all. It describes all recordings that are loaded then.
func (a *Archive) loadFound(find search) ([]Info, error) {
	d := a.local
	if d == nil {
		return a.Sessions()
	}
	x, err := a.catalogue.index(d.disk)
	if err != nil {
		return a.Sessions() // That reports the reason.
	}
	refs, err := d.withoutDirectory()
	var views []*View
	for _, r := range sorted(append(refs, find(x)...)) {
		// One that cannot be read has the reason in Info.Fault, and must not hide the others.
		if v := a.view(r); v.Refresh() == nil || errors.Is(v.Sealed().Err, compat.ErrNewer) {
			views = append(views, v)
		}
	}
	if err != nil {
		return nil, err
	}
	_, err = d.compare(views, Compared)
	return infosOf(a.Views()), err
}

// During describes at least the recordings of a channel that are live, or have a packet from one
// time to another. The channel includes its units and lines, and "" means all channels. Its cost
// does not depend on the other recordings. For the verdicts, see Prepare.
func (a *Archive) During(channel string, from, to moldcast.Stamp) ([]Info, error) {
	return a.loadFound(func(x *index.Index) []Ref { return x.During(channel, ledger.Times{From: from, To: to}) })
}

// Forever is later than each time of a packet.
const Forever = ledger.Forever

// newest is like During, for the last recordings of each channel that began up to a time.
func (a *Archive) newest(channel string, upTo moldcast.Stamp) ([]Info, error) {
	infos, err := a.loadFound(func(x *index.Index) []Ref { return x.Newest(channel, upTo) })
	// These may not count as the newest of their channel, and the index does not know that.
	isUnfit := func(i Info) bool { return i.UnknownSender || i.Fault != "" && i.Messages == 0 }
	if slices.ContainsFunc(infos, isUnfit) {
		return a.During(channel, 0, Forever)
	}
	return infos, err
}

// Around is like During, but adds the recordings whose losses may reach that time.
// The index has no times of losses.
func Around(a *Archive, channel string, from, to moldcast.Stamp) ([]Info, error) {
	const day = moldcast.Stamp(24 * time.Hour)
	// Recordings with only heartbeats count only if the channel has no others.
	if _, err := a.newest(channel, Forever); err != nil {
		return nil, err
	}
	return a.loadFound(func(x *index.Index) []Ref {
		near := x.During(channel, ledger.Times{From: from - day, To: to + day})
		undated := x.During(channel, ledger.Times{})
		return slices.Concat(near, x.Newest(channel, from), undated)
	})
}

// All recordings of an archive are loaded if it has at most so many, so that the status of a server lists them.
const fewRecordings = 200

// Follow is Refresh for a server. Of a large archive it loads only the newest recordings of each
// channel, and updates those that are loaded. FollowNamed loads others.
func (a *Archive) Follow() error {
	d := a.local
	if d == nil {
		return a.Refresh()
	}
	var refs []Ref
	err := d.refresh(&a.catalogue.refreshed, func() ([]Ref, error) {
		x, err := a.catalogue.index(d.disk)
		if err != nil || x.Len() <= fewRecordings { // A server does not need the audit log.
			refs, err = d.listAll()
			return refs, err
		}
		others, err := d.withoutDirectory()
		a.mu.RLock()
		followed := slices.Collect(maps.Values(a.followed)) // A deleted one may return.
		a.mu.RUnlock()
		refs = d.withSameNames(x, slices.Concat(others, x.Newest("", Forever), RefsOf(a.Views()), followed))
		return append(others, refs...), err
	})
	a.noteFollowed(refs)
	if slices.ContainsFunc(refs, func(r Ref) bool { return a.view(r).Activity().UnknownSender }) { // as in newest
		return a.Refresh()
	}
	return err
}

// withSameNames returns the recordings that exist and have the session name of one of refs.
func (d *directory) withSameNames(x *index.Index, refs []Ref) []Ref {
	seen := map[moldcast.Session]bool{}
	for _, r := range refs {
		if !seen[r.Session] {
			seen[r.Session] = true
			refs = append(refs, x.Named(r.Session)...)
		}
	}
	return d.existing(refs)
}

// IsFollowed reports whether Named has all recordings of a session name. It neither allocates
// nor reads the disk.
func (a *Archive) IsFollowed(s moldcast.Session) bool {
	a.mu.RLock()
	defer a.mu.RUnlock()
	x := a.catalogue.current.Load()
	_, isFollowed := a.followed[s]
	return isFollowed || x == nil || !x.Has(s)
}

// FollowNamed loads the recordings of a session name, unless IsFollowed is true.
func (a *Archive) FollowNamed(s moldcast.Session) {
	if a.IsFollowed(s) {
		return
	}
	refs := a.catalogue.current.Load().Named(s)
	for _, r := range a.local.existing(slices.Clone(refs)) {
		_ = a.view(r).Refresh() // The error is in Info.Fault.
	}
	a.noteFollowed(refs)
}

func (a *Archive) noteFollowed(refs []Ref) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range refs {
		a.followed[r.Session] = r
	}
}
