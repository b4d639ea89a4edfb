package term

import (
	"slices"
	"testing"
)

func TestArrowsAreOneKey(t *testing.T) {
	for input, want := range map[string][]string{
		"+ q":                      {"+", " ", "q"},
		"\x1b[C\x1b[D\x1b[A\x1bOB": {"right", "left", "up", "down"},
		"\x1b[C.\x1b[":             {"right", ".", "\x1b", "["},
	} {
		var got []string
		splitKeys([]byte(input), func(key string) { got = append(got, key) })
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", input, got, want)
		}
	}
}
