package store

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// Ref names a recording: one take, counted from 1, of a session on a channel.
type Ref struct {
	Channel string
	Session moldcast.Session
	Take    int
}

// String returns CHANNEL/SESSION, with @TAKE unless the take is 1.
func (r Ref) String() string {
	return strings.TrimSuffix(fmt.Sprintf("%s/%v@%d", r.Channel, r.Session, r.Take), "@1")
}

func (r Ref) dir() string {
	return fmt.Sprintf("%s/%s/%v@%d", recordingsDir, r.Channel, r.Session, r.Take)
}

func (r Ref) file(name string) string { return r.dir() + "/" + name }

func (r Ref) valid() bool { return ValidChannel(r.Channel) && r.Take >= 1 && r.Take <= math.MaxInt32 }

func (r Ref) compare(o Ref) int {
	return cmp.Or(cmp.Compare(r.Channel, o.Channel), bytes.Compare(r.Session[:], o.Session[:]), cmp.Compare(r.Take, o.Take))
}

var channelPattern = regexp.MustCompile(`^[A-Za-z0-9._:-]{1,64}$`)

// ValidChannel reports whether name has 1 to 64 of the characters A-Z a-z 0-9
// . _ : - and is neither "." nor "..".
func ValidChannel(name string) bool {
	return channelPattern.MatchString(name) && name != "." && name != ".."
}

// ParseRef reads the result of Ref.String.
func ParseRef(name string) (r Ref, ok bool) {
	channel, session, found := strings.Cut(name, "/")
	r, ok = parseRef(channel, session)
	return r, ok && found
}

// parseRef reads SESSION or SESSION@TAKE.
func parseRef(channel, name string) (r Ref, ok bool) {
	session, take, hasTake := strings.Cut(name, "@")
	r = Ref{Channel: channel, Take: 1}
	err := r.Session.UnmarshalText([]byte(session))
	if err == nil && hasTake {
		r.Take, err = strconv.Atoi(take)
	}
	return r, err == nil && r.valid()
}

// refs lists, in order, the recordings of a channel whose directory name begins
// with prefix. An empty channel selects all channels.
func (a *Archive) refs(channel, prefix string) (refs []Ref, err error) {
	// After a crash a journal may hold a recording whose directory was lost.
	journals, err := a.listJournals()
	if err != nil {
		return nil, err
	}
	for _, j := range journals {
		for _, r := range j.table().runs {
			if channel == "" || r.ref.Channel == channel && strings.HasPrefix(path.Base(r.ref.dir()), prefix) {
				refs = append(refs, r.ref)
			}
		}
	}
	channels := []string{channel}
	if channel == "" {
		if channels, err = a.dir.list(recordingsDir); err != nil {
			return nil, err
		}
	}
	for _, channel := range channels {
		names, err := a.dir.list(recordingsDir + "/" + channel)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			if r, ok := parseRef(channel, name); ok && path.Base(r.dir()) == name {
				refs = append(refs, r)
			}
		}
	}
	slices.SortFunc(refs, Ref.compare)
	return slices.Compact(refs), nil
}

// Find resolves CHANNEL/SESSION or SESSION. Both may end in @TAKE; the default
// is take 1. Errors wrap ErrNotFound or ErrAmbiguous and list the candidates.
func (a *Archive) Find(name string) (Ref, error) {
	refs, err := a.refs("", "")
	if err != nil {
		return Ref{}, err
	}
	var found []Ref
	for _, r := range refs {
		if named, ok := parseRef(r.Channel, strings.TrimPrefix(name, r.Channel+"/")); ok && named == r {
			found = append(found, r)
		}
	}
	switch len(found) {
	case 0:
		return Ref{}, fmt.Errorf("%w: %s; the archive has %s", ErrNotFound, name, someOf(similarFirst(refs, name)))
	case 1:
		return found[0], nil
	}
	return Ref{}, fmt.Errorf("%w: %s; name one of %s", ErrAmbiguous, name, someOf(found))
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
	return a.refs(channel, s.String()+"@")
}
