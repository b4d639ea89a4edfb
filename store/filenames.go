package store

import (
	"fmt"
	"regexp"
	"strings"
)

var (
	illegalOnWindows = regexp.MustCompile(`[<>:"\\|?*]|[. ]$`)
	deviceOfWindows  = regexp.MustCompile(`(?i)^(con|prn|aux|nul|com\d|lpt\d|conin\$|conout\$)(\.|$)`)
	escapeOrLetter   = regexp.MustCompile(`%..|[A-Za-z]`)
)

// FileNames turns the printed names of channels and sessions into names for one folder that a user
// hands over. They are legal on Windows, and differ by more than their case. It maps each result in
// lower case to its original.
type FileNames map[string]string

// Of writes each character that is in the way as %XX, as a printed session does. So the original
// can be read back. The same name always gets the same result.
func (taken FileNames) Of(name string) string {
	legal := illegalOnWindows.ReplaceAllStringFunc(name, escape)
	owner, isTaken := taken[strings.ToLower(legal)]
	if isTaken && owner != name || deviceOfWindows.MatchString(legal) {
		legal = escapeOrLetter.ReplaceAllStringFunc(legal, escape)
	}
	taken[strings.ToLower(legal)] = name
	return legal
}

// escape leaves an earlier %XX as it is.
func escape(character string) string {
	if len(character) > 1 {
		return character
	}
	return fmt.Sprintf("%%%02X", character[0])
}
