// Package compat has the two rules for files that a later version of moldtape has written, such as after a downgrade. A newer
// format is refused, because this version could misread or damage it. Within the same format, an unknown JSON member is kept
// when a file is replaced. See "Versions" in cmd/manual/15-format.md.
package compat

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"
)

const (
	// Format is the format that this program writes, and the highest that it reads.
	Format = 4

	// Needs is the first release that reads Format.
	Needs = "1.0.0"
)

// ErrNewer means that only a later version can read a file. That is never damage.
var ErrNewer = errors.New("upgrade moldtape")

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

// Rewrite encodes a struct that replaces the JSON object old. It keeps the members of old for
// which the struct has no field, except the checksum. An invalid old object has none.
func Rewrite(old []byte, value any) []byte {
	object, _ := json.Marshal(value) // Its fields are numbers, texts and bytes.
	var unknown map[string]json.RawMessage
	_ = json.Unmarshal(old, &unknown) // An invalid object leaves it empty.
	delete(unknown, "crc")            // The old checksum does not fit the new content.
	for field := range reflect.TypeOf(value).Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		delete(unknown, name)
	}
	if len(unknown) == 0 {
		return object
	}
	more, _ := json.Marshal(unknown)                                   // It was read from JSON.
	return fmt.Appendf(nil, "%s,%s", object[:len(object)-1], more[1:]) // This joins {A} and {B} to {A,B}.
}
