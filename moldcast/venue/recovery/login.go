package recovery

import (
	"fmt"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/escape"
)

// Login identifies a client to a venue's recovery or snapshot service. It is read from a file, and is printed and logged
// without its password.
type Login struct {
	SubID    string // only at Cboe
	User     string // at NYSE the source ID
	Password string // not at NYSE
}

func (l Login) String() string {
	if l.SubID == "" {
		return l.User
	}
	return l.SubID + ":" + l.User
}

// GoString hides the password from %#v.
func (l Login) GoString() string { return l.String() }

// MarshalText hides the password from JSON and from logs.
func (l Login) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// loginWidths are in characters. The default feed, MoldUDP64, has a login only for Nasdaq's snapshot service GLIMPSE.
var loginWidths = map[string]struct{ user, password int }{CME: {100, 100}, moldcast.DefaultFeed: {6, 10}}

// ParseLogin reads one line of a login file. Its errors quote no part of the line, because it has a password.
func ParseLogin(feed, line string) (Login, error) {
	var l Login
	var form string
	var valid bool
	line = strings.TrimSpace(line)
	switch feed {
	case Cboe:
		form = "SUBID:USER:PASSWORD, of at most 4, 4 and 10"
		if parts := strings.SplitN(line, ":", 3); len(parts) == 3 {
			l = Login{SubID: parts[0], User: parts[1], Password: parts[2]}
		}
		valid = fits(l.SubID, 4) && fits(l.User, 4) && (l.Password == "" || fits(l.Password, 10))
	case NYSE:
		form = "SOURCEID, of at most 10"
		l.User = line
		valid = fits(line, nyseIDSize) && !strings.Contains(line, ":")
	case CME, moldcast.DefaultFeed:
		most := loginWidths[feed]
		form = fmt.Sprintf("USER:PASSWORD, of at most %d and %d", most.user, most.password)
		l.User, l.Password, _ = strings.Cut(line, ":")
		valid = fits(l.User, most.user) && fits(l.Password, most.password)
	default:
		return Login{}, fmt.Errorf("the feed %s has no login", feed)
	}
	if !valid {
		return Login{}, fmt.Errorf("a login of %s is one line: want %s printable characters", feed, form)
	}
	return l, nil
}

// fits reports whether text is not empty, and survives unchanged in a padded field of that width.
func fits(text string, width int) bool {
	unprintable := strings.ContainsFunc(text, escape.IsUnprintable)
	return text != "" && len(text) <= width && !unprintable && text == strings.TrimSpace(text)
}
