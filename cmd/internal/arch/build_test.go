package arch

import (
	"go/build"
	"path"
	"regexp"
	"strings"
	"testing"
)

func TestGoInstallInstallsOnlyMoldtape(t *testing.T) {
	for _, f := range programFiles(t) {
		const otherModule = "cmd/internal/bench/peers"
		if f.syntax.Name.Name != "main" || f.pkg() == "cmd/moldtape" || f.pkg() == otherModule {
			continue
		}
		if isBuilt, err := build.Default.MatchFile(path.Join(repository, f.pkg()), path.Base(f.path)); isBuilt || err != nil {
			t.Errorf("%s is a program without a build tag (%v)", f.path, err)
		}
	}
}

// With cgo, Pebble compiles a C library that a release does not contain.
func TestTheGuidesBuildWhatAReleaseBuilds(t *testing.T) {
	command := regexp.MustCompile(`\S* ?\bgo (build|install|run|test) `)
	for _, name := range []string{"README.md", "cmd/manual/01-install.md"} {
		for _, found := range command.FindAllString(contentOf(t, name), -1) {
			if !strings.Contains(found, "CGO_ENABLED=0") {
				t.Errorf("%s has %q without CGO_ENABLED=0", name, found)
			}
		}
	}
}
