package store

import (
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// Find resolves CHANNEL/SESSION or SESSION. Both may end in @TAKE; the default
// is take 1. Errors wrap ErrNotFound or ErrAmbiguous and list the candidates.
func (a *Archive) Find(name string) (Ref, error) {
	refs, err := a.Refs("")
	if err != nil {
		return Ref{}, err
	}
	found := disk.Matching(refs, name)
	if len(found) == 0 && a.TakeInventory() == nil { // The recording may have been deleted.
		refs, _ = a.Refs("") // It has just succeeded.
		found = disk.Matching(refs, name)
	}
	switch len(found) {
	case 0:
		return Ref{}, fmt.Errorf("%w: %s; the archive has %s", ErrNotFound, name, disk.SomeOf(disk.SimilarFirst(refs, name)))
	case 1:
		return found[0], nil
	}
	return Ref{}, Ambiguous(name, found)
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
	refs, err := a.backend.Refs(s)
	slices.SortFunc(refs, Ref.Compare)
	return slices.Compact(refs), err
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
