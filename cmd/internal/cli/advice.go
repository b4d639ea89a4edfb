package cli

import (
	"regexp"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// Errors and notes recommend commands, such as `moldtape verify`. The packages that write them do not know how the user has
// named the archive, so a pasted command would use ./archive. This file adds the user's flags when such a text is printed.

// archiveCommand matches a command in backticks (\x60) that works on an archive.
var archiveCommand = regexp.MustCompile(`\x60moldtape (audit|backup|book|cat|diff|evidence|export|hold|hours|import|prune|release|repair|replay|sessions|show|snapshot|verify)\b[^\x60]*\x60`)

// needsNoArchive matches a command that names its archive itself, or only prints its help.
var needsNoArchive = regexp.MustCompile(` --(archive|config|help)\b`)

// addToCommands appends flags to each quoted command in text that would otherwise use the default archive.
func addToCommands(text, flags string) string {
	return archiveCommand.ReplaceAllStringFunc(text, func(command string) string {
		if needsNoArchive.MatchString(command) {
			return command
		}
		return strings.TrimSuffix(command, "`") + flags + "`"
	})
}

// archiveFlags returns the flags, each after a space, that give a recommended command the archive of this one.
func (e *env) archiveFlags() (flags string) {
	if e.cfg == nil || e.archiveIsFile() { // The flags or the configuration are wrong, so they must not be repeated.
		return ""
	}
	if e.configFile != "" {
		flags = " --config " + term.ShellWord(e.configFile)
	}
	if e.hasOverride("archive") {
		flags += " --archive " + term.ShellWord(e.cfg.Archive)
	}
	return flags
}
