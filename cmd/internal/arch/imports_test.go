package arch

import (
	"fmt"
	"go/build"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/moldtape/moldtape"

// layers gives each folder at the top of the repository its height. Imports point down,
// so folders of the same height never import each other.
var layers = map[string]int{
	"cmd":        3,
	"capture":    2,
	"retransmit": 2,
	"replay":     2,
	"store":      1,
	"moldcast":   0, // It knows no archive.
}

// An edge is one import of one file.
type edge struct {
	file string
	from string // the package of the file
	to   string // without the name of the module, if it is ours
	ours bool
}

func (e edge) String() string { return e.file + " imports " + e.to }

func importsOf(files []sourceFile) []edge {
	var edges []edge
	for _, f := range files {
		for _, spec := range f.syntax.Imports {
			to, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			edges = append(edges, edge{file: f.path, from: f.pkg(), to: to, ours: ours})
		}
	}
	return edges
}

// matches reports whether a pattern names a package. As for the go command, "a/..." is a
// and all packages below it.
func matches(pattern, pkg string) bool {
	root, below := strings.CutSuffix(pattern, "/...")
	return pkg == root || below && strings.HasPrefix(pkg, root+"/")
}

func topFolder(pkg string) string {
	top, _, _ := strings.Cut(pkg, "/")
	return top
}

// checkLayers returns the rule that an import between two of our packages breaks, or nil.
func checkLayers(from, to string) error {
	from, to = topFolder(from), topFolder(to)
	switch {
	case from == to || layers[from] > layers[to]:
		return nil
	case layers[from] == layers[to]:
		return fmt.Errorf("%s and %s never import each other", from, to)
	}
	return fmt.Errorf("imports point down, and %s lies above %s", to, from)
}

func TestImportsPointDown(t *testing.T) {
	files := programFiles(t)
	for _, f := range files {
		if _, known := layers[topFolder(f.path)]; !known {
			t.Errorf("%s lies in no layer", f.path)
		}
	}
	for _, e := range importsOf(files) {
		if !e.ours {
			continue
		}
		if err := checkLayers(e.from, e.to); err != nil {
			t.Errorf("%v: %v", e, err)
		}
	}
}

func TestLayersRefuseImportsUpAndSideways(t *testing.T) {
	for _, c := range []struct {
		from, to string
		ok       bool
	}{
		{"cmd/internal/cli", "replay/books", true},
		{"capture/repair", "store", true},
		{"replay/books/live", "replay/books", true},
		{"capture/importer", "replay/export", false},
		{"replay", "retransmit/venue", false},
		{"retransmit", "capture", false},
		{"moldcast/transport/capfile", "store/reader", false},
		{"store", "capture", false},
		{"replay", "cmd/internal/config", false},
	} {
		if err := checkLayers(c.from, c.to); (err == nil) != c.ok {
			t.Errorf("%s imports %s: got %v, want allowed = %v", c.from, c.to, err, c.ok)
		}
	}
}

// Within moldcast, imports point down this list, and to the package moldcast itself.
var moldcastFolders = []string{"listener", "publisher", "receiver", "transport", "venue", "support"}

func TestImportsPointDownWithinMoldcast(t *testing.T) {
	depth := func(pkg string) int {
		if pkg == "moldcast" {
			return len(moldcastFolders)
		}
		return slices.Index(moldcastFolders, topFolder(strings.TrimPrefix(pkg, "moldcast/")))
	}
	for _, e := range importsOf(programFiles(t)) {
		switch {
		case topFolder(e.from) != "moldcast":
		case depth(e.from) < 0:
			t.Errorf("%s lies in none of the folders %v", e.file, moldcastFolders)
		case e.ours && depth(e.to) < depth(e.from):
			t.Errorf("%v, which does not point down in %v", e, moldcastFolders)
		}
	}
}

// linkedBy returns a package, our packages that it links, and the foreign ones that those import.
func linkedBy(t *testing.T, pkg string) []string {
	edges := importsOf(programFiles(t))
	linked := []string{pkg}
	for i := 0; i < len(linked); i++ {
		for _, e := range edges {
			if e.from == linked[i] && !slices.Contains(linked, e.to) {
				linked = append(linked, e.to)
			}
		}
	}
	return linked
}

// Other programs import these packages, and must build and audit every module that they link. None of the allowed
// packages imports a further module.
func TestTheListenerAndThePublisherLinkFewModules(t *testing.T) {
	allowed := []string{
		"github.com/google/btree",
		"golang.org/x/net/bpf",
		"golang.org/x/net/ipv4",
		"golang.org/x/sys/unix",
		"golang.org/x/time/rate",
	}
	for _, public := range []string{"moldcast/listener", "moldcast/publisher"} {
		for _, pkg := range linkedBy(t, public) {
			isForeign := strings.Contains(topFolder(pkg), ".")
			if isForeign && !slices.Contains(allowed, pkg) {
				t.Errorf("%s links %s, but may link only %v", public, pkg, allowed)
			}
		}
	}
}

func TestTheProgramIsBuiltOnItsFiveLibraries(t *testing.T) {
	linked := linkedBy(t, "cmd/moldtape")
	for _, library := range []string{
		"github.com/cockroachdb/pebble/v2/...",
		"github.com/google/gopacket/...",
		"github.com/klauspost/compress/...",
		"github.com/spf13/cobra",
		"golang.org/x/net/ipv4",
	} {
		if !slices.ContainsFunc(linked, func(pkg string) bool { return matches(library, pkg) }) {
			t.Errorf("the program does not import %s", library)
		}
	}
}

func TestOnlyTheStoreImportsPebble(t *testing.T) {
	for _, e := range importsOf(programFiles(t)) {
		if matches("github.com/cockroachdb/pebble/...", e.to) && !matches("store/...", e.from) {
			t.Errorf("%v; only the store may", e)
		}
	}
}

// A pure package must not use sockets, files, contexts or locks.
var pure = []string{
	"moldcast",
	"moldcast/publisher/quorum",
	"moldcast/receiver/arbiter",
	"moldcast/receiver/arbiter/fill",
	"moldcast/receiver/arbiter/internal/takes",
	"moldcast/receiver/arbiter/merge",
	"moldcast/receiver/continuity",
	"moldcast/receiver/gap",
	"moldcast/receiver/quota",
	"moldcast/support/measure",
	"moldcast/transport/admit",
	"moldcast/transport/dissect",
	"moldcast/transport/impair",
	"moldcast/venue/book",
	"moldcast/venue/feed",
	"moldcast/venue/fields",
	"moldcast/venue/hours",
	"moldcast/venue/mdp",
	"moldcast/venue/recovery",
	"moldcast/venue/soup",
	"replay/pace",
	"store/internal/block",
	"store/internal/inventory",
	"store/internal/judge",
	"store/internal/ledger",
	"store/internal/verdict",
	"store/steady",
}

var impure = []string{"net", "os", "os/signal", "sync", "syscall", "context", "golang.org/x/sys/unix", "golang.org/x/net/ipv4", "net/http"}

func TestPurePackagesDoNoIO(t *testing.T) {
	for _, pkg := range pure {
		if !slices.ContainsFunc(programFiles(t), func(f sourceFile) bool { return f.pkg() == pkg }) {
			t.Errorf("the pure package %s does not exist", pkg)
		}
	}
	for _, e := range importsOf(programFiles(t)) {
		if slices.Contains(pure, e.from) && slices.Contains(impure, e.to) {
			t.Errorf("%v, but the package is pure", e)
		}
	}
}

// Support for tests lies in packages whose names end in "test". It would link the test
// libraries into the program.
func TestOnlyTestsImportHelpers(t *testing.T) {
	isHelper := func(pkg string) bool { return strings.HasSuffix(pkg, "test") }
	for _, e := range importsOf(programFiles(t)) {
		isForTests := e.ours && isHelper(e.to) || matches("testing/...", e.to)
		if isForTests && !isHelper(e.from) {
			t.Errorf("%v, which is only for tests", e)
		}
	}
}

// Property tests draw a random seed unless their package imports envtest.
func TestPropertyTestsHaveFixedSeeds(t *testing.T) {
	const envtest = module + "/moldcast/support/envtest"
	folders := map[string]bool{}
	for _, name := range repositoryFiles(t, "_test.go") {
		folders[path.Dir(name)] = true
	}
	for folder := range folders {
		pkg, err := build.ImportDir(path.Join(repository, folder), 0)
		if err != nil {
			t.Fatal(err)
		}
		inTests := slices.Concat(pkg.TestImports, pkg.XTestImports)
		if slices.Contains(inTests, "pgregory.net/rapid") && !slices.Contains(inTests, envtest) {
			t.Errorf("%s has property tests with a random seed: import %s in one test file", folder, envtest)
		}
	}
}
