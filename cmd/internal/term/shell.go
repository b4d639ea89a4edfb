package term

import (
	"regexp"
	"slices"
	"strings"
)

var plainWord = regexp.MustCompile(`^[\w%+,./:@-]+$`)

// ShellWord quotes a text, if a shell would not take it as one literal word.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// Commander returns a function that writes a command line of moldtape, which a user can paste into a shell. Reports use it
// to suggest the next step. Each line gets the common flags, such as --archive DIR.
func Commander(common ...string) func(verb, recording string, flags ...string) string {
	return func(verb, recording string, flags ...string) string {
		words := slices.Concat([]string{recording}, flags, common)
		if strings.HasPrefix(recording, "-") { // The name would be read as a flag, so it goes behind "--".
			words = slices.Concat(flags, common, []string{"--", recording})
		}
		line := "moldtape " + verb
		for _, word := range words {
			line += " " + ShellWord(word)
		}
		return line
	}
}
