package store

import (
	"cmp"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/index"
)

// This file finds recordings by their names, such as "itch/DAY1@2", and lists them. That name means take 2 of the session DAY1
// on the channel itch; a take begins when a sender restarts its numbers. It returns only Refs; Archive.Load then reads the
// recordings. Names that mean a time, such as "itch/yesterday", are resolved by package span.

// Find resolves CHANNEL/SESSION or SESSION. Both may end in @TAKE; the default
// is take 1. Errors wrap ErrNotFound or ErrAmbiguous and list the candidates.
func (a *Archive) Find(name string) (Ref, error) {
	found, err := a.matching(name)
	switch {
	case err != nil:
		return Ref{}, err
	case len(found) == 0:
		return Ref{}, a.NotFound(name)
	case len(found) > 1:
		return Ref{}, Ambiguous(name, found)
	}
	return found[0], nil
}

// matching returns the recordings that a name may mean. It lists no directory of a channel.
func (a *Archive) matching(name string) ([]Ref, error) {
	channel, session := SplitName(name)
	r, isValid := disk.ParseSession(cmp.Or(channel, "any"), session) // The parser needs some channel; the selection ignores "any".
	if !isValid {
		return nil, nil
	}
	s := disk.Selection{Channel: channel, Session: &r.Session, Take: r.Take}
	found, err := a.selected(s)
	if err != nil || len(found) > 0 {
		return found, err
	}
	// The folder of the recording may have been deleted by hand. The audit log still names it, and a load then lists it with
	// that fault. If the load fails, the recording is just not found.
	_ = a.loadIndexed(func(x *index.Index) []Ref { return x.Named(r.Session) })
	return a.selected(s)
}

// NotFound returns an error that wraps ErrNotFound, and suggests the recordings with the most similar names.
func (a *Archive) NotFound(name string) error {
	refs, _ := a.Refs("") // They are only a hint.
	return fmt.Errorf("%w: %s; the archive has %s", ErrNotFound, name, disk.SomeOf(disk.SimilarFirst(refs, name)))
}

// Takes lists the recordings of a session on a channel, oldest first.
func (a *Archive) Takes(channel string, s moldcast.Session) ([]Ref, error) {
	return a.selected(disk.Selection{Channel: channel, Session: &s})
}

// Refs lists the recordings of a channel by session and take. An empty channel selects
// all channels. It opens no recording.
func (a *Archive) Refs(channel string) ([]Ref, error) {
	return a.selected(disk.Selection{Channel: channel})
}

func (a *Archive) selected(s disk.Selection) ([]Ref, error) {
	refs, err := a.backend.List(s)
	return sortedRefs(refs), err
}

// Ambiguous returns an error that wraps ErrAmbiguous, and lists what a name may mean.
func Ambiguous(name string, candidates []Ref) error {
	return fmt.Errorf("%w: %s; name one of %s", ErrAmbiguous, name, disk.SomeOf(candidates))
}

// lastTake returns the highest take of a session on a channel, or 0.
func (a *Archive) lastTake(channel string, s moldcast.Session) (int, error) {
	takes, err := a.Takes(channel, s)
	if len(takes) == 0 {
		return 0, err
	}
	return takes[len(takes)-1].Take, err
}
