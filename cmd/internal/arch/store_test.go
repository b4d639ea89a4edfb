package arch

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// rowsOfStore returns the row of each package in the picture of store/doc.go, from the top.
func rowsOfStore(t *testing.T) map[string]int {
	doc, err := os.ReadFile(repository + "/store/doc.go")
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]int{}
	row := 0
	for _, m := range regexp.MustCompile(`(?m)^//\t(?: +▼$|.{10}(\w+) )`).FindAllStringSubmatch(string(doc), -1) {
		if m[1] == "" {
			row++
		}
		rows[m[1]] = row
	}
	return rows
}

func TestImportsPointDownWithinTheStore(t *testing.T) {
	rows := rowsOfStore(t)
	for _, e := range importsOf(programFiles(t)) {
		isInStore := e.ours && matches("store/...", e.from) && matches("store/...", e.to)
		if !isInStore || strings.HasSuffix(e.from, "test") {
			continue
		}
		if from, isDrawn := rows[path.Base(e.from)]; !isDrawn || rows[path.Base(e.to)] <= from {
			t.Errorf("%v, which does not point down in the picture of store/doc.go", e)
		}
	}
}

// layersOfStore are the prefixes of the files of package store, from the bottom. A file without one is in the lowest layer.
var layersOfStore = []string{"view", "directory", "writer", "archive"}

func layerOf(file string) int {
	return max(0, slices.IndexFunc(layersOfStore, func(prefix string) bool { return strings.HasPrefix(path.Base(file), prefix) }))
}

// Go checks the direction of imports only between packages. The layers of package store share private fields, so they are one package.
func TestTheFilesOfTheStoreUseOnlyLowerLayers(t *testing.T) {
	positions := token.NewFileSet()
	var files []*ast.File
	for _, f := range programFiles(t) {
		if f.pkg() == "store" {
			syntax, _ := parser.ParseFile(positions, f.path, contentOf(t, f.path), 0) // programFiles has reported an error.
			files = append(files, syntax)
		}
	}
	// Without an importer, the names of other packages are errors. Those of this package are resolved nevertheless.
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	pkg, _ := (&types.Config{Error: func(error) {}}).Check("store", positions, files, info)
	downwards := 0
	for id, object := range info.Uses {
		if object.Pkg() != pkg {
			continue
		}
		use, declaration := positions.Position(id.Pos()), positions.Position(object.Pos())
		switch from, to := layerOf(use.Filename), layerOf(declaration.Filename); {
		case from < to:
			t.Errorf("%v uses %s of %s, which lies in a higher layer; see store/doc.go", use, id.Name, declaration.Filename)
		case from > to:
			downwards++
		}
	}
	if downwards == 0 {
		t.Error("no name was resolved, so nothing was checked")
	}
}

// namesIn calls visit for each identifier in the packages that selected accepts.
func namesIn(t *testing.T, selected func(pkg string) bool, visit func(where, name string)) {
	for _, f := range programFiles(t) {
		if !selected(f.pkg()) {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok {
				visit(fmt.Sprint(f.path, ":", f.lineOf(id)), id.Name)
			}
			return true
		})
	}
}

func TestFormatsNameNoArchiveViewOrBucket(t *testing.T) {
	isFormat := func(pkg string) bool {
		return matches("store/internal/...", pkg) && pkg != "store/internal/storetest" && pkg != "store/internal/s3"
	}
	forbidden := regexp.MustCompile(`(?i)archive|bucket|^view`)
	namesIn(t, isFormat, func(where, name string) {
		if forbidden.MatchString(name) {
			t.Errorf("%s names %s", where, name)
		}
	})
}

func TestVerifyAndRetentionHaveNoCaseForBuckets(t *testing.T) {
	isJob := func(pkg string) bool { return pkg == "store/verify" || pkg == "store/retention" }
	namesIn(t, isJob, func(where, name string) {
		if strings.Contains(strings.ToLower(name), "bucket") || name == "Disk" {
			t.Errorf("%s names %s; what differs between the backends belongs into store.Backend", where, name)
		}
	})
}

// Others reach the state of a recording through View.locked.
func TestOnlyMethodsOfViewTouchItsState(t *testing.T) {
	for _, f := range programFiles(t) {
		for _, d := range f.syntax.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || f.pkg() != "store" || fn.Recv != nil && types.ExprString(fn.Recv.List[0].Type) == "*View" {
				continue
			}
			ast.Inspect(fn, func(n ast.Node) bool {
				if field, ok := n.(*ast.SelectorExpr); ok && viewState.MatchString(types.ExprString(field)) {
					t.Errorf("%s:%d: %s uses %s", f.path, f.lineOf(n), fn.Name, types.ExprString(field))
				}
				return true
			})
		}
	}
}

var viewState = regexp.MustCompile(`\b(v|view|View)\.state$|\b(v|view|View)\.mu$`)

// destroys matches the calls that pass by the guard of disk.Dir, and those that give it a reason.
var destroys = regexp.MustCompile(`\b(os|FS|unix|syscall)\.(Remove|RemoveAll|Rename|Create|Truncate|Unlink)$|\b(bucket|backend)\.Remove$|^disk\.(Copied|Deleted)$`)

func TestOnlyKnownPlacesCanDestroyAStoredFile(t *testing.T) {
	known := map[string]string{
		"store/view_change.go":     "disk.Deleted",            // retention and prune, without a hold
		"store/archive.go":         "backend.Remove",          // passes that reason on
		"store/bucket/prune.go":    "bucket.Remove",           // is such a backend
		"store/writer_seal.go":     "disk.Copied disk.Copied", // a sealed journal, and an earlier attempt
		"store/bucket/uploader.go": "disk.Copied",             // keep_local
		"store/restore/restore.go": "disk.Copied",             // a damaged segment
		"store/snapshot/put.go":    "disk.Copied",             // a damaged snapshot
		"store/backup/backup.go":   "disk.Copied",             // a sealed journal of the copy

		// These touch no file of an archive.
		"store/backup/target.go":           "FS.RemoveAll",
		"store/backup/restore_journals.go": "FS.RemoveAll",
		"store/evidence/export.go":         "os.Remove os.Remove os.Remove",
		"store/userfile/rules.go":          "os.Create", // after Rules.Check
		"store/internal/s3/cache.go":       "os.Remove os.Remove",
		"capture/remote/socket.go":         "os.Remove",
		"capture/importer/file.go":         "os.Remove",
	}
	for _, f := range programFiles(t) {
		writesArchives := matches("store/...", f.pkg()) || matches("capture/...", f.pkg())
		if !writesArchives || f.pkg() == "store/internal/disk" || strings.HasSuffix(f.pkg(), "test") {
			continue
		}
		var calls []string
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if name, ok := n.(*ast.SelectorExpr); ok {
				calls = append(calls, destroys.FindAllString(types.ExprString(name), 1)...)
			}
			return true
		})
		if got := strings.Join(calls, " "); got != known[f.path] {
			t.Errorf("%s calls %q, want %q; see disk.Dir.Drop for what a new place must prove", f.path, got, known[f.path])
		}
	}
}
