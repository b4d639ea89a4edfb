package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Refs lists all recordings by channel, session and take. It opens none of them.
func (a *Archive) Refs() ([]Ref, error) { return a.refs("", "") }

// Select resolves the names that Find accepts, and the following ones. Each of
// them may also follow "CHANNEL/".
//
//	latest      the recording with the newest message, or all if several channels are live
//	2026-12-23  the recordings that began on that day, or else those that span it
//	yesterday   the recordings of the last day before today on which one began
//
// A session of the same name takes precedence. Days are those of the time zone
// of now. Each recording is returned once. Errors wrap ErrNotFound or ErrAmbiguous.
func (a *Archive) Select(now time.Time, names ...string) (refs []Ref, err error) {
	for _, name := range names {
		selected, err := a.selectName(now, name)
		if err != nil {
			return nil, err
		}
		for _, ref := range selected {
			if !slices.Contains(refs, ref) {
				refs = append(refs, ref)
			}
		}
	}
	return refs, nil
}

func (a *Archive) selectName(now time.Time, name string) ([]Ref, error) {
	ref, findErr := a.Find(name)
	channel, word, hasChannel := strings.Cut(name, "/")
	if !hasChannel {
		word = name
	}
	_, dateErr := time.Parse(time.DateOnly, word)
	if findErr == nil {
		return []Ref{ref}, nil
	} else if !errors.Is(findErr, ErrNotFound) || word != "latest" && word != "yesterday" && dateErr != nil {
		return nil, findErr
	}
	infos, err := a.Sessions()
	if err != nil {
		return nil, err
	}
	infos = slices.DeleteFunc(infos, func(i Info) bool { return i.FirstTime == nil || hasChannel && i.Channel != channel })
	if refs := selectByTime(infos, word, now); len(refs) > 0 {
		return refs, nil
	}
	if word == "yesterday" {
		return nil, fmt.Errorf("%w, and none began before today", findErr)
	}
	return nil, findErr
}

// SelectOne is Select for a name that must mean one recording.
func (a *Archive) SelectOne(now time.Time, name string) (Ref, error) {
	refs, err := a.selectName(now, name)
	if err != nil {
		return Ref{}, err
	}
	if len(refs) > 1 {
		return Ref{}, fmt.Errorf("%w: %s; name one of %s", ErrAmbiguous, name, someOf(refs))
	}
	return refs[0], nil
}

func selectByTime(infos []Info, word string, now time.Time) []Ref {
	if word == "latest" && len(infos) > 0 {
		newest := slices.MaxFunc(infos, func(a, b Info) int { return a.LastTime.Compare(*b.LastTime) })
		refs := []Ref{newest.Ref()}
		for _, info := range infos { // Among live channels, the newest one would be a matter of chance.
			if info.State == Live && newest.State == Live && info.Channel != newest.Channel {
				refs = append(refs, info.Ref())
			}
		}
		return refs
	}
	dayOf := func(t *time.Time) string { return t.In(now.Location()).Format(time.DateOnly) }
	day := word
	if word == "yesterday" {
		day = ""
		for _, info := range infos {
			if first := dayOf(info.FirstTime); first < dayOf(&now) {
				day = max(day, first)
			}
		}
	}
	var began, spanning []Ref
	for _, info := range infos {
		if first := dayOf(info.FirstTime); first == day {
			began = append(began, info.Ref())
		} else if first < day && day <= dayOf(info.LastTime) {
			spanning = append(spanning, info.Ref())
		}
	}
	if len(began) > 0 {
		return began
	}
	return spanning
}

// Extent returns the range from the first message of the recording to its last
// one. Unlike Bounds, it includes the last messages if they are missing.
func (v *View) Extent() moldcast.Range {
	first, next := v.Bounds()
	if end, ok := v.Ended(); ok {
		next = max(next, end)
	}
	if holes := v.Holes(); len(holes) > 0 {
		next = max(next, holes[len(holes)-1].Range.Next)
	}
	return moldcast.Range{First: first, Next: next}
}
