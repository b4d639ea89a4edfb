// Package escape makes foreign text safe to print.
package escape

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Plain returns text as one line that cannot control a terminal. All that is not printable
// becomes an escape as in Go: line ends, tabs, controls, marks of direction, and invalid UTF-8.
func Plain(text string) string {
	var plain strings.Builder
	plain.Grow(len(text))
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if unicode.IsPrint(r) && r != utf8.RuneError {
			plain.WriteRune(r)
		} else {
			plain.WriteString(strings.Trim(strconv.Quote(text[:size]), `"`))
		}
		text = text[size:]
	}
	return plain.String()
}

// IsUnprintable reports whether c is anything but printable ASCII, which includes the space.
func IsUnprintable[C byte | rune](c C) bool { return c < ' ' || c > '~' }
