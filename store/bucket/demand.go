package bucket

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// A demand says which sessions the reader of a bucket shows with Options.OnDemand. Reading a session costs one request for the
// seal of each of its segments, and most clients of a server need only the current one. So the reader shows the newest
// sessions of each channel, and those that a caller has needed so far. The others are hidden; see scope.
//
// A request names only a session, and the server must know all recordings of that name to choose one. So a name is shown with
// all its channels, takes and nodes, or not at all. It is never hidden again, because a client may still be reading it.
type demand struct {
	shown  map[moldcast.Session]bool // the mutex of the backend guards it
	hidden atomic.Pointer[partsByName]
}

// partsByName lists parts by their session name. A part is one node's copy of a recording.
type partsByName map[moldcast.Session][]*part

func newDemand() *demand {
	d := &demand{shown: map[moldcast.Session]bool{}}
	d.hidden.Store(&partsByName{})
	return d
}

// scopeOf adds the newest sessions of a listing to those that are shown, and returns the others with their parts.
// passedOver has the directories of the parts that cannot be the current recording of their channel, as their seals have shown.
func (d *demand) scopeOf(l listing, parts map[string]*part, passedOver map[string]bool) (scope, partsByName) {
	lastBeginning := map[string]moldcast.Stamp{} // by channel
	for _, p := range parts {
		hasFile := slices.ContainsFunc(p.keys, func(key string) bool { return l[key] != nil })
		if hasFile && !passedOver[p.dir] {
			lastBeginning[p.ref.Channel] = max(lastBeginning[p.ref.Channel], p.times.From)
		}
	}
	isSmall := len(parts) <= store.FewRecordings
	for _, p := range parts {
		// The recording with the newest message is current, and that need not be the one that has begun last.
		mayBeNewest := p.times.To >= lastBeginning[p.ref.Channel]
		isUnlogged := len(p.keys) > p.logged // The audit log lacks some of its times.
		if isSmall || mayBeNewest || isUnlogged {
			d.shown[p.ref.Session] = true
		}
	}
	d.addAliases(slices.Collect(maps.Values(parts)))
	hidden := scope{}
	hiddenParts := partsByName{}
	for _, p := range parts {
		if !d.shown[p.ref.Session] {
			hidden[nameOf(p.ref)] = true
			hiddenParts[p.ref.Session] = append(hiddenParts[p.ref.Session], p)
		}
	}
	return hidden, hiddenParts
}

// addAliases also shows the other names that nodes have given to a shown session, because their parts form one recording. Such
// a name may have further aliases on another channel.
func (d *demand) addAliases(parts []*part) {
	aliases := aliasesOf(parts)
	for before := 0; len(d.shown) > before; {
		before = len(d.shown)
		for name, alias := range aliases {
			if d.shown[name.Session] || d.shown[alias.Session] {
				d.shown[name.Session] = true
				d.shown[alias.Session] = true
			}
		}
	}
}

// add shows the hidden sessions that have a wanted part, from the next comparison on. It reports whether there are any.
func (d *demand) add(isWanted func(store.Ref, store.Times) bool) (found bool) {
	for name, parts := range *d.hidden.Load() {
		if slices.ContainsFunc(parts, func(p *part) bool { return isWanted(p.ref, p.times) }) {
			d.shown[name] = true
			found = true
		}
	}
	return found
}

// mayBeCurrent reports whether a server may offer the part as the current recording of its channel.
func (p *part) mayBeCurrent() bool {
	hasMessages := slices.ContainsFunc(p.segments, func(s listedSegment) bool { return !s.Info.IsLost() && s.Info.Messages > 0 })
	return hasMessages && !p.facts().NotCurrent
}

// Hides implements store.Distant.
func (c *backend) Hides(s moldcast.Session) bool { return (*c.demand.hidden.Load())[s] != nil }

// LoadNewest implements store.Distant.
func (c *backend) LoadNewest() error { return c.refresh() }

// LoadWhere implements store.Distant.
func (c *backend) LoadWhere(isWanted func(store.Ref, store.Times) bool) error {
	if err := c.refresh(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || !c.demand.add(isWanted) { // Another refresh may have failed meanwhile.
		return c.err
	}
	c.err = c.readDemanded()
	if c.err != nil {
		c.next = time.Now().Add(listEvery) // The next refresh reads these sessions, as it does after a failed listing.
	}
	return c.err
}

// readDemanded is read with the last listing, so it requests only the seals of the sessions that were added.
func (c *backend) readDemanded() error {
	s, err := c.compareInScope(c.checked.listing, c.checked, map[string]bool{})
	if err != nil {
		return err
	}
	if s.isUnsure || c.checked.isUnsure { // Only another listing can confirm a difference.
		return c.read()
	}
	return c.show(s)
}
