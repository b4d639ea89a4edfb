package disk

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
)

// A Ref names a recording: one take of a session on a channel.
//
// A channel is the user's name for a feed, and a session is the venue's name for one series of sequence numbers. If the
// sender restarts under the same session name, a new take begins. Takes are counted from 1. So "itch/DAY1@2" is the second
// take of DAY1, and its files lie in recordings/itch/DAY1@2.
type Ref struct {
	Channel string
	Session moldcast.Session
	Take    int
}

// String returns CHANNEL/SESSION, with @TAKE unless the take is 1. A session that is named
// like a time always has its take, because commands would read the name as that time.
func (r Ref) String() string {
	session := r.Session.String()
	if r.Take == 1 && !isTime(session) {
		return r.Channel + "/" + session
	}
	return r.Exact()
}

// Exact returns the name with its take. That name never means another recording.
func (r Ref) Exact() string { return r.Channel + "/" + r.base() }

var timePattern = regexp.MustCompile(`^(latest|yesterday|\d{4}-\d\d-\d\d)$`)

func isTime(name string) bool {
	// Each match has one of these characters. That test is much faster, and it rules out the usual names.
	return strings.ContainsAny(name, "ly-") && timePattern.MatchString(name)
}

// base returns SESSION@TAKE.
func (r Ref) base() string { return r.Session.String() + "@" + strconv.Itoa(r.Take) }

// Dir returns the directory of the recording below the root.
func (r Ref) Dir() string { return RecordingsDir + "/" + r.Channel + "/" + r.base() }

// File returns the name below the root of a file of the recording.
func (r Ref) File(name string) string { return r.Dir() + "/" + name }

// MayBeIn reports whether the recording is of a channel, or may be of one of its units (parts of a feed with their own
// numbers) or lines (its redundant copies), whose names have the form CHANNEL.SUFFIX.
// The channel "" matches each recording.
func (r Ref) MayBeIn(channel string) bool {
	suffix, hasPrefix := strings.CutPrefix(r.Channel, channel)
	return channel == "" || hasPrefix && (suffix == "" || suffix[0] == '.')
}

// Valid reports whether the channel and the take can be stored.
func (r Ref) Valid() bool { return ValidChannel(r.Channel) && r.Take >= 1 && r.Take <= math.MaxInt32 }

// Compare orders recordings by channel, session and take.
func (r Ref) Compare(o Ref) int {
	return cmp.Or(cmp.Compare(r.Channel, o.Channel), bytes.Compare(r.Session[:], o.Session[:]), cmp.Compare(r.Take, o.Take))
}

const channelCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._:-"

// ValidChannel reports whether name has 1 to 64 of the characters A-Z a-z 0-9
// . _ : - and is neither "." nor "..".
func ValidChannel(name string) bool {
	isReserved := slices.Contains([]string{"", ".", ".."}, name)
	return !isReserved && len(name) <= 64 && strings.TrimLeft(name, channelCharacters) == ""
}

// ParseRef reads the result of Ref.String.
func ParseRef(name string) (r Ref, ok bool) {
	channel, session, _ := strings.Cut(name, "/")
	return ParseSession(channel, session)
}

// ParseSession reads SESSION or SESSION@TAKE as a recording of a channel.
func ParseSession(channel, name string) (r Ref, ok bool) {
	session, take, hasTake := strings.Cut(name, "@")
	r = Ref{Channel: channel, Take: 1}
	var err error
	r.Session, err = moldcast.ParseSession(session)
	if err == nil && hasTake {
		r.Take, err = strconv.Atoi(take)
	}
	return r, err == nil && r.Valid()
}

// A Selection names some recordings. Its zero value names all.
type Selection struct {
	Channel string            // "" for each
	Session *moldcast.Session // nil for each
	Take    int               // 0 for each; another value needs a Session
}

// Has reports whether r is selected.
func (s Selection) Has(r Ref) bool {
	hasChannel := s.Channel == "" || s.Channel == r.Channel
	hasSession := s.Session == nil || *s.Session == r.Session
	hasTake := s.Take == 0 || s.Take == r.Take
	return hasChannel && hasSession && hasTake
}

// Recordings lists the selected recordings that have a directory. It parses only their
// names, because a capture waits for it at the start of each take.
func (d Dir) Recordings(s Selection) (refs []Ref, err error) {
	prefix := ""
	if s.Session != nil {
		prefix = s.Session.String() + "@"
	}
	channels := []string{s.Channel}
	if s.Channel == "" {
		channels, err = d.List(RecordingsDir)
		if err != nil {
			return nil, err
		}
	}
	for _, channel := range channels {
		if s.Take != 0 { // The name is known, so the directory need not be listed.
			named := []Ref{{channel, *s.Session, s.Take}}
			refs = append(refs, slices.DeleteFunc(named, func(r Ref) bool { return !r.Valid() || d.Missing(r.Dir()) })...)
			continue
		}
		names, err := d.List(RecordingsDir + "/" + channel)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			if r, ok := ParseSession(channel, name); ok && r.base() == name { // Only our own spelling counts.
				refs = append(refs, r)
			}
		}
	}
	return refs, nil
}

// SimilarFirst moves the recordings whose channel or session begins with the first part of name
// to the front, because an error lists only a few.
func SimilarFirst(refs []Ref, name string) []Ref {
	word, _, _ := strings.Cut(name, "/")
	var similar, others []Ref
	for _, r := range refs {
		if strings.Contains("/"+r.String(), "/"+word) {
			similar = append(similar, r)
		} else {
			others = append(others, r)
		}
	}
	return append(similar, others...)
}

// SomeOf lists the first items for an error message.
func SomeOf[T any](items []T) string {
	const most = 10
	var names []string
	for _, item := range items {
		names = append(names, fmt.Sprint(item))
	}
	return cmp.Or(brief.List(names, most, ", "), "none")
}
