package cli

import (
	"context"
	"io"
	"regexp"
	"runtime"
	"runtime/debug"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// release is the only place that has the version number. The script .ci/release reads this line.
const release = "1.3.0"

// versionResult is "version --json".
type versionResult struct {
	Version string `json:"version"`
}

func newVersionCommand(e *env) command {
	return command{
		use:         "version",
		short:       "Print the version.",
		example:     "moldtape version\nmoldtape version --json",
		loadsItself: true, // It needs no configuration.
		run: func(context.Context, []string) error {
			return e.printResult(versionResult{version()}, func(w io.Writer) { term.Fprintln(w, "moldtape version", version()) })
		},
	}
}

// version returns the version of moldtape, its commit and the version of Go.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	return release + " (commit " + commitOf(info) + ", " + runtime.Version() + ")"
}

// commitOf returns "unknown" if Go has recorded no commit, as with go run or without git.
func commitOf(info *debug.BuildInfo) string {
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	commit := settings["vcs.revision"]
	switch {
	case commit != "" && settings["vcs.modified"] == "true":
		return commit + " with changes"
	case commit != "":
		return commit
	case info.Main.Sum != "":
		// After go install MODULE@VERSION, the version is a tag, or it ends with a time and a commit.
		return regexp.MustCompile(`.*\d{14}-`).ReplaceAllString(info.Main.Version, "")
	}
	return "unknown"
}
