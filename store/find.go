package store

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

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
	var found []Ref
	for _, r := range refs {
		if named, ok := disk.ParseSession(r.Channel, strings.TrimPrefix(name, r.Channel+"/")); ok && named == r {
			found = append(found, r)
		}
	}
	switch len(found) {
	case 0:
		return Ref{}, fmt.Errorf("%w: %s; the archive has %s", ErrNotFound, name, someOf(similarFirst(refs, name)))
	case 1:
		return found[0], nil
	}
	return Ref{}, Ambiguous(name, found)
}

// similarFirst moves the recordings of the channel or the session in name to the front,
// because an error lists only a few. The channel includes its units and lines.
func similarFirst(refs []Ref, name string) []Ref {
	word, _, _ := strings.Cut(name, "/")
	var similar, others []Ref
	for _, r := range refs {
		if strings.HasPrefix(r.Channel+".", word+".") || strings.HasPrefix(r.Session.String(), word) {
			similar = append(similar, r)
		} else {
			others = append(others, r)
		}
	}
	return append(similar, others...)
}

// someOf lists the first items for an error message.
func someOf[T any](items []T) string {
	const most = 10
	var names []string
	for _, item := range items[:min(len(items), most)] {
		names = append(names, fmt.Sprint(item))
	}
	if len(items) > most {
		names = append(names, fmt.Sprintf("and %d more", len(items)-most))
	}
	return cmp.Or(strings.Join(names, ", "), "none")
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
	return fmt.Errorf("%w: %s; name one of %s", ErrAmbiguous, name, someOf(candidates))
}

// lastTake returns the highest take of a session on a channel, or 0.
func (a *Archive) lastTake(channel string, s moldcast.Session) (int, error) {
	takes, err := a.Takes(channel, s)
	if len(takes) == 0 {
		return 0, err
	}
	return takes[len(takes)-1].Take, err
}
