package store

import (
	"strings"
	"time"
)

// This file reads the names that users type. A name is SESSION or CHANNEL/SESSION, and in place of the
// session it may have a word that means a time, such as "latest". Package span resolves those words.

// MeansTime reports whether a name selects recordings by their time, as "itch/latest" does.
func MeansTime(name string) bool {
	_, word := SplitName(name)
	return word == "latest" || MeansDate(name)
}

// MeansDate reports whether a name selects a date, as "itch/yesterday" does.
func MeansDate(name string) bool {
	_, word := SplitName(name)
	return word == "yesterday" || word == "today" || DateIn(name) != ""
}

// DateIn returns the date in a name such as "itch/2026-12-23", or "".
func DateIn(name string) string {
	_, word := SplitName(name)
	if _, err := time.Parse(time.DateOnly, word); err != nil {
		return ""
	}
	return word
}

// DateSpelledBy returns the date that a bare name such as 20261223 or 261223 may mean, or "". Venues name their sessions so.
func DateSpelledBy(name string) string {
	for _, layout := range []string{"20060102", "060102"} {
		if t, err := time.Parse(layout, name); err == nil {
			return t.Format(time.DateOnly)
		}
	}
	return ""
}

// SplitName returns the channel of a name, or "", and the rest.
func SplitName(name string) (channel, word string) {
	if i := strings.IndexByte(name, '/'); i > 0 {
		return name[:i], name[i+1:]
	}
	return "", name
}
