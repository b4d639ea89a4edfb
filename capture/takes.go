package capture

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
)

// CurrentTake returns the highest take of a session that is current, or else the
// highest one. It ignores those of strangers. Its Take is 0 if there is none.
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

// A choice says which stored take the first packet of a sender may continue.
type choice struct {
	take     *store.View // nil if a new take must begin
	replaces *store.View // is current so far, or nil
	stranger bool        // take stays that of a stranger
}

// choose finds the take for the packet that id describes.
func (s *sink) choose(id arbiter.ID) (choice, error) {
	channel, f := s.place(id.Unit)
	own, err := s.takeAsStranger(id)
	if err != nil {
		return choice{}, err
	}
	apart, err := s.keepsApart(id)
	if apart || err != nil {
		return choice{take: own, stranger: true}, err
	}
	current, err := currentView(s.archive, channel, id.Session)
	if s.feed.Dated() && current == nil && own == nil && err == nil {
		current, err = newestTake(s.archive, channel, f) // The session may have begun on an earlier day.
	}
	switch {
	case err != nil:
		return choice{}, err
	case current == nil:
		return choice{take: own}, nil
	case own != nil && outlives(own, current):
		return choice{take: own, replaces: current}, nil
	}
	if by := current.Activity().Sender; by.IsValid() && by != id.Sender.Addr && id.First != 0 {
		return s.chooseAfterSubstitute(current, id.First)
	}
	return choice{take: current}, nil
}

// takeAsStranger returns the newest closed take that the sender has begun as a stranger, or nil.
func (s *sink) takeAsStranger(id arbiter.ID) (*store.View, error) {
	channel, _ := s.place(id.Unit)
	isOwn := func(x store.Activity) bool { return x.Stranger && x.Sender == id.Sender.Addr && !x.Writing }
	v, err := highestTake(s.archive, channel, id.Session, func(x store.Activity) bool {
		isLongOver := x.LastTime != 0 && time.Duration(s.channel.clock.Wall()-x.LastTime) > arbiter.NewDay
		return isOwn(x) || isLongOver // A name may have years of older takes.
	})
	if v == nil || !isOwn(v.Activity()) {
		return nil, err
	}
	return v, nil
}

// keepsApart reports whether the takes of id are those of a stranger. For a substitute,
// that is so if the session had ended before it took over.
func (s *sink) keepsApart(id arbiter.ID) (bool, error) {
	if s.isOfStrangers() || !id.Sender.IsSubstitute() {
		return s.isOfStrangers(), nil
	}
	channel, _ := s.place(id.Unit)
	current, err := currentView(s.archive, channel, id.Session)
	if current == nil {
		return false, err
	}
	x := current.Activity()
	info := current.Info()
	hasEnded := info.State == store.Ended && info.Messages+info.PrunedMessages+info.Missing > 0
	return hasEnded && x.Sender != id.Sender.Addr && id.Sender.CameAfter(x.LastTime), nil
}

// outlives reports whether the take of a stranger was received as long as the venue's. The
// packets of a stranger are stored a little later.
func outlives(own, current *store.View) bool {
	return time.Duration(current.Activity().LastTime-own.Activity().LastTime) < time.Second
}

// chooseAfterSubstitute decides for a sender that returns with the sequence q. The current
// take may be forged, because a substitute has begun it.
func (s *sink) chooseAfterSubstitute(current *store.View, q moldcast.Seq) (choice, error) {
	ref := current.Ref()
	earlier, err := highestTake(s.archive, ref.Channel, ref.Session, func(x store.Activity) bool { return !x.Sender.IsValid() })
	if err != nil {
		return choice{}, err
	}
	distance := func(v *store.View) moldcast.Seq { return max(q, v.Extent().Next) - min(q, v.Extent().Next) }
	switch {
	case earlier != nil && !arbiter.GoesBack(q, earlier.Extent().Next) && distance(earlier) <= distance(current):
		if _, ended := earlier.Ended(); !ended {
			return choice{take: earlier, replaces: current}, nil
		}
	case arbiter.GoesBack(q, current.Extent().Next):
		return choice{}, nil
	}
	return choice{take: current}, nil
}
