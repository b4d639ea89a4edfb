package arch

import (
	"go/build"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/moldtape/moldtape"

// allowed lists the permitted imports between moldtape's packages. The test fails for any
// package or import that is not listed.
var allowed = map[string][]string{
	"moldcast":                    {},
	"moldcast/hist":               {},
	"moldcast/testenv":            {},
	"moldcast/mcast":              {"moldcast"},
	"moldcast/mcast/mcasttest":    {"moldcast", "moldcast/impair", "moldcast/mcast"},
	"moldcast/quorum":             {"moldcast"},
	"moldcast/linestats":          {"moldcast", "moldcast/counters", "moldcast/hist"},
	"moldcast/listener":           {"moldcast", "moldcast/arbiter", "moldcast/gap", "moldcast/mcast", "moldcast/receiver", "moldcast/soup"},
	"moldcast/soup":               {"moldcast"},
	"moldcast/feed":               {"moldcast"},
	"moldcast/gap":                {"moldcast", "moldcast/hist"},
	"moldcast/arbiter":            {"moldcast", "moldcast/counters", "moldcast/feed", "moldcast/gap", "moldcast/hist", "moldcast/linestats"},
	"moldcast/receiver":           {"moldcast", "moldcast/arbiter", "moldcast/feed", "moldcast/gap", "moldcast/mcast", "moldcast/soup"},
	"capture":                     {"moldcast", "moldcast/feed", "moldcast/soup", "moldcast/arbiter", "moldcast/hist", "moldcast/linestats", "moldcast/mcast", "moldcast/quorum", "moldcast/receiver", "store"},
	"moldcast/capfile":            {"moldcast", "moldcast/feed", "moldcast/capfile/binaryfile", "moldcast/capfile/ndjson"},
	"moldcast/capfile/binaryfile": {"moldcast"},
	"moldcast/capfile/ndjson":     {"moldcast"},
	"replay/export":               {"moldcast", "moldcast/feed", "moldcast/capfile", "store"},
	"capture/importer":            {"moldcast", "moldcast/feed", "moldcast/arbiter", "moldcast/gap", "moldcast/itch", "capture", "moldcast/capfile", "moldcast/capfile/binaryfile", "moldcast/capfile/ndjson", "store"},
	"replay/books/export":         {"moldcast", "moldcast/book", "moldcast/capfile", "store", "replay/books"},
	"moldcast/itch":               {"moldcast"},
	"retransmit/credentials":      {"moldcast/soup"},
	"store":                       {"moldcast", "moldcast/feed", "store/block", "store/bucket"},
	"store/bucket":                {},
	"store/bucket/s3test":         {},
	"capture/repair":              {"moldcast", "moldcast/feed", "moldcast/arbiter", "moldcast/mcast", "moldcast/receiver", "moldcast/soup", "store"},
	"moldcast/book":               {"moldcast", "moldcast/itch"},
	"replay/books":                {"moldcast", "moldcast/book", "moldcast/feed", "moldcast/itch", "store"},
	"replay/books/live":           {"moldcast", "moldcast/admit", "moldcast/book", "store", "replay/books"},
	"cmd/internal/when":           {},
	"store/block":                 {"moldcast"},
	"retransmit":                  {"moldcast", "moldcast/feed", "moldcast/mcast", "moldcast/soup", "moldcast/admit", "moldcast/counters", "store"},
	"moldcast/counters":           {},
	"moldcast/admit":              {"moldcast"},
	"replay":                      {"moldcast", "moldcast/feed", "moldcast/hist", "moldcast/mcast", "moldcast/impair", "replay/pace", "replay/steady", "store"},
	"moldcast/impair":             {"moldcast"},
	"moldcast/publisher":          {"moldcast", "moldcast/impair", "moldcast/mcast", "moldcast/quorum"},
	"replay/pace":                 {"moldcast"},
	"replay/steady":               {"moldcast", "store"},
	"replay/remote":               {"moldcast", "replay", "replay/pace", "replay/steady"},
}

// fenced lists third-party modules, and the only packages that may import them.
var fenced = map[string][]string{
	"github.com/cockroachdb/pebble":    {"store"},
	"github.com/minio/minio-go":        {"store/bucket", "store/bucket/s3test"},
	"github.com/google/gopacket":       {"moldcast/capfile"},
	"github.com/gorilla/websocket":     {"replay/books/live"},
	"github.com/parquet-go/parquet-go": {"replay/books/export"},
	"github.com/spf13/cobra":           {"cmd"},
}

// A pure package must not use sockets, files, contexts or locks.
var pure = []string{"moldcast", "moldcast/book", "moldcast/counters", "moldcast/hist", "moldcast/gap", "moldcast/soup", "moldcast/feed", "moldcast/arbiter", "moldcast/linestats", "moldcast/quorum", "store/block", "moldcast/admit", "moldcast/impair", "replay/pace"}

var impure = []string{"net", "os", "os/signal", "sync", "syscall", "context", "golang.org/x/sys/unix", "golang.org/x/net/ipv4", "net/http"}

func TestPackagesImportOnlyWhatIsAllowed(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	seen := map[string]bool{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if n := d.Name(); n == "testdata" || strings.HasPrefix(n, ".") && path != root {
				return filepath.SkipDir
			}
			if path != root {
				if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil {
					return filepath.SkipDir // A nested module has its own rules.
				}
			}
			return nil
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		rel, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		pkg := filepath.ToSlash(rel)
		seen[pkg] = true
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range f.Imports {
			imp, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			check(t, pkg, filepath.Base(path), imp)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for pkg := range allowed {
		if !seen[pkg] {
			t.Errorf("package %s is in the rule but not in the tree", pkg)
		}
	}
}

func check(t *testing.T, pkg, file, imp string) {
	inCmd := pkg == "cmd" || strings.HasPrefix(pkg, "cmd/")
	for mod, who := range fenced {
		if imp != mod && !strings.HasPrefix(imp, mod+"/") {
			continue
		}
		if !slices.Contains(who, pkg) && !(inCmd && slices.Contains(who, "cmd")) {
			t.Errorf("%s/%s imports %s; only %v may", pkg, file, imp, who)
		}
	}
	if slices.Contains(pure, pkg) && slices.Contains(impure, imp) {
		t.Errorf("%s/%s is pure and must not import %s", pkg, file, imp)
	}
	to, ours := strings.CutPrefix(imp, module+"/")
	if !ours || inCmd {
		return
	}
	arrows, listed := allowed[pkg]
	switch {
	case !listed:
		t.Errorf("package %s is not in the import rule", pkg)
	case strings.HasPrefix(to, "cmd/"):
		t.Errorf("%s/%s imports %s; nothing outside cmd may", pkg, file, to)
	case !slices.Contains(arrows, to):
		t.Errorf("%s/%s imports %s; allowed are %v", pkg, file, to, arrows)
	}
}

// Property tests draw a random seed unless their package imports testenv. The
// program must not import testenv, which would link the test libraries into it.
func TestPropertyTestsHaveFixedSeeds(t *testing.T) {
	const testenv = module + "/moldcast/testenv"
	err := filepath.WalkDir(filepath.Join("..", "..", ".."), func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if d.Name() != ".." && strings.HasPrefix(d.Name(), ".") {
			return filepath.SkipDir
		}
		pkg, _ := build.ImportDir(dir, 0) // A folder without Go files has no imports.
		inTests := slices.Concat(pkg.TestImports, pkg.XTestImports)
		if slices.Contains(inTests, "pgregory.net/rapid") && !slices.Contains(inTests, testenv) {
			t.Errorf("%s has property tests with a random seed: import %s in one test file", dir, testenv)
		}
		if slices.Contains(pkg.Imports, testenv) {
			t.Errorf("%s imports %s outside its tests", dir, testenv)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
