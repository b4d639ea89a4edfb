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

// ShellWords returns the ShellWord of each word, each after a space.
func ShellWords(words []string) (text string) {
	for _, word := range words {
		text += " " + ShellWord(word)
	}
	return text
}

// Commander returns a function that writes a command line of moldtape, which a user can paste into a shell. Reports use it
// to suggest the next step. Each line gets the common flags, such as --archive DIR.
func Commander(common ...string) func(verb, recording string, flags ...string) string {
	return func(verb, recording string, flags ...string) string {
		words := slices.Concat([]string{recording}, flags, common)
		if strings.HasPrefix(recording, "-") { // The name would be read as a flag, so it goes behind "--".
			words = slices.Concat(flags, common, []string{"--", recording})
		}
		return "moldtape " + verb + ShellWords(words)
	}
}

// archiveCommand matches a command in backticks (\x60) that works on an archive.
var archiveCommand = regexp.MustCompile(`\x60moldtape (audit|backup|book|cat|diff|evidence|export|hold|hours|import|prune|release|repair|replay|sessions|show|snapshot|verify)\b[^\x60]*\x60`)

// needsNoArchive matches a command that names its archive itself, or only prints its help.
var needsNoArchive = regexp.MustCompile(` --(archive|config|help)\b`)

// AddToCommands appends flags, which are a result of ShellWords, to each quoted command in text that would otherwise use the
// default archive. For example, "run `moldtape verify`" becomes "run `moldtape verify --archive /data`".
func AddToCommands(text, flags string) string {
	return archiveCommand.ReplaceAllStringFunc(text, func(command string) string {
		if needsNoArchive.MatchString(command) {
			return command
		}
		return strings.TrimSuffix(command, "`") + flags + "`"
	})
}
