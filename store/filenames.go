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

// FileNames turns the printed names of channels and sessions into file names for one folder that a user hands over, such as
// an export. The results are legal on Windows, and differ by more than their case, so no file overwrites another there. Begin
// each folder with an empty FileNames{}. The map leads from each result, in lower case, to its original.
type FileNames map[string]string

// Of returns the file name for a name. It writes each character that is in the way as %XX, as a printed session does, so the
// original can be read back: "a:b" becomes "a%3Ab". The same name always gets the same result.
func (taken FileNames) Of(name string) string {
	legal := illegalOnWindows.ReplaceAllStringFunc(name, escape)
	owner, isTaken := taken[strings.ToLower(legal)]
	collides := isTaken && owner != name
	if collides || deviceOfWindows.MatchString(legal) { // Escaped letters have no case, and spell no device such as "nul".
		legal = escapeOrLetter.ReplaceAllStringFunc(legal, escape)
	}
	taken[strings.ToLower(legal)] = name
	return legal
}

// escape returns %XX for one character. It leaves an earlier %XX as it is.
func escape(character string) string {
	if len(character) > 1 {
		return character
	}
	return fmt.Sprintf("%%%02X", character[0])
}
