package capture

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// CurrentTake returns the highest take of a session that is current, or else the
// highest one. It ignores those of strangers, which version 1.0 has written. Its Take is 0 if there is none.
func CurrentTake(a *store.Archive, channel string, s moldcast.Session) (store.Ref, error) {
	v, err := currentView(a, channel, s)
	if v == nil {
		return store.Ref{}, err
	}
	return v.Ref(), nil
}

func currentView(a *store.Archive, channel string, s moldcast.Session) (*store.View, error) {
	v, err := highestTake(a, channel, s, func(x store.Activity) bool { return !x.Stranger && !x.Superseded })
	if v != nil || err != nil {
		return v, err
	}
	return highestTake(a, channel, s, func(x store.Activity) bool { return !x.Stranger })
}

// highestTake returns the highest take of a session that matches, or nil.
func highestTake(a *store.Archive, channel string, s moldcast.Session, match func(store.Activity) bool) (*store.View, error) {
	takes, err := a.Takes(channel, s)
	for _, ref := range slices.Backward(takes) {
		v, err := a.View(ref)
		if err != nil {
			return nil, err
		}
		if match(v.Activity()) {
			return v, nil
		}
	}
	return nil, err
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
		if v.Feed() == f && !v.Activity().Stranger {
			return currentView(a, channel, ref.Session)
		}
	}
	return nil, nil
}
