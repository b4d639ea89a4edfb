// Package compat has the two rules for files that a later version of moldtape has written. A newer format is refused, because
// this version could misread or damage it. Within the same format, a file with an unknown record or JSON member is read, but
// not rewritten. See "Versions" in cmd/manual/15-format.md.
package compat

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
)

const (
	// Format is the format that this program writes, and the highest that it reads.
	Format = 4

	// Needs is the first release that reads Format.
	Needs = "1.0.0"
)

// ErrNewer means that only a later version can read a file. That is never damage.
var ErrNewer = errors.New("upgrade moldtape")

// ErrUnknown means that a file is not rewritten, because that would drop something that this version does not understand.
var ErrUnknown = errors.New("this version does not understand it; upgrade moldtape")

// releasePattern matches a version number. A member "needs" with any other text is not printed, because it could
// control the terminal.
var releasePattern = regexp.MustCompile(`^[0-9][0-9A-Za-z.+~-]{0,31}$`)

// Check returns an error that wraps ErrNewer if a JSON object declares a newer format. It
// ignores the other members, because that format may give them other types.
func Check(object []byte) error {
	if !bytes.Contains(object, []byte(`"format"`)) { // This saves the decoding of a long log.
		return nil
	}
	var declared struct {
		Format uint64 `json:"format"`
		Needs  string `json:"needs"`
	}
	_ = json.Unmarshal(object, &declared) // The caller decodes the object too, and reports an error.
	if declared.Format <= Format {
		return nil
	}
	needed := "a later moldtape"
	if releasePattern.MatchString(declared.Needs) {
		needed = "moldtape " + declared.Needs + " or later"
	}
	return fmt.Errorf("format %d needs %s, and this one reads format %d; %w", declared.Format, needed, Format, ErrNewer)
}

// CheckMembers returns an error that wraps ErrUnknown if a member of a JSON object, at any depth, would be lost when decoded
// is written in its place. The caller has decoded the object into that value.
//
// It encodes the value again, because a strict decoder would not look into types that decode themselves.
func CheckMembers(object []byte, decoded any) error {
	encoded, err := json.Marshal(decoded)
	if err != nil || bytes.Equal(encoded, object) {
		return err
	}
	var stored, rewritten any
	if err := errors.Join(json.Unmarshal(object, &stored), json.Unmarshal(encoded, &rewritten)); err != nil {
		return err
	}
	if path, isLost := lostMember(stored, rewritten); isLost {
		return fmt.Errorf("it has the member %.100q, and %w", path[1:], ErrUnknown)
	}
	return nil
}

// lostMember returns the path of a value that stored has and rewritten lacks, such as ".facts.doubts.state". An empty value is
// never lost, because the format reads an absent member as empty, and releases differ in which ones they leave out.
func lostMember(stored, rewritten any) (path string, isLost bool) {
	switch stored := stored.(type) {
	case map[string]any:
		members, _ := rewritten.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(stored)) {
			if path, isLost := lostMember(stored[name], members[name]); isLost {
				return "." + name + path, true
			}
		}
		return "", false
	case []any:
		elements, _ := rewritten.([]any)
		if len(elements) < len(stored) {
			return "", true
		}
		for i := range stored {
			if path, isLost := lostMember(stored[i], elements[i]); isLost {
				return path, true
			}
		}
		return "", false
	}
	return "", rewritten == nil && !slices.Contains(emptyValues, stored)
}

// emptyValues are the decoded forms of the zero values of Go. The last one is a date.
var emptyValues = []any{nil, false, 0.0, "", "0001-01-01T00:00:00Z"}
