package term

import (
	"testing"
)

func TestArrowsAreOneKey(t *testing.T) {
	for input, want := range map[string]string{
		"+ q":                      "+ q",
		"\x1b[C\x1b[D\x1b[A\x1bOB": "→←↑↓",
		"\x1b[C.\x1b[":             "→.\x1b[",
	} {
		if got := arrows.Replace(input); got != want {
			t.Errorf("%q: got %q, want %q", input, got, want)
		}
	}
}
