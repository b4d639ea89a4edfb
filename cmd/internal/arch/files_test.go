package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
)

// repository is the root of the module, seen from this package.
const repository = "../../.."

// A sourceFile is a Go file that is no test.
type sourceFile struct {
	path   string // from the root of the repository
	syntax *ast.File
	lines  *token.File
}

func (f sourceFile) pkg() string { return path.Dir(f.path) }

func (f sourceFile) lineOf(n ast.Node) int { return f.lines.Line(n.Pos()) }

// repositoryFiles returns the files whose names end in suffix, from the root of the
// repository. It skips hidden folders and testdata.
func repositoryFiles(t *testing.T, suffix string) []string {
	t.Helper()
	var names []string
	err := fs.WalkDir(os.DirFS(repository), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && strings.HasPrefix(d.Name(), ".")
		if d.IsDir() && (hidden || d.Name() == "testdata") {
			return fs.SkipDir
		}
		if !d.IsDir() && strings.HasSuffix(name, suffix) {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// parsed is the result of programFiles. The tests run one after another, and only read it.
var parsed []sourceFile

// programFiles parses all Go files of the repository, except for the tests.
func programFiles(t *testing.T) []sourceFile {
	t.Helper()
	if parsed != nil {
		return parsed
	}
	var files []sourceFile
	positions := token.NewFileSet()
	for _, name := range repositoryFiles(t, ".go") {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		syntax, err := parser.ParseFile(positions, path.Join(repository, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, sourceFile{name, syntax, positions.File(syntax.Pos())})
	}
	parsed = files
	return files
}
