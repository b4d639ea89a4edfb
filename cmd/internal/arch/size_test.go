package arch

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

const (
	maxPackageLines = 5500 // without tests
	maxMethods      = 60   // A type with more has more than one job.
)

func TestPackagesStaySmall(t *testing.T) {
	lines := map[string]int{}
	for _, f := range programFiles(t) {
		lines[f.pkg()] += f.lines.LineCount()
	}
	for pkg, n := range lines {
		if n > maxPackageLines {
			t.Errorf("package %s has %d lines, want at most %d", pkg, n, maxPackageLines)
		}
	}
}

func TestViewAndArchiveHaveFewMethods(t *testing.T) {
	methods := map[string]int{}
	for _, f := range programFiles(t) {
		for _, d := range f.syntax.Decls {
			if method, ok := d.(*ast.FuncDecl); ok && method.Recv != nil {
				receiver := strings.TrimPrefix(types.ExprString(method.Recv.List[0].Type), "*")
				methods[f.pkg()+"."+receiver]++
			}
		}
	}
	for _, name := range []string{"store.View", "store.Archive"} {
		if n := methods[name]; n == 0 || n > maxMethods {
			t.Errorf("%s has %d methods, want 1..%d", name, n, maxMethods)
		}
	}
}
