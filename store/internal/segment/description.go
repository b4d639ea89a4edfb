package segment

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// The Summary of a segment is stored twice: in the seal inside the file, and as a copy in the manifest or in the seal object
// of a bucket. Readers use the copy, but the SHA-256 in the audit log covers only the file. Whoever edits the copy and corrects
// its checksum could therefore hide a loss. This file lets a verification compare the two.

// ReadSummary is ReadSeal without the traffic counts, which take most of the time to decode.
func ReadSummary(open disk.Opener) (s Summary, err error) {
	f, err := open()
	if err != nil {
		return s, err
	}
	defer f.Close()
	err = withPebble(f, func(r *sstable.Reader) error {
		value, err := valueOf(r, keySeal)
		if err != nil {
			return err
		}
		unzipped, err := gzip.NewReader(bytes.NewReader(value))
		if err != nil {
			return err
		}
		return json.NewDecoder(unzipped).Decode(&s)
	})
	s.LineSeconds = nil // In a seal, this JSON member is a part of the traffic counts, and not of the Summary.
	return s, err
}

// requiredMembers are the optional JSON members whose removal could hide a loss. Version 1.0 knows them all, so no honest copy
// lacks one. Never add a newer member: the copies that earlier releases have stored may lack it.
var requiredMembers = []string{
	"doubts", "holes", "lost_marks", "start", "known", "end", "refused", "name", "stranger",
	"captures", "fills", "imports", "untimed", "unfinished",
}

// IsCopyOf reports whether s is a true copy of the summary in a seal. The copy may lack members that its writer did not know;
// see cmd/manual/15-format.md.
func (s *Summary) IsCopyOf(sealed *Summary) bool {
	copied, original := s.Encode(), sealed.Encode()
	return bytes.Equal(copied, original) || isCopy(decodeAny(copied), decodeAny(original))
}

// Encode returns the summary as JSON.
func (s *Summary) Encode() []byte {
	encoded, _ := json.Marshal(s) // The summary was decoded from JSON, so it can be encoded.
	return encoded
}

func decodeAny(encoded []byte) (value any) {
	d := json.NewDecoder(bytes.NewReader(encoded))
	d.UseNumber()        // A float64 would round times and sequence numbers.
	_ = d.Decode(&value) // The result of Encode is always valid.
	return value
}

// isCopy compares two JSON values.
func isCopy(copied, original any) bool {
	switch original := original.(type) {
	case []any:
		list, _ := copied.([]any)
		return slices.EqualFunc(list, original, isCopy)
	case map[string]any:
		members, _ := copied.(map[string]any) // An absent object counts as an empty one.
		return isCopyOfObject(members, original)
	}
	return copied == original
}

// isCopyOfObject accepts a copy that adds no member, changes none, and lacks none of the required ones.
func isCopyOfObject(copied, original map[string]any) bool {
	for name := range copied {
		if _, exists := original[name]; !exists {
			return false
		}
	}
	for name, value := range original {
		_, isCopied := copied[name]
		_, isObject := value.(map[string]any) // An object may contain required members, so it is compared even if the copy lacks it.
		mustMatch := isCopied || isObject || slices.Contains(requiredMembers, name)
		if mustMatch && !isCopy(copied[name], value) {
			return false
		}
	}
	return true
}
