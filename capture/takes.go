package capture

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// CurrentTake returns the highest take of a session that is current, or else the
// highest one. It ignores the void ones. Its Take is 0 if there is none.
func CurrentTake(a *store.Archive, channel string, s moldcast.Session) (store.Ref, error) {
	v, err := currentView(a, channel, s)
	if v == nil {
		return store.Ref{}, err
	}
	return v.Ref(), nil
}

func currentView(a *store.Archive, channel string, s moldcast.Session) (highest *store.View, _ error) {
	takes, err := a.Takes(channel, s)
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Backward(takes) {
		v, err := a.View(ref)
		if err != nil {
			return nil, err
		}
		switch x := v.Activity(); {
		case x.IsVoid():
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

// newestTake returns the current take of the session of a feed whose name sorts
// last in a channel. It is nil if the channel has no recording of that feed.
func newestTake(a *store.Archive, channel string, f moldcast.Feed) (*store.View, error) {
	refs, err := a.Refs(channel)
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Backward(refs) {
		v, err := a.View(ref)
		if err != nil {
			return nil, err
		}
		if v.Feed() == f && !v.Activity().IsVoid() {
			return currentView(a, channel, ref.Session)
		}
	}
	return nil, nil
}
