package moldcast

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// SessionSize is the length of a session name on the wire.
const SessionSize = 10

// Session names a sequence of messages. Its 10 bytes are opaque and compared whole.
// A shorter name is padded on the right with spaces.
type Session [SessionSize]byte

// ErrSessionName is returned by ParseSession.
var ErrSessionName = errors.New("session name")

// String returns the form that ParseSession reads. Trailing spaces are removed, but
// a blank name is %20. The bytes '%', '/', '@' and those outside '!'..'~' become
// %XX. The result is safe in a URL path, and as a file name with a suffix.
func (s Session) String() string {
	name := bytes.TrimRight(s[:], " ")
	if len(name) == 0 {
		return "%20"
	}
	const hex = "0123456789ABCDEF"
	b := make([]byte, 0, 3*SessionSize)
	for _, c := range name {
		if c == '%' || needsEscape(rune(c)) {
			b = append(b, '%', hex[c>>4], hex[c&15])
			continue
		}
		b = append(b, c)
	}
	return string(b)
}

func needsEscape(c rune) bool { return c < '!' || c > '~' || c == '/' || c == '@' }

// MarshalText returns the same text as String.
func (s Session) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads a name as ParseSession does.
func (s *Session) UnmarshalText(b []byte) (err error) {
	*s, err = ParseSession(string(b))
	return err
}

// ParseSession reads a name of 1 to 10 bytes and pads it on the right with spaces.
// Any byte may be written as %XX. Errors wrap ErrSessionName.
func ParseSession(text string) (Session, error) {
	s := Session{' ', ' ', ' ', ' ', ' ', ' ', ' ', ' ', ' ', ' '}
	bad := func(why string) (Session, error) {
		return Session{}, fmt.Errorf("%w %q: %s; want 1 to 10 printable characters, other bytes as %%XX", ErrSessionName, text, why)
	}
	name, err := url.PathUnescape(text)
	switch wrong := strings.IndexFunc(text, needsEscape); {
	case wrong >= 0:
		return bad(fmt.Sprintf("character %q", text[wrong]))
	case err != nil:
		return bad("invalid escape")
	case len(name) > SessionSize:
		return bad("longer than 10 bytes")
	case name == "":
		return bad("empty")
	}
	copy(s[:], name)
	return s, nil
}
