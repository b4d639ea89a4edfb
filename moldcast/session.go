package moldcast

import (
	"errors"
	"fmt"
	"strconv"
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
	n := SessionSize
	for n > 0 && s[n-1] == ' ' {
		n--
	}
	if n == 0 {
		return "%20"
	}
	const hex = "0123456789ABCDEF"
	b := make([]byte, 0, 3*SessionSize)
	for _, c := range s[:n] {
		if c < '!' || c > '~' || c == '%' || c == '/' || c == '@' {
			b = append(b, '%', hex[c>>4], hex[c&15])
			continue
		}
		b = append(b, c)
	}
	return string(b)
}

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
	n := 0
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c == '%' {
			if i+2 >= len(text) {
				return bad("incomplete escape")
			}
			value, err := strconv.ParseUint(text[i+1:i+3], 16, 8)
			if err != nil {
				return bad("invalid escape " + text[i:i+3])
			}
			c = byte(value)
			i += 2
		} else if c < '!' || c > '~' || c == '/' || c == '@' {
			return bad(fmt.Sprintf("character %q", rune(c)))
		}
		if n == SessionSize {
			return bad("longer than 10 bytes")
		}
		s[n] = c
		n++
	}
	if n == 0 {
		return bad("empty")
	}
	return s, nil
}
