package verify

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
)

// This file reads what the archive knows about the clocks of its sources.

// clockOf returns the clock of a witness that a node has stored.
func clockOf(node string, w store.Witness) judge.Clock {
	switch w.Site {
	case "":
		return judge.Clock{Node: node, Owner: judge.Peer}
	case store.ThisSite:
		return judge.Clock{Node: node}
	}
	return judge.Clock{Node: w.Site}
}

func offsetOf(node string, w store.Witness) judge.Offset {
	return judge.Offset{Clock: clockOf(node, w), Base: cmp.Or(w.Base, node), Ahead: time.Duration(*w.Offset)}
}

// storedOffsets returns those that repairs and imports have measured for a recording, here or at a source.
func storedOffsets(v *store.View) (offsets []judge.Offset) {
	for node, w := range store.Witnesses(v) {
		if w.Offset != nil {
			offsets = append(offsets, offsetOf(node, w))
		}
	}
	return offsets
}

// restartsElsewhere returns judge.Facts.Restarts.
func restartsElsewhere(channel []*store.View) (restarts []judge.Restart) {
	for node, w := range store.Witnesses(channel...) {
		for _, r := range w.Restarts {
			restarts = append(restarts, judge.Restart{Restart: r, Clock: clockOf(node, w)})
		}
	}
	return restarts
}

// uncomparedPeers names the sources that have listed packets without a site name, and whose clocks were never measured.
func uncomparedPeers(takes []*store.View) []string {
	isCompared := map[string]bool{}
	for _, w := range store.Witnesses(takes...) {
		if w.Site == "" {
			isCompared[w.Source] = isCompared[w.Source] || w.Offset != nil
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(isCompared)), func(name string) bool { return isCompared[name] })
}

// ownersOf names whose clock has given times to some recordings. For a copied time, that is the source which has supplied it.
func ownersOf(clock judge.Clock, takes []*store.View) (names []string) {
	switch clock.Owner {
	case judge.Venue:
		return []string{"the venue"}
	case judge.Peer:
		return unnamedSources(takes)
	}
	for node, w := range store.Witnesses(takes...) {
		if clockOf(node, w) == clock {
			names = append(names, w.Source)
		}
	}
	if len(names) == 0 {
		return []string{"node " + clock.Node}
	}
	return names
}

// unnamedSources is ownersOf for the times without a site name.
func unnamedSources(takes []*store.View) (names []string) {
	if peers := uncomparedPeers(takes); len(peers) > 0 {
		return peers
	}
	for _, f := range store.FilesOf(takes) {
		for _, fill := range slices.Concat(f.Fills, f.Imports) {
			names = append(names, fill.Source)
		}
		for _, c := range f.ControlImports {
			names = append(names, c.Source)
		}
	}
	if len(names) == 0 {
		return []string{"a recovery stream"}
	}
	return names
}
