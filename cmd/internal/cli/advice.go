package cli

import (
	"path/filepath"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store/bucket"
)

// Errors, notes, the log and the status of a node recommend commands, such as `moldtape verify`. The packages that write them do
// not know how the user has named the archive, so a pasted command would use ./archive. This file has the flags that such a
// command needs, and term.AddToCommands adds them when the text is shown.

// archiveArgs returns the arguments that give a recommended command the archive of this one.
func (e *env) archiveArgs() (args []string) {
	if e.cfg == nil || e.archiveIsFile() { // The flags or the configuration are wrong, so they must not be repeated.
		return nil
	}
	if e.configFile != "" {
		args = append(args, "--config", e.pathForAdvice(e.configFile))
	}
	archive := e.cfg.ArchiveName()
	if !bucket.IsURL(archive) {
		archive = e.pathForAdvice(archive)
	}
	dependsOnShell := e.isNode && archive != e.cfg.Archive // The name is relative, or comes from $MOLDTAPE_ARCHIVE.
	if len(e.files.names) == 0 && (e.hasOverride("archive") || dependsOnShell) {
		args = append(args, "--archive", archive)
	}
	return args
}

// archiveFlags returns archiveArgs for a shell, each after a space.
func (e *env) archiveFlags() string { return term.ShellWords(e.archiveArgs()) }

// pathForAdvice returns a path as a recommended command needs it. The user reads the advice of a node in another shell,
// whose working directory is unknown.
func (e *env) pathForAdvice(path string) string {
	if !e.isNode || filepath.IsAbs(path) {
		return path
	}
	if absolute, err := filepath.Abs(path); err == nil {
		return absolute
	}
	return path
}

// commander returns a function that builds the command lines which show suggests, such as one that replays a burst.
// For capture files, they name the recording as FILE/RECORDING.
func (e *env) commander() moment.Commander {
	common := e.archiveArgs()
	if len(e.files.names) == 0 {
		return term.Commander(common...)
	}
	if e.fileFlags.Feed != "" {
		common = append(common, "--feed", e.fileFlags.Feed)
	}
	return func(verb, recording string, flags ...string) string {
		var names []string
		for _, file := range e.files.names {
			names = append(names, file+"/"+recording)
		}
		return term.Commander(common...)(verb, names[0], append(names[1:], flags...)...)
	}
}
