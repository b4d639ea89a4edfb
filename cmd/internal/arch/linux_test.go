package arch

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const linuxOnly = "moldcast/support/linuxonly"

func TestOnAnotherSystemTheBuildFailsWithOneSentence(t *testing.T) {
	for _, system := range []string{"darwin", "windows"} {
		// With -n, go only lists its steps. Together, the two commands spare us compiling the runtime for that system.
		goBuild := func(args ...string) (string, error) {
			c := exec.Command("go", append([]string{"build", "-o", os.DevNull}, args...)...)
			c.Dir = repository
			c.Env = append(os.Environ(), "GOOS="+system, "GOARCH=arm64", "CGO_ENABLED=0", "GOFLAGS=") // The test itself may run with -race.
			output, err := c.CombinedOutput()
			return string(output), err
		}
		steps, err := goBuild("-n", "-buildvcs=false", "./cmd/moldtape")
		if err != nil || !strings.Contains(steps, "# "+module+"/"+linuxOnly) || strings.Count(steps, "\n# "+module) != 2 {
			t.Errorf("on %s, the program must consist of %s alone: %v\n%.2000s", system, linuxOnly, err, steps)
		}
		output, err := goBuild("./" + linuxOnly)
		if err == nil || strings.Count(output, "\n") != 2 || !strings.Contains(output, "moldtape needs Linux") { // The first line names the package.
			t.Errorf("on %s: %v\n%s", system, err, output)
		}
	}
}

// A program that imports one of our packages gets that sentence too, and only if the package needs Linux.
func TestOnlyThePackagesThatCallLinuxDemandIt(t *testing.T) {
	callers := map[string]bool{}
	for _, e := range importsOf(programFiles(t)) {
		if e.to == "golang.org/x/sys/unix" {
			callers[e.from] = true
		}
	}
	for pkg := range callers {
		if !slices.Contains(linkedBy(t, pkg), linuxOnly) {
			t.Errorf("%s calls Linux; import %s", pkg, linuxOnly)
		}
	}
	for _, e := range importsOf(programFiles(t)) {
		if e.to == linuxOnly && !callers[e.from] && e.from != "cmd/moldtape" {
			t.Errorf("%v, but does not call Linux", e)
		}
	}
}
