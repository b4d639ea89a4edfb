package store

import (
	"cmp"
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
// them may also follow "CHANNEL/", which includes the units of that channel.
//
//	latest      the recording with the newest message, the latest of each other unit
//	            of its channel, and the live recordings if it is live too
//	2026-12-23  the recordings that began on that day, or else those that span it
//	yesterday   the recordings of the last day before today on which one began
//
// They select a line copy only if its own channel is named. A session of the same
// name takes precedence. Days are those of the time zone of now. Each recording is
// returned once. Errors wrap ErrNotFound or ErrAmbiguous.
func (a *Archive) Select(now time.Time, names ...string) ([]Ref, error) {
	return selector{archive: a, now: now}.all(names)
}

// SelectWithCopies is Select, but a day or "latest" also selects the line copies that
// were recorded at the same time.
func (a *Archive) SelectWithCopies(now time.Time, names ...string) ([]Ref, error) {
	return selector{archive: a, now: now, copies: true}.all(names)
}

// SelectOne is Select for a name that must mean one recording.
func (a *Archive) SelectOne(now time.Time, name string) (Ref, error) {
	refs, err := a.Select(now, name)
	if err != nil {
		return Ref{}, err
	}
	if len(refs) > 1 {
		return Ref{}, fmt.Errorf("%w: %s; name one of %s", ErrAmbiguous, name, someOf(refs))
	}
	return refs[0], nil
}

type selector struct {
	archive *Archive
	now     time.Time
	copies  bool
}

func (s selector) all(names []string) (refs []Ref, err error) {
	for _, name := range names {
		selected, err := s.named(name)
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

func (s selector) named(name string) (refs []Ref, err error) {
	ref, findErr := s.archive.Find(name)
	channel, word, hasChannel := strings.Cut(name, "/")
	if !hasChannel {
		channel, word = "", name
	}
	_, dateErr := time.Parse(time.DateOnly, word)
	if findErr == nil {
		return []Ref{ref}, nil
	} else if !errors.Is(findErr, ErrNotFound) || word != "latest" && word != "yesterday" && dateErr != nil {
		return nil, findErr
	}
	infos, err := s.archive.Sessions()
	if err != nil {
		return nil, err
	}
	infos = slices.DeleteFunc(infos, func(i Info) bool { return i.FirstTime == nil || hasChannel && !i.In(channel) })
	selected := selectByTime(candidates(infos, channel), word, s.now)
	for _, info := range selected {
		refs = append(refs, info.Ref())
	}
	for _, info := range infos {
		if s.copies && slices.ContainsFunc(selected, info.copies) {
			refs = append(refs, info.Ref())
		}
	}
	switch {
	case len(refs) > 0:
		return refs, nil
	case word == "yesterday":
		return nil, fmt.Errorf("%w, and none began before today", findErr)
	}
	return nil, findErr
}

// copies reports whether i is a line copy of the time of a repaired recording.
func (i Info) copies(o Info) bool {
	return i.LineCopy && !o.LineCopy && o.In(i.BaseChannel()) && !i.FirstTime.After(*o.LastTime) && !o.FirstTime.After(*i.LastTime)
}

// candidates returns the recordings that a time may select. Unit 2 precedes unit 10.
func candidates(all []Info, channel string) []Info {
	infos := slices.DeleteFunc(slices.Clone(all), func(i Info) bool { return i.LineCopy && i.Channel != channel })
	// The heartbeats of a night must not hide the recording of the day before.
	idle := func(i Info) bool { return i.HeadSeq <= i.FirstSeq && i.Unsequenced == 0 }
	if slices.ContainsFunc(infos, func(i Info) bool { return !idle(i) }) {
		infos = slices.DeleteFunc(infos, idle)
	}
	slices.SortStableFunc(infos, func(a, b Info) int {
		return cmp.Or(cmp.Compare(a.BaseChannel(), b.BaseChannel()), cmp.Compare(a.Unit, b.Unit))
	})
	return infos
}

func selectLatest(infos []Info) (selected []Info) {
	latest := map[string]Info{} // of each channel; "" stands for all
	for _, info := range infos {
		for _, channel := range []string{"", info.Channel} {
			if other, ok := latest[channel]; !ok || info.LastTime.After(*other.LastTime) {
				latest[channel] = info
			}
		}
	}
	newest := latest[""]
	for _, info := range infos {
		// Among units and live channels, the newest one would be a matter of chance.
		ofUnit := info.BaseChannel() == newest.BaseChannel() && info.Ref() == latest[info.Channel].Ref()
		if ofUnit || info.State == Live && newest.State == Live && info.Channel != newest.Channel {
			selected = append(selected, info)
		}
	}
	return selected
}

func selectByTime(infos []Info, word string, now time.Time) []Info {
	if word == "latest" {
		return selectLatest(infos)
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
	var began, spanning []Info
	for _, info := range infos {
		if first := dayOf(info.FirstTime); first == day {
			began = append(began, info)
		} else if first < day && day <= dayOf(info.LastTime) {
			spanning = append(spanning, info)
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
