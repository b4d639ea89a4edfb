package capture

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// CurrentTake returns the highest take of a session that is current, or else the
// highest one. Its Take is 0 if the archive does not have the session.
func CurrentTake(a *store.Archive, channel string, s moldcast.Session) (store.Ref, error) {
	takes, err := a.Takes(channel, s)
	if err != nil || len(takes) == 0 {
		return store.Ref{}, err
	}
	for _, ref := range slices.Backward(takes) {
		if v, err := a.View(ref); err != nil || !v.Activity().Superseded {
			return ref, err
		}
	}
	return takes[len(takes)-1], nil
}

// newestTake returns the current take of the session of a feed whose name sorts
// last in a channel. Its Take is 0 if the channel has no recording of that feed.
func newestTake(a *store.Archive, channel string, f moldcast.Feed) (store.Ref, error) {
	refs, err := a.Refs(channel)
	if err != nil {
		return store.Ref{}, err
	}
	for _, ref := range slices.Backward(refs) {
		v, err := a.View(ref)
		if err != nil {
			return store.Ref{}, err
		}
		if v.Feed() == f {
			return CurrentTake(a, channel, ref.Session)
		}
	}
	return store.Ref{}, nil
}
