package verify

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
)

// A day is complete only if the times of observed packets cover its trading hours. Some of these times may come from another
// clock: a peer, an imported file or the venue. If that clock is fast, it could hide an outage before the close. So package
// judge needs to know whose clock gave each time, and how far that clock is from ours.
//
// This file reads that from the witnesses of a recording. A witness is the note in which a repair or an import has stored what
// another site has observed. The parameter node names the node of a bucket that has stored the note, and is "" in a directory.
//
// A judge.Clock with only a Node is the clock of that node's or site's own capture. An Owner marks another one, which the node
// knows only at second hand: that of the venue, or of a peer without a name.

// clockOf returns the clock that has given the times of a witness. A witness without a site name counts as an unknown peer of
// the node.
func clockOf(node string, w store.Witness) judge.Clock {
	switch w.Site {
	case "":
		return judge.Clock{Node: node, Owner: judge.Peer}
	case store.ThisSite:
		return judge.Clock{Node: node}
	}
	return judge.Clock{Node: w.Site}
}

// offsetOf returns how far the clock of a witness is ahead of that of w.Base, or else of the node.
// The witness must have an offset.
func offsetOf(node string, w store.Witness) judge.Offset {
	return judge.Offset{Clock: clockOf(node, w), Base: cmp.Or(w.Base, node), Ahead: time.Duration(*w.Offset)}
}

// storedOffsets returns the clock offsets that repairs and imports have measured for a recording, here or at a site from which
// it was repaired.
func storedOffsets(v *store.View) (offsets []judge.Offset) {
	for node, w := range store.Witnesses(v) {
		if w.Offset != nil {
			offsets = append(offsets, offsetOf(node, w))
		}
	}
	return offsets
}

// restartsElsewhere returns the restarts of the captures at other sites, for judge.Facts.Restarts.
func restartsElsewhere(channel []*store.View) (restarts []judge.Restart) {
	for node, w := range store.Witnesses(channel...) {
		for _, r := range w.Restarts {
			restarts = append(restarts, judge.Restart{Restart: r, Clock: clockOf(node, w)})
		}
	}
	return restarts
}

// uncomparedPeers names the sources (of repairs and imports) that have supplied times without a site name, and whose clocks
// were never measured. takes are the recordings of one channel on the judged date.
func uncomparedPeers(takes []*store.View) []string {
	isCompared := map[string]bool{}
	for _, w := range store.Witnesses(takes...) {
		if w.Site == "" { // An imported file has no site name, and older archives lack it.
			isCompared[w.Source] = isCompared[w.Source] || w.Offset != nil
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(isCompared)), func(name string) bool { return isCompared[name] })
}

// ownersOf returns the names by which a report shows a clock to the user. For copied times, these are the sources that have
// supplied them.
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
	if len(names) == 0 { // No repair has copied these times, so they are those of another node in the bucket.
		return []string{"node " + clock.Node}
	}
	return names
}

// unnamedSources returns the sources that may have supplied the times which have no site name.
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
		return []string{"a recovery stream"} // No repair and no import has supplied them, so the capture has fetched them itself.
	}
	return names
}
