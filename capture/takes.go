package capture

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file finds the stored take that new packets of a session should continue. A session has several takes (recordings) if
// its sender has restarted under the same name. A later take supersedes an earlier one, but the highest number need not be the
// current take, because an import or a repair may add an old one afterwards.

// CurrentTake returns the highest take of a session that is not superseded, or else the highest one. It ignores void takes:
// those that are deleted, redundant or of an unknown sender. The Take of the result is 0 if there is none.
func CurrentTake(a *store.Archive, channel string, s moldcast.Session) (store.Ref, error) {
	v, err := currentView(a, channel, s)
	if v == nil {
		return store.Ref{}, err
	}
	return v.Ref(), nil
}

// currentView is CurrentTake, but returns the loaded take, or nil.
func currentView(a *store.Archive, channel string, s moldcast.Session) (highest *store.View, _ error) {
	takes, err := a.Takes(channel, s)
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Backward(takes) {
		v, err := a.LoadOne(ref, store.FilesOnly)
		if err != nil {
			return nil, err
		}
		switch x := v.Activity(); {
		case x.IsVoid(): // Nothing continues it.
		case !x.Superseded:
			return v, nil
		default:
			if highest == nil {
				highest = v
			}
		}
	}
	return highest, nil
}

// newestTake returns the current take of the latest session of a feed in a channel, or nil. It serves feeds without session
// names, whose sessions are named after their dates, so that the latest one sorts last.
func newestTake(a *store.Archive, channel string, f moldcast.Feed) (*store.View, error) {
	refs, err := a.Refs(channel)
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Backward(refs) {
		v, err := a.LoadOne(ref, store.FilesOnly)
		if err != nil {
			return nil, err
		}
		if v.Feed() == f && !v.Activity().IsVoid() {
			return currentView(a, channel, ref.Session)
		}
	}
	return nil, nil
}
