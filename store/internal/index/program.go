package index

import (
	"crypto/rand"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
)

const module = "github.com/moldtape/moldtape"

// program identifies the code that computes verdicts in this process. The index caches verdicts, and uses only those that the
// same code has stored, so nobody has to remember to raise a number when a rule changes. It is set at the start, because an
// upgrade replaces the executable.
var program = identifyProgram()

// Program identifies this code for other caches, whose content another version may compute differently.
func Program() string { return program }

// identifyProgram returns the version of this module, such as "v1.3.0". So another Go program that imports
// the same version shares the cache. A build from changed sources has no version, and its executable stands for it.
func identifyProgram() string {
	if version := moduleVersion(); strings.HasPrefix(version, "v") && !strings.HasSuffix(version, "+dirty") {
		return version
	}
	name, _ := os.Executable() // After an error, Stat fails too.
	file, err := os.Stat(name)
	if err != nil {
		return rand.Text() // This matches no other process, so nothing is shared.
	}
	return fmt.Sprint(file.Size(), file.ModTime().UnixNano())
}

// moduleVersion returns "" or "(devel)" if Go has recorded no version.
func moduleVersion() string {
	build, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, m := range append(build.Deps, &build.Main) {
		if m.Path == module && m.Replace == nil {
			return m.Version
		}
	}
	return ""
}
